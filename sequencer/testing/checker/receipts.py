"""Verify a sample of the workload's receipts with a light client that starts from the genesis."""

from collections.abc import Callable, Collection

from sequencer.protocol.errors import SequencerError
from sequencer.protocol.items.outcome import Status
from sequencer.testing.checker.follower import ChainFollower
from sequencer.testing.checker.workload import ChaosWorkload
from sequencer.testing.devnet.tool_calls import open_tool_client
from sequencer.testing.invariants import Invariant

VERIFIED_RECEIPTS = 16
RECEIPT_SECONDS = 10.0


async def find_unverified(
    workload: ChaosWorkload, urls: Collection[str], follower: ChainFollower, fail: Callable[[Invariant, str], None]
) -> list[str]:
    """Verify the receipts of a sample of the committed bundles, and describe the first that fails, if any.

    The sample spans the run, so that it covers different committees and upgrades.
    """
    bundle_ids = [
        submission.bundle.id
        for submission in workload.submissions
        if submission.decision and submission.decision.is_committed
    ]
    async with open_tool_client(urls, workload.genesis) as client:
        for bundle_id in bundle_ids[:: -(len(bundle_ids) // VERIFIED_RECEIPTS + 1)]:
            try:
                if (await client.get_receipt(bytes.fromhex(bundle_id[2:]))).status == "unknown" and follower.is_pruned:
                    continue
                receipt = await client.wait_for_final(bytes.fromhex(bundle_id[2:]), RECEIPT_SECONDS)
            except SequencerError as error:
                return [f"bundle {bundle_id} ({error})"]
            if receipt.status is Status.ABORT:
                fail("agreement", f"bundle {bundle_id} committed, but its receipt says {receipt.reason}")
    return []
