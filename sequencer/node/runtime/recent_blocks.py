"""An in-memory copy of the newest stored blocks and certificates, so that up-to-date clients cause no disk reads."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import islice

from sequencer.node.limits import get_limit
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.ethereum.block import EvmBlock
from sequencer.protocol.primitives import Digest, Height, RollupId
from sequencer.protocol.results.executed import ExecutedBlock

MAX_BLOCKS = 32
MAX_LEAVES = 32_768
"""The limit on the Merkle leaves of the cached blocks, which take a few hundred bytes of memory per leaf."""
MAX_SEARCHED = 64
"""A search gives up after this many EVM blocks, because the store's index is then faster."""
MAX_SEARCHED_TRANSACTIONS = 2_048
"""A search enters no further block after this many transactions, because the first search hashes all of them."""


@dataclass(frozen=True, slots=True)
class BlockRecord:
    """An executed block, and the certificate of that exact height if the node has one."""

    block: ExecutedBlock
    certificate: CommitmentCertificate | None


class RecentBlocks:
    """Caches the newest blocks and certificates for the RPC backend. They must be added in ascending order."""

    def __init__(self) -> None:
        self._blocks: OrderedDict[Height, ExecutedBlock] = OrderedDict()
        self._certificates: OrderedDict[Height, CommitmentCertificate] = OrderedDict()
        self._leaves = 0

    def __contains__(self, height: Height) -> bool:
        return height in self._blocks

    def add_block(self, block: ExecutedBlock) -> None:
        self._blocks[block.header.height] = block
        self._leaves += count_leaves(block)
        while len(self._blocks) > MAX_BLOCKS or self._leaves > get_limit("recent_leaves", MAX_LEAVES):
            self._leaves -= count_leaves(self._blocks.popitem(last=False)[1])

    def add_certificate(self, certificate: CommitmentCertificate) -> None:
        self._certificates[certificate.height] = certificate
        if len(self._certificates) > MAX_BLOCKS:
            self._certificates.popitem(last=False)

    def get_record(self, height: Height) -> BlockRecord:
        """Return a block that is in the cache."""
        return BlockRecord(self._blocks[height], self._certificates.get(height))

    def walk_evm_chain(self, rollup: RollupId, head: Digest) -> Iterator[EvmBlock]:
        """Yield the block with the hash `head` and some of its ancestors, and thus none that `evm_revert` discarded."""
        sealed = (block for executed in reversed(self._blocks.values()) for block in reversed(executed.evm_blocks))
        transactions = 0
        for block in islice((block for block in sealed if block.rollup == rollup), MAX_SEARCHED):
            if block.hash == head:
                yield block
                head = block.header.parent_hash
                transactions += len(block.transactions)
                if transactions >= MAX_SEARCHED_TRANSACTIONS:
                    return

    def get_newest_certificate(self, max_height: Height) -> CommitmentCertificate | None:
        """Return the highest certificate in the cache up to a height, or None if there is none."""
        return next((found for found in reversed(self._certificates.values()) if found.height <= max_height), None)

    def get_certificate_covering(self, height: Height) -> CommitmentCertificate | None:
        """Return the lowest certificate at or above the height of a block in the cache, within its epoch.

        Return None if the cache has no such certificate.
        """
        found = next((found for found in self._certificates.values() if found.height >= height), None)
        block = self._blocks.get(height)
        if found is not None and block is not None and found.epoch != block.header.epoch:
            return None
        return found


def count_leaves(block: ExecutedBlock) -> int:
    """Return the number of a block's Merkle leaves, which determines the cost of keeping it and of its proofs."""
    return len(block.outcomes) + sum(len(namespace.leaves) for namespace in block.namespaces)
