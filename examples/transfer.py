"""Send gold between rollups with an asynchronous transfer that is delivered exactly once.

Alice's transaction debits her on the source rollup. The sequencer then credits Bob on the destination, usually in the
same block. No relayer is needed.

Run: `sequencer example transfer`, or `python -m examples.transfer http://127.0.0.1:8600`.
"""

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
    source_id = session.client.genesis.get_rollup_by_name(source).id
    destination_id = session.client.genesis.get_rollup_by_name(destination).id
    bob_before = await session.get_balance(destination, "gold", session.bob)
    session.log(f"Alice sends {GOLD} gold from {source} to Bob on {destination}.")
    builder = session.make_builder()
    builder.add_leg(source, session.alice, [operation("send", destination_id, "gold", session.bob.address, GOLD)])
    sent = await session.send(builder)
    session.report(sent)

    # The delivery is an item of its own, whose id follows from the operation that has caused it.
    transfer = Transfer(
        source=source_id,
        destination=destination_id,
        asset="gold",
        sender=session.alice.address,
        to=session.bob.address,
        amount=GOLD,
        bundle_id=sent.receipt.bundle_id,
        leg=0,
        operation=0,
    )
    delivery = await session.client.wait_for_final(transfer.id)
    arrival_height = delivery.decided_height
    session.log(
        f"  transfer 0x{transfer.id.hex()[:16]}… arrived at height {arrival_height}, sent at {sent.receipt.height}"
    )

    await wait_for_height(session, arrival_height + HEIGHTS_AFTER)
    is_credited_once = await session.get_balance(destination, "gold", session.bob) == bob_before + GOLD
    passed = sent.receipt.status is Status.COMMIT and is_credited_once
    session.log(f"\nExactly-once check after {HEIGHTS_AFTER} more blocks: {'passed' if passed else 'FAILED'}.")
    return {
        "passed": passed,
        "transfer": "0x" + transfer.id.hex(),
        "sent": sent.receipt.height,
        "arrived": arrival_height,
    }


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
