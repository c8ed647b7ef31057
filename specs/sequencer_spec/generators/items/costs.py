"""Vectors for the resources that a bundle uses, and for the prices of state (A3c, A54, W4, W15)."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import replace

from sequencer_spec.draws.fixed import list_drawn_cases
from sequencer_spec.draws.functions import draw_state_price
from sequencer_spec.encoding import decode
from sequencer_spec.execution.charges import compute_step_fees, list_paid_uses
from sequencer_spec.execution.fees import count_excess_bytes, count_work
from sequencer_spec.execution.genesis import make_genesis_state
from sequencer_spec.execution.meters import count_use, get_price
from sequencer_spec.execution.state import Environment
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex
from sequencer_spec.generators.execution.scenario import READ, leg, op
from sequencer_spec.generators.items.limits import ALPHA, BETA, OPTIMISTIC, REMOTE, VALIDITY, make_genesis
from sequencer_spec.generators.samples import BOB, to_wire
from sequencer_spec.types.bundle import Bundle, HeightWindow, Leg
from sequencer_spec.types.genesis import Genesis


def _measure(given: Json) -> Json:
    state = make_genesis_state(samples.read_genesis(given), Environment())
    bundle = decode(from_hex(given["bundle"]), Bundle)
    uses = Counter[str]()
    for namespace, resource, amount in list_paid_uses(state, bundle):
        if resource != "state":
            uses[f"{namespace}/{resource}"] += amount
    sizes = {"work": count_work(bundle), "excess_bytes": count_excess_bytes(bundle)}
    return {**sizes, "uses": uses, "step_fees": sum(compute_step_fees(state, bundle).values())}


def _list_bundles() -> Iterator[Case]:
    core = make_genesis()
    secured = make_genesis(OPTIMISTIC, VALIDITY)

    def case(name: str, *, rules: str, legs: list[Leg], genesis: Genesis = core) -> Case:
        return Case(name, rules, {"genesis": to_wire(genesis), "bundle": to_wire(samples.make_bundle(*legs))})

    yield case("A bundle of one empty leg uses no priced resource", rules="A3c A54b", legs=[leg(ALPHA)])
    yield case("A bundle of one small write has no excess size", rules="A3c", legs=[leg(ALPHA, op("set", "kv/a", 1))])
    large = leg(ALPHA, HeightWindow(1, 9), *[op("set", "kv/a", bytes(1_024))] * 4, access={"kv/a": READ})
    yield case("Each element of a leg adds to the excess size", rules="A3c", legs=[large])
    yield case("A send uses a slot", rules="A54b", legs=[leg(ALPHA, op("send", BETA, "usd", BOB, 1))])
    wrapped = leg(REMOTE, op("transact", 50_000), entries=[b"?"])
    yield case(
        "An Ethereum leg uses gas at any position",
        rules="A54b",
        legs=[leg(ALPHA), wrapped],
        genesis=make_genesis(REMOTE),
    )
    encrypted = leg(0, op("decrypt", 9), entries=[bytes(256)])
    yield case(
        "An encrypted bundle uses a decryption", rules="A54b", legs=[encrypted], genesis=samples.add_encryption(core)
    )
    sends = leg(ALPHA, *(op("send", destination, "usd", BOB, 1) for destination in (BETA, OPTIMISTIC, VALIDITY)))
    yield case(
        "Each send uses a slot, and one to a secured rollup pays a step fee",
        rules="A54b W15",
        legs=[sends],
        genesis=replace(secured, parameters=replace(secured.parameters, fee_per_work=32_000)),
    )
    withdrawal = leg(ALPHA, op("withdraw", bytes(20), 1))
    yield case(
        "A withdrawal from another rollup adds no gas to a step",
        rules="W4",
        legs=[withdrawal, leg(OPTIMISTIC)],
        genesis=make_genesis(OPTIMISTIC),
    )


def _price_state(given: Json) -> Json:
    state = make_genesis_state(samples.read_genesis(given), Environment())
    count_use(state, given["rollup"], "state", given["bytes"])
    state.block = state.block._replace(time_ms=state.block.time_ms + given["elapsed_ms"])
    return {"price": str(get_price(state, given["rollup"], "state"))}


def _list_state_prices() -> Iterator[Case]:
    """Yield the prices of a rollup with a quota of 32 MiB, and then drawn ones."""
    genesis = samples.SMALL_GENESIS
    (rollup,) = genesis.rollups
    tolerance = rollup.state_quota // 16
    adjustment = 2**19

    def case(name: str, *, growth: int, elapsed_ms: int = 0) -> Case:
        given = {"genesis": to_wire(genesis), "rollup": rollup.id, "bytes": growth, "elapsed_ms": elapsed_ms}
        return Case(name, "A54b", given)

    yield case("Without growth, state has the lowest price of 10^9", growth=0)
    yield case("One byte of growth keeps the lowest price", growth=1)
    yield case("Growth by the tolerance, a sixteenth of the quota, keeps the lowest price", growth=tolerance)
    yield case("One byte beyond the tolerance raises the price", growth=tolerance + 1)
    yield case("2^19 bytes beyond the tolerance multiply the price by e", growth=tolerance + adjustment)
    yield case(
        "Of 129 bytes beyond the tolerance, one remains after a second", growth=tolerance + 129, elapsed_ms=1_000
    )
    yield case(
        "A price of e times the lowest falls to the lowest in 4,096 seconds",
        growth=tolerance + adjustment,
        elapsed_ms=4_096_000,
    )
    yield case("The price stops rising at e^22 times the lowest", growth=tolerance + 23 * adjustment)
    yield from list_drawn_cases(draw_state_price, "A54b", count=20)


HANDLERS = [
    Handler(
        "bundle_costs",
        """Measure a bundle without checking it. Input: {genesis, bundle (without signatures)}, both encoded.
        Output: {work and excess_bytes (A3c), uses, step_fees (0 on a core network)}. uses has what the bundle pays for
        at admission (A54b) under "<namespace id>/<resource>", for every resource but state. All are JSON numbers.
        [secured-rollups] step_fees is the sum of the fees of W15.""",
        _measure,
        _list_bundles,
    ),
    Handler(
        "state_price",
        """Add bytes to the empty state meter of a rollup, and read its price after some time (A54).
        Input: {genesis (encoded), rollup (its id), bytes, elapsed_ms}. Output: {price (decimal)}.""",
        _price_state,
        _list_state_prices,
    ),
]
