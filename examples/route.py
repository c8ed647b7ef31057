"""Sell gold for copper at the best price, first through pools and then to a solver.

Alice's gold is on a rollup other than the pools', and no pool pairs gold with copper. The router finds a route through
silver, and one bundle moves the gold, swaps twice and brings the copper back. A second bundle with the same minimum
aborts, because the first has moved the price. Bob then offers a better rate as a solver, over JSON-RPC, and wins.

Run: `sequencer example route`, or `python -m examples.route http://127.0.0.1:8600`.
"""

from __future__ import annotations

import sys
import time
from collections.abc import Mapping, Sequence
from fractions import Fraction

import trio

from examples.markets.routing import Holding, Order, Quote, Route, build_fill, fetch_pools, find_best_fill
from examples.markets.solver import Solver
from examples.markets.solver_client import SolverClient
from examples.markets.solver_server import SolverServer
from examples.session import BundleResult, ExampleSession, run_as_script, run_example
from sequencer.sdk import LocalError, sign_bundle

ASSETS = ("copper", "gold", "silver")
AMOUNT = 20_000


async def trade(session: ExampleSession, fill: Route | Quote, bob: SolverClient) -> tuple[int, int]:
    """Send a fill that tolerates no slippage, and return what Alice paid and received."""
    alice, holdings = session.alice, (fill.order.source, fill.order.target)
    before = [await session.get_balance(each.rollup, each.asset, alice) for each in holdings]
    account = await session.client.get_account(alice.address)
    genesis, sequence = session.client.genesis, account.sequences[0]
    bundle = build_fill(genesis, alice.address, fill, fill.amount_out, sequence, int(time.time()))
    if isinstance(fill, Quote):
        await bob.fill(bundle, alice.sign(bundle))
        receipt = await session.client.wait_for_final(bundle.id)
    else:
        receipt = await session.client.send_and_wait(sign_bundle(bundle, [alice]))
    session.report(BundleResult(receipt, ()))
    after = [await session.get_balance(each.rollup, each.asset, alice) for each in holdings]
    paid, received = before[0] - after[0], after[1] - before[1]
    session.log(f"  Alice paid {paid:,} {holdings[0]} and received {received:,} {holdings[1]}.")
    return paid, received


async def run(session: ExampleSession) -> dict[str, object]:
    """Start Bob's solver, and trade while it runs."""
    home = session.find_rollup("burn", exclude=(session.find_rollup("swap"),))
    order = Order(Holding(home, "gold"), Holding(home, "copper"), AMOUNT)
    solver = Solver(session.client.genesis, session.bob, {}, {order.target: 10 * AMOUNT})
    async with trio.open_nursery() as nursery:
        async with SolverClient(await SolverServer(solver, session.client).start(nursery)) as bob:
            result = await sell(session, order, solver, bob)
        nursery.cancel_scope.cancel()
    return result


async def sell(session: ExampleSession, order: Order, solver: Solver, bob: SolverClient) -> dict[str, object]:
    """Fill an order through pools, fail to fill it at the old price, and fill it with a solver."""
    client, pair = session.client, (order.source, order.target)

    async def choose() -> Route | Quote:
        quote = await bob.quote(order)
        fill = find_best_fill(order, await fetch_pools(client, ASSETS), [quote] if quote else [])
        if fill is None:
            raise LocalError("this example needs the pools of a new devnet; run: sequencer devnet")
        return fill

    session.log(f"Alice sells {AMOUNT:,} {order.source} for {order.target}. Bob, a solver, has no offer yet.")
    route = await choose()
    hops = route.hops if isinstance(route, Route) else ()
    for hop in hops:
        session.log(f"  {hop.rollup}: {hop.asset_in} buys {hop.amount_out:,} {hop.asset_out}")
    routed = await trade(session, route, bob)
    session.log("\nShe demands the same output again, but her trade has moved the price.")
    stale = await trade(session, route, bob)
    offer = (await choose()).amount_out + 1
    solver.rates = {pair: Fraction(offer, AMOUNT)}
    session.log(f"\nBob now offers {offer:,}, which is more than the pools pay. He signs last.")
    quote = await choose()
    solved = await trade(session, quote, bob)

    passed = bool(hops) and isinstance(quote, Quote) and stale == (0, 0)
    passed &= routed == (AMOUNT, route.amount_out) and solved == (AMOUNT, offer)
    session.log(f"\nRouting check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "hops": len(hops), "routed": routed, "stale": stale, "solved": solved}


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
