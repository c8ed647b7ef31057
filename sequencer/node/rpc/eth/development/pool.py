"""Show the waiting list and the mempool of a development network as one pool."""

from sequencer.node.rpc.eth.backend import EvmBackend
from sequencer.node.rpc.eth.development.miner import Miner
from sequencer.node.rpc.eth.pool import MempoolView
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.extensions.evm_bundle import make_evm_account
from sequencer.protocol.primitives import Digest


class DevelopmentPool(MempoolView):
    """The `Pool` of an embedded rollup that has test controls."""

    def __init__(self, backend: EvmBackend, rollup: Rollup, miner: Miner) -> None:
        super().__init__(backend, rollup)
        self._miner = miner

    def _find_gap(self, address: bytes) -> int:
        nonce = super()._find_gap(address)
        nonce_key = (make_evm_account(self._rollup, address), 0)
        waiting = self._miner.waiting.by_nonce
        while (nonce_key, nonce) in waiting:
            nonce += 1
        return nonce

    def _list_held(self) -> list[Transaction]:
        return super()._list_held() + self._miner.waiting.index.list_transactions(self._rollup)

    def get_transaction(self, digest: Digest) -> Transaction | None:
        return super().get_transaction(digest) or self._miner.waiting.index.get_transaction(digest)

    def list_arrivals(self, seen: int | None) -> tuple[list[Digest], int]:
        """Return the hashes of the transactions that have arrived since the position `seen`, and the new position.

        The low 64 bits of a position refer to the waiting list, and the higher bits to the mempool.
        """
        index = self._miner.waiting.index
        hashes, position = super().list_arrivals(None if seen is None else seen >> 64)
        hashes += [] if seen is None else index.list_arrivals(self._rollup, seen % 2**64)
        return hashes, position << 64 | index.arrivals
