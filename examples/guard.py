"""Make a payment conditional on a total balance across two rollups.

Alice pays Bob only if she keeps a minimum amount of gold on two rollups combined. Two legs of her bundle export her
balances, and a third leg, which can run on any built-in rollup, checks their sum. The first payment leaves exactly the
minimum and commits. The second would leave less, so it aborts.

Run: `sequencer example guard`, or `python -m examples.guard http://127.0.0.1:8600`.
"""

import sys
from collections.abc import Mapping, Sequence

from examples.session import BundleResult, ExampleSession, run_as_script, run_example
from sequencer.sdk import OutputReference, Status, find_standard_operations, operation

GOLD = 10


async def run(session: ExampleSession) -> dict[str, object]:
    """Send a payment that meets the minimum, then one that does not."""
    pair = find_pair(session)
    minimum = await get_total(session, pair) - GOLD
    session.log(f"Alice pays {GOLD} gold, provided that she keeps {minimum:,} on {' and '.join(pair)} combined.")
    paid = await pay(session, pair, minimum)
    session.report(paid)
    remaining = await get_total(session, pair)
    session.log(f"\nShe tries to pay {GOLD} more, which would leave her with less than {minimum:,}.")
    aborted = await pay(session, pair, minimum)
    session.report(aborted)
    passed = paid.receipt.status is Status.COMMIT and remaining == minimum
    passed &= aborted.receipt.status is Status.ABORT and await get_total(session, pair) == remaining
    session.log(f"\nAlice has {remaining:,} gold. Cross-rollup condition check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "paid": paid.outcome, "aborted": aborted.outcome, "failures": aborted.failures}


def find_pair(session: ExampleSession) -> tuple[str, str]:
    """Return two rollups with balances."""
    first = session.find_rollup("read_balance")
    return first, session.find_rollup("read_balance", exclude=(first,))


async def get_total(session: ExampleSession, pair: tuple[str, str]) -> int:
    """Return Alice's gold on both rollups."""
    return sum([await session.get_balance(rollup, "gold", session.alice) for rollup in pair])


async def pay(session: ExampleSession, pair: tuple[str, str], minimum: int) -> BundleResult:
    """Send a bundle that pays Bob, reads both of Alice's balances and requires their sum to reach `minimum`."""
    alice = session.alice
    read = operation("read_balance", "gold", alice.address)
    require = operation("require_at_least", minimum, OutputReference(0, "balance"), OutputReference(1, "balance"))
    builder = session.make_builder()
    builder.add_leg(pair[0], alice, [operation("transfer", "gold", session.bob.address, GOLD), read])
    builder.add_leg(pair[1], alice, [read])
    # Any built-in rollup can check the sum, even one that holds neither balance.
    rollups = session.client.genesis.rollups
    candidates = [rollup.name for rollup in rollups if require.name in find_standard_operations(rollup)]
    checking_rollup = candidates[-1]
    builder.add_leg(checking_rollup, alice, [require])
    # Only a node that executes that rollup can tell the sum that was too low.
    return await session.send(builder, url=session.executors.get(checking_rollup))


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
