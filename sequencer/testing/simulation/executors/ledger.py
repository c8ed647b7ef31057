"""The execution client of each executor of a client rollup, which is a `Ledger` without HTTP (A58)."""

from collections import Counter

from sequencer.api.execution import ExecutionBlock, describe_block
from sequencer.node.extensions.execution_clients.remote.adapter import ClientBlockRecord, RemoteAdapter, read_trial
from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.errors import InvariantViolation
from sequencer.protocol.host.execution_api import RECENT_HASHES, ClientHead, CommitBlock, Trial, TryBlock
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.testing.ledger import Ledger
from sequencer.testing.simulation.executors.execution_client import SimulatedExecutionClient


class SimulatedLedger(SimulatedExecutionClient):
    """One executor's ledger and its records. With `ends_early`, a trial has no results after its first failure."""

    def __init__(self, rollup: RollupId, *, ends_early: bool) -> None:
        self._rollup = rollup
        self._ends_early = ends_early
        self.counts: Counter[str] = Counter()
        self._reset()

    def _reset(self) -> None:
        self.ledger = Ledger()
        self.records: list[ClientBlockRecord] = []
        self.heads = [ClientHead(0, (RemoteAdapter.first_hash,))]

    def list_bundle_ids(self) -> list[Digest]:
        """Return the ids of the bundles in all blocks, in order."""
        return [bundle_id for record in self.records for bundle_id, _, _ in record.bundles]

    def run(self, call: TryBlock | CommitBlock, rules: ItemRules) -> Trial | ClientHead:
        if (call.block.number, call.block.parent) != (self.head.number + 1, self.head.hash):
            raise InvariantViolation("the executor gave its client a block that does not follow the head")
        block = describe_block(call.block, self._rollup, self.ledger.head.hash)
        if self.records and block.time_ms <= self.records[-1].time_ms:
            raise InvariantViolation("the executor gave its client a block that is not later than its parent")
        if isinstance(call, TryBlock):
            return self._try(block, call.first)
        self._commit(block)
        return self.head

    def copy_from(self, other: SimulatedLedger, last: int) -> None:
        records = other.records[:last]
        self.counts["client_blocks_downloaded"] += max(0, len(records) - len(self.records))
        self._reset()
        for record in records:
            self._commit(record.to_block(self.ledger.head.hash))
        if self.records != records:
            raise InvariantViolation("replaying the records of a client's blocks gave other blocks")

    def _try(self, block: ExecutionBlock, first: int) -> Trial:
        results = self.ledger.try_block(block)
        end = next((count for count, result in enumerate(results, 1) if result), len(results))
        if self._ends_early and end < len(results):
            self.counts["client_trials_ended_early"] += 1
            results = results[:end]
        return read_trial(results, first)

    def _commit(self, block: ExecutionBlock) -> None:
        head = self.ledger.commit_block(block)
        record = ClientBlockRecord.from_block(self.head.hash, block, head.hash)
        self.records.append(record)
        hashes = (*self.head.hashes, record.compute_hash())[-RECENT_HASHES:]
        self.heads.append(ClientHead(block.number, hashes, head.failed))
