"""Check the responses that validators give to clients that submit bundles (O5).

A validator accepts an item by writing it to one of its own batches.
"""

from collections.abc import Callable, Mapping
from itertools import dropwhile
from typing import TYPE_CHECKING

from sequencer.protocol.chain.batch import Batch, decode_payload
from sequencer.protocol.host.effects import RespondToSubmission, SubmissionResult, SubmissionStatus
from sequencer.protocol.items.attestation import ExecutorCertificate
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import ClientItem
from sequencer.protocol.items.item import CheckedItem, compute_item_id
from sequencer.protocol.items.outcome import Reason
from sequencer.protocol.pricing import MIN_PRICE
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Digest, Height
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.runtime.node import Observer

if TYPE_CHECKING:
    from sequencer.execution.engine.engine import ExecutionEngine
    from sequencer.testing.simulation.runtime.node import SimulatedNode
    from sequencer.testing.simulation.runtime.store import StoreRecord


class SubmissionChecker(Observer):
    """Checks that an accepted item is durable and that the reason for a rejection is true."""

    stored_types = (Batch,)

    def __init__(
        self,
        history: RunHistory,
        validators: int,
        bundles: Mapping[Digest, Bundle],
        check: Callable[[bytes], CheckedItem],
    ) -> None:
        """Prepare to check one run.

        `bundles` holds every well-formed bundle submitted so far, and `check` validates an encoded item.
        """
        self._history = history
        self._bundles = bundles
        self._check_item = check
        self._funded = frozenset(payer for payer, _ in history.genesis.fee_balances)
        self._batched: list[set[Digest]] = [set() for _ in range(validators)]
        """Per validator: the ids of the items in its own durable batches."""
        self._executed: dict[Height, set[Digest]] = {}
        """The ids of each block's items. Forced items (B8) and plaintexts (H8) are in none of its batches."""

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        self._executed[block.header.height] = {result.item_id for result in block.results}

    def on_stored(self, node: SimulatedNode, record: StoreRecord) -> None:
        if (
            isinstance(record, Batch)
            and self._history.epochs[record.header.epoch].nodes[record.header.lane] == node.index
        ):
            self._batched[node.index].update(self._list_ids(record))
            self._check_order(node, record)

    def _check_order(self, node: SimulatedNode, batch: Batch) -> None:
        """Check that executor certificates precede the transactions of their batch (A14h)."""
        items = map(self._check_item, decode_payload(batch.payload))
        after_transaction = dropwhile(lambda item: not isinstance(item, ClientItem), items)
        if any(isinstance(item, ExecutorCertificate) for item in after_transaction):
            self._history.report(
                "A14", batch.header.position, node.index, "put a certificate behind a transaction", "position"
            )

    def _list_ids(self, batch: Batch) -> list[Digest]:
        return [compute_item_id(item, self._check_item(item)) for item in decode_payload(batch.payload)]

    def on_response(self, node: SimulatedNode, response: RespondToSubmission) -> None:
        for submission in response.submissions:
            error = self._find_error(node, submission)
            if error:
                name = submission.item_id.hex()[:8]
                self._history.report("O5", response.request, node.index, f"reported {name} to a client as {error}", "")

    def _find_error(self, node: SimulatedNode, submission: SubmissionResult) -> str:
        """Describe a false response. Return an empty string if the response is true or cannot be checked."""
        if submission.status is SubmissionStatus.ACCEPTED:
            is_batched = submission.item_id in self._batched[node.index]
            is_durable = is_batched or self._is_final(node, submission.item_id)
            return "" if is_durable else "accepted before it was durable"
        bundle = self._bundles.get(submission.item_id)
        if submission.status is SubmissionStatus.HELD or bundle is None or node.replica is None:
            return ""
        reason = None if submission.rejection is None else submission.rejection.reason
        if reason is None:
            return "rejected without a reason"
        if self._is_justified(reason, bundle, node.replica.engine):
            return ""
        return f"rejected as {reason.value}"

    def _is_final(self, node: SimulatedNode, item_id: Digest) -> bool:
        """Return whether one of the validator's durable blocks contains the item."""
        if any(item_id in self._executed.get(height, ()) for height in node.store.durable.blocks):
            return True
        blocks = reversed(list(node.store.durable.blocks.values()))
        return any(item_id in self._list_ids(batch) for block in blocks for batch in block.batches)

    def _is_justified(self, reason: Reason, bundle: Bundle, engine: ExecutionEngine) -> bool:
        """Return whether the rejection reason applies (A3). QUEUE_FULL cannot be verified and is always allowed."""
        match reason:
            case Reason.SEQUENCE_USED:
                return bundle.sequence < engine.admission.get_sequence(bundle.payer, bundle.nonce_key)
            case Reason.NOT_YET_VALID:  # The workload uses only distant or past heights, so no margin is needed.
                return bundle.valid_from > engine.state.height
            case Reason.EXPIRED:
                return bundle.valid_until < engine.state.time_ms // 1_000
            case Reason.UNFUNDED:
                return bundle.payer not in self._funded
            case Reason.UNDERPRICED:
                destinations = [destination for _, destination in bundle.sends]
                namespaces = {SYSTEM_NAMESPACE, *bundle.rollups, *destinations}
                return any(
                    namespace in namespaces and price > bundle.max_price * MIN_PRICE
                    for namespace, _, price in engine.state.meters.list_raised_prices()
                )
            case _:
                return reason is Reason.QUEUE_FULL
