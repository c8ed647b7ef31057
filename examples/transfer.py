"""Send gold between rollups with an asynchronous transfer that is delivered exactly once.

Alice's transaction debits her on the source rollup. The sequencer then credits Bob on the destination, usually in the
same block. No relayer is needed.

Run: `sequencer example transfer`, or `python -m examples.transfer http://127.0.0.1:8600`.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence

from examples.session import ExampleSession, run_as_script, run_example
from sequencer.sdk import Height, Status, Transfer, operation

GOLD = 40
HEIGHTS_AFTER = 8
"""The number of blocks to watch for a duplicate delivery."""


async def run(session: ExampleSession) -> dict[str, object]:
    """Send the transfer, wait for its delivery, and check that it is not delivered again."""
    source = session.find_rollup("send")
    destination = session.find_rollup("send", exclude=(source,))
    origin, target = (session.client.genesis.get_rollup_by_name(name).id for name in (source, destination))
    bob_before = await session.get_balance(destination, "gold", session.bob)
    session.log(f"Alice sends {GOLD} gold from {source} to Bob on {destination}.")
    send = operation("send", target, "gold", session.bob.address, GOLD)
    sent = await session.send(session.make_builder().add_leg(source, session.alice, [send]))
    session.report(sent)
    position = (sent.receipt.bundle_id, 0, 0)  # The bundle id, leg index and operation index.
    transfer_id = Transfer(origin, target, "gold", session.alice.address, session.bob.address, GOLD, *position).id
    arrived = (await session.client.wait_for_final(transfer_id)).decided_height
    session.log(f"  transfer 0x{transfer_id.hex()[:16]}… arrived at height {arrived}, sent at {sent.receipt.height}")
    await wait_for_height(session, arrived + HEIGHTS_AFTER)
    is_credited_once = await session.get_balance(destination, "gold", session.bob) == bob_before + GOLD
    passed = sent.receipt.status is Status.COMMIT and is_credited_once
    session.log(f"\nExactly-once check after {HEIGHTS_AFTER} more blocks: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "transfer": "0x" + transfer_id.hex(), "sent": sent.receipt.height, "arrived": arrived}


async def wait_for_height(session: ExampleSession, height: Height) -> None:
    """Wait until the node has executed `height`."""

    async def is_executed() -> bool:
        return (await session.client.get_status()).height >= height

    await session.wait_until(is_executed)


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
