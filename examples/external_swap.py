"""Swap on one rollup and receive the proceeds on an external rollup, in one atomic bundle.

Alice sells gold to an AMM pool. The same bundle burns the silver that she receives and mints that amount on an external
rollup, which is run by its own executors instead of the validators. A second bundle demands more silver than the pool
can pay, and aborts on both rollups. She sends both bundles to an executor, which passes them to the validators by
gossip.

Start `sequencer devnet`, then run `sequencer example external_swap`.
"""

import sys
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from examples.session import BundleResult, ExampleSession, run_as_script, run_example
from sequencer.sdk import OutputReference, ResponseError, RollupKind, Status, operation

GOLD = 1_000
SILVER_MINIMUM = 1
IMPOSSIBLE_MINIMUM = 10**15


class SwapBalances(NamedTuple):
    """Alice's balances on the pool's rollup, and her silver on the payout rollup if an executor is available."""

    gold: int
    silver: int
    payout_silver: int | None


class Route(NamedTuple):
    """The names of the rollup with the pool and of the external rollup that pays the silver."""

    pool: str
    payout: str


async def run(session: ExampleSession) -> dict[str, object]:
    """Send a swap that commits and one that aborts, and check the balances after each."""
    route = Route(session.find_rollup("swap"), session.find_rollup("mint", RollupKind.EXTERNAL))
    before = await get_holdings(session, route)
    session.log(f"Alice sells {GOLD} gold on {route.pool} and receives silver on the external rollup {route.payout}.\n")
    if route.payout in session.executors:
        session.log(f"She sends the bundle to its executor at {session.executors[route.payout]}, which gossips it.")
    swapped = await swap(session, route, SILVER_MINIMUM)
    session.report(swapped)
    between = await get_holdings(session, route)
    session.log(describe(route, before, between))
    session.log(f"\nShe tries again but demands {IMPOSSIBLE_MINIMUM:,} silver, which the pool cannot pay.")
    aborted = await swap(session, route, IMPOSSIBLE_MINIMUM)
    session.report(aborted)
    after = await get_holdings(session, route)
    session.log(describe(route, between, after))
    passed = swapped.receipt.status is Status.COMMIT and is_swapped(before, between)
    passed &= aborted.receipt.status is Status.ABORT and after == between
    session.log(f"\nAtomicity check: {'passed' if passed else 'FAILED'}.")
    ids = [f"0x{sent.receipt.bundle_id.hex()}" for sent in (swapped, aborted)]
    session.log("See the path of each bundle with:")
    for bundle_id in ids:
        session.log(f"  sequencer bundle trace {bundle_id}")
    return {
        "passed": passed,
        "ids": ids,
        "rollup": route.payout,
        "swapped": swapped.outcome,
        "aborted": aborted.outcome,
    }


async def swap(session: ExampleSession, route: Route, minimum: int) -> BundleResult:
    """Send a bundle that swaps, burns the swap's output, and mints the same amount on the payout rollup."""
    alice = session.alice
    proceeds = OutputReference(0, "out")
    builder = session.make_builder()
    builder.add_leg(route.pool, alice, [operation("swap", "gold", "silver", GOLD, minimum)])
    builder.add_leg(route.pool, alice, [operation("burn", "silver", proceeds)])
    builder.add_leg(route.payout, alice, [operation("mint", "silver", alice.address, proceeds)])
    return await session.send(builder, url=session.executors.get(route.payout))


async def get_holdings(session: ExampleSession, route: Route) -> SwapBalances:
    """Read Alice's balances. That on the payout rollup is None if the nodes refuse to read it."""
    gold = await session.get_balance(route.pool, "gold", session.alice)
    silver = await session.get_balance(route.pool, "silver", session.alice)
    try:
        payout_silver = await session.get_balance(route.payout, "silver", session.alice)
    except ResponseError:
        payout_silver = None
    return SwapBalances(gold, silver, payout_silver)


def is_swapped(before: SwapBalances, after: SwapBalances) -> bool:
    """Return whether Alice paid the gold and received silver only on the payout rollup."""
    is_paid = before.payout_silver is None or after.payout_silver is None or after.payout_silver > before.payout_silver
    return after.gold == before.gold - GOLD and after.silver == before.silver and is_paid


def describe(route: Route, before: SwapBalances, after: SwapBalances) -> str:
    """Format the change in each known balance."""
    names = (f"gold on {route.pool}", f"silver on {route.pool}", f"silver on {route.payout}")
    pairs = zip(names, before, after, strict=True)
    known = [(name, old, new) for name, old, new in pairs if old is not None and new is not None]
    return "\n".join(f"  {name:<24}{old:>12,} → {new:,}" for name, old, new in known)


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
