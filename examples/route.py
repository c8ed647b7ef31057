"""Sell gold for copper at the best price, first through pools and then to a solver.

Alice's gold is on a rollup other than the pools', and no pool pairs gold with copper. The router finds a route through
silver, and one bundle moves the gold, swaps twice and brings the copper back. A second bundle with the same minimum
aborts, because the first has moved the price. Bob then offers a better rate as a solver, over JSON-RPC, and wins.

Run: `sequencer example route`, or `python -m examples.route http://127.0.0.1:8600`.
"""

import sys
import time
from collections.abc import Mapping, Sequence
from fractions import Fraction
from typing import NamedTuple

import trio

from examples.markets.routing import Holding, Order, Quote, Route, build_fill, fetch_pools, find_best_fill
from examples.markets.solver import Solver
from examples.markets.solver_client import SolverClient
from examples.markets.solver_server import SolverServer
from examples.session import BundleResult, ExampleSession, run_as_script, run_example
from sequencer.sdk import LocalError, sign_bundle

ASSETS = ("copper", "gold", "silver")
AMOUNT = 20_000


class Trade(NamedTuple):
    """The amounts that Alice has paid and received in one bundle."""

    paid: int
    received: int


async def trade(session: ExampleSession, fill: Route | Quote, bob: SolverClient) -> Trade:
    """Send a fill that tolerates no slippage. Return what Alice paid and received, which is nothing if it aborts."""
    alice = session.alice
    source = fill.order.source
    target = fill.order.target
    source_before = await session.get_balance(source.rollup, source.asset, alice)
    target_before = await session.get_balance(target.rollup, target.asset, alice)

    account = await session.client.get_account(alice.address)
    bundle = build_fill(
        genesis=session.client.genesis,
        trader=alice.address,
        fill=fill,
        min_out=fill.amount_out,
        sequence=account.sequences[0],
        timestamp=int(time.time()),
    )
    if isinstance(fill, Quote):
        await bob.fill(bundle, alice.sign(bundle))
        receipt = await session.client.wait_for_final(bundle.id)
    else:
        receipt = await session.client.send_and_wait(sign_bundle(bundle, [alice]))
    session.report(BundleResult(receipt, failures=()))

    source_after = await session.get_balance(source.rollup, source.asset, alice)
    target_after = await session.get_balance(target.rollup, target.asset, alice)
    result = Trade(paid=source_before - source_after, received=target_after - target_before)
    session.log(f"  Alice paid {result.paid:,} {source} and received {result.received:,} {target}.")
    return result


async def choose_fill(session: ExampleSession, order: Order, bob: SolverClient) -> Route | Quote:
    """Return the best route or Bob's quote, whichever pays more. Raise `LocalError` if there is neither."""
    quote = await bob.quote(order)
    pools = await fetch_pools(session.client, ASSETS)
    fill = find_best_fill(order, pools, quotes=[quote] if quote else [])
    if fill is None:
        raise LocalError("this example needs the pools of a new devnet; run: sequencer devnet")
    return fill


async def run(session: ExampleSession) -> dict[str, object]:
    """Start Bob's solver, and trade while it runs."""
    pool_rollup = session.find_rollup("swap")
    gold_rollup = session.find_rollup("burn", exclude=(pool_rollup,))
    order = Order(source=Holding(gold_rollup, "gold"), target=Holding(gold_rollup, "copper"), amount=AMOUNT)
    solver = Solver(session.client.genesis, session.bob, rates={}, limits={order.target: 10 * AMOUNT})
    async with trio.open_nursery() as nursery:
        url = await SolverServer(solver, session.client).start(nursery)
        async with SolverClient(url) as bob:
            result = await sell(session, order, solver, bob)
        nursery.cancel_scope.cancel()
    return result


async def sell(session: ExampleSession, order: Order, solver: Solver, bob: SolverClient) -> dict[str, object]:
    """Fill an order through pools, fail to fill it at the old price, and fill it with a solver."""
    session.log(f"Alice sells {AMOUNT:,} {order.source} for {order.target}. Bob, a solver, has no offer yet.")
    route = await choose_fill(session, order, bob)
    hops = route.hops if isinstance(route, Route) else ()
    for hop in hops:
        session.log(f"  {hop.rollup}: {hop.asset_in} buys {hop.amount_out:,} {hop.asset_out}")
    routed = await trade(session, route, bob)

    session.log("\nShe demands the same output again, but her trade has moved the price.")
    stale = await trade(session, route, bob)

    new_route = await choose_fill(session, order, bob)
    offer = new_route.amount_out + 1
    solver.rates = {(order.source, order.target): Fraction(offer, AMOUNT)}
    session.log(f"\nBob now offers {offer:,}, which is more than the pools pay. He signs last.")
    quote = await choose_fill(session, order, bob)
    solved = await trade(session, quote, bob)

    passed = (
        bool(hops)
        and routed == Trade(paid=AMOUNT, received=route.amount_out)
        and stale == Trade(paid=0, received=0)
        and isinstance(quote, Quote)
        and solved == Trade(paid=AMOUNT, received=offer)
    )
    session.log(f"\nRouting check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "hops": len(hops), "routed": routed, "stale": stale, "solved": solved}


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
