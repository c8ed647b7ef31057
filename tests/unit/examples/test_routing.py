"""Tests of the router and the solver against a brute-force search and the real execution engine."""

import random
from collections import Counter
from fractions import Fraction
from itertools import combinations, permutations

import pytest
from msgspec.structs import replace

from examples.markets.routing import (
    VALID_SECONDS,
    Holding,
    Order,
    Pool,
    Quote,
    Route,
    add_fill,
    build_fill,
    find_best_fill,
    find_route,
)
from examples.markets.solver import DeclinedError, Solver
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.bundle import Bundle, OutputReference
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.builder import BundleBuilder, operation
from tests.support.core.execution import ALICE, ALPHA, BALANCE, BOB, CAROL, make_leg, transfer
from tests.support.core.external_rollups import (
    DELTA,
    EXTERNAL_GENESIS,
    ExternalHarness,
    NodePair,
    negative_verdict,
    yes_verdict,
)
from tests.support.markets import ASSETS, NOW, RIVAL, ROLLUPS, SOLVER, TRADER, Market

SOURCE = Holding("alpha", "A")
TARGET = Holding("gamma", "C")
ORDER = Order(SOURCE, TARGET, 1_000)
POOLS = [Pool("beta", ("A", "B"), (10**6, 10**6)), Pool("alpha", ("B", "C"), (10**6, 10**6))]


def draw_market(seed: int) -> tuple[Order, list[Pool]]:
    rng = random.Random(seed)
    places = rng.sample([(rollup, pair) for rollup in ROLLUPS for pair in combinations(ASSETS, 2)], rng.randint(0, 8))
    scale = rng.choice((10, 10**4, 10**7))
    pools = [Pool(rollup, pair, (rng.randint(1, scale), rng.randint(1, scale))) for rollup, pair in places]
    source, target = rng.sample([Holding(rollup, asset) for rollup in ROLLUPS for asset in ASSETS], 2)
    return Order(source, target, rng.randint(1, rng.choice((10, BALANCE)))), pools


def search_exhaustively(order: Order, pools: list[Pool]) -> tuple[int, int] | None:
    """Return the best output and the fewest pools that yield it. This shares no code with the router or the VM."""
    best = None
    for length in range(4):
        for path in permutations(pools, length):
            asset = order.source.asset
            amount = order.amount
            for pool in path:
                reserves = dict(zip(pool.assets, pool.reserves, strict=True))
                if asset not in reserves:
                    break
                own = reserves.pop(asset)
                asset, other = reserves.popitem()
                grown = own + amount - amount * 3 // 1000
                amount = other + (-own * other // grown)
            else:
                if asset == order.target.asset and amount > (best[0] if best else 0):
                    best = amount, length
    return best


def test_router_matches_a_brute_force_search_on_random_markets() -> None:
    lengths = set()
    for seed in range(1_000):
        order, pools = draw_market(seed)
        route = find_route(order, pools)
        assert (route and (route.amount_out, len(route.hops))) == search_exhaustively(order, pools), seed
        lengths.add(route and len(route.hops))
    assert lengths == {None, 0, 1, 2, 3}


def test_engine_pays_the_predicted_output_and_changes_no_other_balance() -> None:
    spans: Counter[int] = Counter()
    for seed in range(150):
        order, pools = draw_market(seed)
        if route := find_route(order, pools):
            market = Market(pools)
            assert market.submit(market.sign_fill(route)).status is Status.COMMIT, seed
            assert market.get_changes(ALICE) == {order.source: -order.amount, order.target: route.amount_out}, seed
            spans[len({hop.rollup for hop in route.hops})] += 1
    assert spans.keys() == {0, 1, 2, 3}


def test_quote_wins_only_if_it_is_for_the_order_and_pays_more_than_the_route() -> None:
    route = find_route(ORDER, POOLS)
    assert route is not None
    equal, better = (Quote(ORDER, BOB, route.amount_out + extra) for extra in (0, 1))
    assert find_best_fill(ORDER, POOLS, [equal, Quote(Order(SOURCE, TARGET, 9_000), BOB, 9_000)]) == route
    assert find_best_fill(ORDER, POOLS, [equal, better]) == better
    assert find_best_fill(ORDER, []) is None
    with pytest.raises(LocalError, match="min_out"):
        add_fill(BundleBuilder(Market(POOLS).genesis), ALICE, equal, equal.amount_out + 1)


def make_solver(market: Market, limit: int = 10**6) -> Solver:
    return Solver(market.genesis, SOLVER, {(SOURCE, TARGET): Fraction(2)}, {TARGET: limit}, window=100)


def sign_best_fill(market: Market, has_solver: bool) -> SignedBundle:
    solver = make_solver(market)
    quote = solver.quote(ORDER, NOW)
    fill = find_best_fill(ORDER, POOLS, [quote] if quote and has_solver else [])
    assert fill is not None
    if not has_solver:
        return market.sign_fill(fill)
    bundle = market.build_fill(fill)
    return solver.sign(bundle, TRADER.sign(bundle), NOW)


@pytest.mark.parametrize("has_solver", [False, True])
def test_repeated_fill_is_inadmissible(has_solver: bool) -> None:
    market = Market(POOLS)
    signed = sign_best_fill(market, has_solver)
    assert [market.submit(signed).status for _ in range(2)] == [Status.COMMIT, Status.INADMISSIBLE]
    assert market.get_changes(ALICE) == {SOURCE: -1_000, TARGET: 2_000 if has_solver else 993}


@pytest.mark.parametrize("has_solver", [False, True])
def test_late_fill_is_inadmissible(has_solver: bool) -> None:
    market = Market(POOLS)
    signed = sign_best_fill(market, has_solver)
    market.harness.execute(step_ms=1_000 * (VALID_SECONDS + 1))
    assert market.submit(signed).reason == "EXPIRED"
    assert market.get_changes(ALICE) == {}


def test_route_that_would_underpay_in_its_last_pool_is_not_partially_filled() -> None:
    market = Market(POOLS)
    signed = sign_best_fill(market, has_solver=False)
    market.act(RIVAL, "alpha", operation("swap", "B", "C", 5_000, 1))
    assert "SLIPPAGE" in market.submit(signed).reason
    assert market.get_changes(ALICE) == {}


def test_solver_without_enough_funds_receives_nothing() -> None:
    market = Market(POOLS)
    signed = sign_best_fill(market, has_solver=True)
    market.act(SOLVER, "gamma", transfer(CAROL, BALANCE - 1_999, "C"))
    assert "INSUFFICIENT" in market.submit(signed).reason
    assert market.get_changes(ALICE) == {}


def test_solver_cannot_lower_or_remove_its_payout() -> None:
    market = Market(POOLS)
    signed = sign_best_fill(market, has_solver=True)
    payment, payout = signed.bundle.legs
    for legs in ((payment,), (payment, replace(payout, operations=(transfer(ALICE, 1_999, "C"),)))):
        bundle = replace(signed.bundle, legs=legs)
        forged = SignedBundle(bundle, (signed.signatures[0], SOLVER.sign(bundle))[: len(legs)])
        assert market.submit(forged).reason == "BAD_SIGNATURE"
    assert market.get_changes(ALICE) == {}


def make_unfair_bundles() -> dict[str, Bundle]:
    fair = Market([]).build_fill(Quote(ORDER, BOB, 2_000))
    payment, payout = fair.legs
    theft = transfer(ALICE, 1, "B")
    legs = {
        "underpaid": (make_leg(1, transfer(BOB, 999, "A")), payout),
        "unpaid": (payout,),
        "other recipient": (make_leg(1, transfer(CAROL, 1_000, "A")), payout),
        "other asset": (make_leg(1, transfer(BOB, 1_000, "B")), payout),
        "other rollup": (replace(payment, rollup=2), payout),
        "unknown rollup": (replace(payment, rollup=9), payout),
        "variable amount": (
            payment,
            make_leg(1, operation("transfer", "A", BOB, OutputReference(0, "amount"))),
            payout,
        ),
        "extra leg": (make_leg(1, theft, signer=BOB), payment, payout),
        "leg that delays the outcome": (make_leg(2), payment, payout),
        "extra operation": (payment, replace(payout, operations=(*payout.operations, theft))),
    }
    return {name: replace(fair, legs=value) for name, value in legs.items()} | {
        "solver pays the fee": replace(fair, payer=BOB),
        "expired": replace(fair, valid_until=0),
        "valid for too long": replace(fair, valid_until=NOW + 2 * VALID_SECONDS),
        "valid only later": replace(fair, valid_from=1),
        "may wait for another bundle": replace(fair, no_wait=False),
        "other network": replace(fair, network_id=bytes(32)),
    }


UNFAIR_BUNDLES = make_unfair_bundles()


@pytest.mark.parametrize("name", UNFAIR_BUNDLES)
def test_solver_declines_an_unfair_bundle(name: str) -> None:
    bundle = UNFAIR_BUNDLES[name]
    with pytest.raises(DeclinedError):
        make_solver(Market([])).sign(bundle, TRADER.sign(bundle), NOW)


def test_solver_signs_only_after_the_trader_and_within_its_limit_per_window() -> None:
    market = Market([])
    solver = make_solver(market, limit=3_000)
    first = market.build_fill(Quote(ORDER, BOB, 2_000))
    with pytest.raises(DeclinedError, match="signature"):
        solver.sign(first, RIVAL.sign(first), NOW)
    assert solver.sign(first, TRADER.sign(first), NOW) == solver.sign(first, TRADER.sign(first), NOW + 1)
    second = replace(first, sequence=1)
    with pytest.raises(DeclinedError, match="new quote"):
        solver.sign(second, TRADER.sign(second), NOW)
    assert solver.quote(ORDER, NOW + VALID_SECONDS + 100) is None
    assert solver.quote(ORDER, NOW + VALID_SECONDS + 101) == Quote(ORDER, BOB, 2_000)


def test_solver_whose_node_lags_a_few_blocks_signs() -> None:
    market = Market([])
    bundle = market.build_fill(Quote(ORDER, BOB, 2_000), timestamp=NOW + 103)
    assert make_solver(market).sign(bundle, TRADER.sign(bundle), NOW + 100).bundle == bundle


def test_quote_that_names_the_trader_as_its_solver_is_refused() -> None:
    with pytest.raises(LocalError, match="solver"):
        Market([]).build_fill(Quote(ORDER, ALICE, 2_000))


def test_fill_is_inadmissible_after_a_fallback_with_the_same_sequence_number() -> None:
    market = Market(POOLS)
    withheld, fallback = (sign_best_fill(market, has_solver) for has_solver in (True, False))
    assert [market.submit(each).status for each in (fallback, withheld)] == [Status.COMMIT, Status.INADMISSIBLE]


@pytest.mark.parametrize("is_exit", [True, False])
@pytest.mark.parametrize("verdict", ["YES", "NO", "TIMEOUT"])
def test_fill_on_an_external_rollup_pays_both_sides_or_neither(is_exit: bool, verdict: str) -> None:
    embedded = Holding("alpha", "USD")
    external = Holding("delta", "USD")
    order = Order(external, embedded, 1_000) if is_exit else Order(embedded, external, 1_000)
    solver = Solver(EXTERNAL_GENESIS, SOLVER, {(order.source, order.target): Fraction(99, 100)}, {order.target: 1_000})
    quote = solver.quote(order, NOW)
    assert quote is not None
    bundle = solver.sign(fill := build_fill(EXTERNAL_GENESIS, ALICE, quote, 990, 0, NOW), TRADER.sign(fill), NOW).bundle
    assert solver.quote(order, NOW) is None
    nodes = NodePair()
    nodes.run(bundle)
    assert nodes.validator.get_balance(ALPHA, ALICE) == BALANCE
    if verdict == "TIMEOUT":
        while nodes.validator.engine.state.items.get_pending(bundle.id):
            nodes.run()
    else:
        nodes.run(yes_verdict(bundle) if verdict == "YES" else negative_verdict(bundle))
    (reason,) = nodes.validator.get_reasons()
    assert reason.startswith("COMMIT" if verdict == "YES" else verdict)
    source, target = (DELTA, ALPHA) if is_exit else (ALPHA, DELTA)
    balances = [nodes.executor.get_balance(rollup, each) for rollup in (source, target) for each in (ALICE, BOB)]
    assert balances == [BALANCE + change * (verdict == "YES") for change in (-1_000, 1_000, 990, -990)]


@pytest.mark.parametrize("has_solver", [False, True])
def test_fill_aborts_rather_than_wait_for_another_bundle_and_execute_late(has_solver: bool) -> None:
    order = Order(Holding("alpha", "USD"), Holding("beta", "USD"), 1_000)
    fill = Quote(order, BOB, 990) if has_solver else Route(order, ())
    harness = ExternalHarness()
    blocker = BundleBuilder(EXTERNAL_GENESIS).add_leg("alpha", ALICE, [transfer(CAROL, 1)]).add_leg("delta", ALICE, [])
    block = harness.run(blocker.build(ALICE, 0, 0), build_fill(EXTERNAL_GENESIS, ALICE, fill, 990, 1, NOW))
    assert [result.reason or result.status.name for result in block.results] == ["PENDING", "CONTENDED"]
