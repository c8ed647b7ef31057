"""Execute the stored blocks again at startup, and rebuild the certifier and spam statistics, which snapshots omit."""

from collections import deque

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.ordering.lanes.spam import WINDOW_BLOCKS, ItemClass, SpamWindow, make_spam_window
from sequencer.protocol.chain.batch import decode_payload
from sequencer.protocol.chain.block import BlockHeader, FinalizedBlock
from sequencer.protocol.committee import Committee
from sequencer.protocol.host.recovery import RecordKind, RecoveredState
from sequencer.protocol.primitives import Height, ValidatorIndex
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.replica.certification.certifier import CommitmentCertifier
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.pipeline import classify_items
from sequencer.replica.recovery import recover


class Replay:
    """The execution state and the certifier after the stored blocks above the latest snapshot."""

    def __init__(self, config: ReplicaConfig, recovery: RecoveredState, restored: ExecutionEngine | None) -> None:
        """Execute the stored blocks above the snapshot. `restored` is an engine that has loaded it already, if any."""
        genesis = config.genesis
        self._genesis = genesis
        logged = {record.number: record.digest for record in recovery.votes if record.kind is RecordKind.COMMITMENT}
        self.certifier = CommitmentCertifier(
            genesis_hash=genesis.hash,
            committee=genesis.committee,
            parameters=genesis.parameters,
            own_index=None,
            signer=None,
            verifier=config.verifier,
            certificate=recovery.commitment,
            logged=logged,
        )
        window = genesis.parameters.max_delivery_lag + WINDOW_BLOCKS
        self._classified: deque[list[tuple[ValidatorIndex, ItemClass]]] = deque(maxlen=window)
        self._previous_header = recovery.snapshot_header
        self.closing: BlockHeader | None = None
        """The closing block that precedes the epoch of the last replayed block, if replay has passed it."""
        recovered = recover(config, recovery, self._on_replayed, restored)
        self.engine = recovered.engine
        self.blocks = recovered.replayed
        self.snapshot_schedule = recovered.snapshot_schedule
        if not self.blocks and self.engine.state.height:
            self.certifier.on_restored(
                self.engine.state.height, self.engine.state.commitment.digest, self.engine.state.header.is_closing
            )

    def _on_replayed(self, block: FinalizedBlock, executed: ExecutedBlock) -> None:
        self.certifier.on_replayed(executed)
        if self._previous_header is not None and self._previous_header.is_closing:
            self.closing = self._previous_header
            self._classified.clear()
        self._previous_header = block.header
        batches = ((batch.header.lane, len(decode_payload(batch.payload))) for batch in block.batches)
        self._classified.append(classify_items(batches, executed))

    def make_spam_window(self, committee: Committee, epoch_start: Height) -> SpamWindow:
        """Rebuild the per-lane spam statistics from the replayed blocks, since snapshots omit them (L9)."""
        base = self.engine.state.height - len(self._classified)
        spam = make_spam_window(base, self._genesis.parameters, committee.size, epoch_start)
        for items in self._classified:
            spam.on_executed(items)
        return spam
