"""The client of the samples' private rollup, whose hash covers all its transactions: `python private_chain.py SECRETS`.

It keeps nothing on disk, so its executor has to replay every block of `payloads.sqlite` after a restart.
"""

import sys
from hashlib import sha256

from sequencer.sdk.execution_server import ExecutionBlock, ExecutionFailure, ExecutionHead
from sequencer.sdk.private_rollups import serve_private


class TextChain:
    """Accepts every transaction, and only hashes it. Implements `Chain`."""

    def __init__(self) -> None:
        self._head = ExecutionHead(number=0, hash=bytes(32), failed=None)

    def get_head(self) -> ExecutionHead:
        return self._head

    def try_block(self, block: ExecutionBlock) -> list[ExecutionFailure | None]:
        return [None for _ in block.bundles]

    def commit_block(self, block: ExecutionBlock) -> ExecutionHead:
        transactions = [data for bundle in block.bundles for leg in bundle.legs for data in leg.transactions]
        self._head = ExecutionHead(block.number, sha256(self._head.hash + b"".join(transactions)).digest(), None)
        return self._head


if __name__ == "__main__":
    serve_private(TextChain(), sys.argv[1])
