"""An in-memory copy of the newest stored blocks and certificates, so that clients at the tip cause no disk reads."""

from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass

from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.primitives import Height
from sequencer.protocol.results.executed import ExecutedBlock

MAX_BLOCKS = 32
MAX_LEAVES = 32_768
"""Bounds the memory, because a block takes a few hundred bytes per Merkle leaf."""


@dataclass(frozen=True, slots=True)
class BlockRecord:
    """An executed block, and the certificate of that exact height if the node has one."""

    block: ExecutedBlock
    certificate: CommitmentCertificate | None


class RecentBlocks:
    """The publisher adds blocks and certificates in ascending order, and the RPC backend reads them."""

    def __init__(self) -> None:
        self._blocks: OrderedDict[Height, ExecutedBlock] = OrderedDict()
        self._certificates: OrderedDict[Height, CommitmentCertificate] = OrderedDict()
        self._leaves = 0

    def __contains__(self, height: Height) -> bool:
        return height in self._blocks

    def add_block(self, block: ExecutedBlock) -> None:
        self._blocks[block.header.height] = block
        self._leaves += _count_leaves(block)
        while len(self._blocks) > MAX_BLOCKS or self._leaves > MAX_LEAVES:
            self._leaves -= _count_leaves(self._blocks.popitem(last=False)[1])

    def add_certificate(self, certificate: CommitmentCertificate) -> None:
        self._certificates[certificate.height] = certificate
        if len(self._certificates) > MAX_BLOCKS:
            self._certificates.popitem(last=False)

    def get_record(self, height: Height) -> BlockRecord:
        """Return a block that is in the cache."""
        return BlockRecord(self._blocks[height], self._certificates.get(height))

    def get_certificate_covering(self, height: Height) -> CommitmentCertificate | None:
        """Return the lowest certificate at or above the height of a block in the cache, within its epoch."""
        found = next((found for found in self._certificates.values() if found.height >= height), None)
        block = self._blocks.get(height)
        return None if found is not None and block is not None and found.epoch != block.header.epoch else found


def _count_leaves(block: ExecutedBlock) -> int:
    return len(block.outcomes) + sum(len(namespace.leaves) for namespace in block.namespaces)
