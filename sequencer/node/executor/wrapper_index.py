"""Find the decided wrapper of a bundle or plain transaction in the log, whichever gateway sent it (A39).

A gateway knows its own submissions only in memory. This index lets every executor of a rollup report an outcome after
that gateway has failed or restarted.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass

from sequencer.node.rpc.backend import RpcBackend
from sequencer.protocol.codec import decode
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.items.evm_bundle import compute_evm_bundle_id
from sequencer.protocol.items.item import SignedBundle, peek_bundle_header
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Address, Digest, Height, RollupId
from sequencer.protocol.results.executed import Decision, ExecutedBlock
from sequencer.replica.replica import Replica

MAX_RECORDS = 4_096
"""Each record has at most `MAX_LEGS` hashes."""
RESTORED_HEIGHTS = 1_024
"""The number of stored blocks that are indexed again at startup."""


@dataclass(slots=True)
class Record:
    """The wrapper of a bundle or plain transaction."""

    legs: tuple[tuple[int, bytes], ...]
    """The chain id and hash of each transaction."""
    payer: Address
    wrapper_id: Digest = b""


class WrapperIndex:
    """Follows the stored blocks. A bundle's committed wrapper takes precedence, and otherwise its latest one."""

    def __init__(self, rollup: RollupId, replica: Replica, backend: RpcBackend) -> None:
        self.height: Height = max(0, replica.engine.height - RESTORED_HEIGHTS)
        """The last block that has been indexed."""
        self._rollup = rollup
        self._replica = replica
        self._backend = backend
        self._records: dict[Digest, tuple[Record, Status]] = {}

    def get(self, bundle_hash: Digest) -> tuple[Record, Status] | tuple[None, None]:
        """Return the wrapper and its outcome, if the bundle was decided recently."""
        return self._records.get(bundle_hash) or (None, None)

    async def run(self) -> None:
        """Index each new block, until cancelled."""
        update_count = 0
        while True:
            await self._catch_up()
            update_count = await self._backend.wait_for_update(update_count)

    async def _catch_up(self) -> None:
        while self.height < self._replica.engine.height:
            if blocks := await self._backend.get_blocks(self.height + 1, self._replica.engine.height + 1):
                for each in blocks:
                    await self._add_block(each.block)
            elif (pruned := (await self._backend.get_status()).oldest_height - 1) > self.height:
                self.height = pruned
            else:
                return  # The next block is not stored yet.

    async def _add_block(self, block: ExecutedBlock) -> None:
        by_height: defaultdict[Height, list[Decision]] = defaultdict(list)
        for decision in block.decisions:
            if any(verdict.rollup == self._rollup for verdict in decision.verdicts):
                by_height[decision.ordered_height].append(decision)
        for height, decisions in sorted(by_height.items()):
            if items := await self._backend.get_items(height):
                for decision in decisions:
                    self._add(items[decision.ordered_index], decision)
        self.height = block.header.height

    def _add(self, item: bytes, decision: Decision) -> None:
        if peek_bundle_header(item) is None:
            return
        wrapper, genesis = decode(item, SignedBundle, "item").bundle, self._backend.genesis
        # Admission has checked that each leg of a wrapper is one transaction (A36).
        legs = tuple((genesis.get_rollup(leg.rollup).chain_id, keccak(leg.entries[0])) for leg in wrapper.legs)
        hashes = [transaction_hash for _, transaction_hash in legs]
        bundle_hash = compute_evm_bundle_id(hashes) if wrapper.legs[0].conditions else hashes[0]
        if self.get(bundle_hash)[1] is not Status.COMMIT:
            self._records.pop(bundle_hash, None)
            self._records[bundle_hash] = Record(legs, wrapper.payer, decision.item_id), decision.status
            if len(self._records) > MAX_RECORDS:
                del self._records[next(iter(self._records))]
