"""The transactions of one rollup that wait for a block."""

from typing import Protocol

from sequencer.node.rpc.eth.backend import EvmBackend
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.primitives import Digest


class Pool(Protocol):
    """The interface to a rollup's transactions that wait for a block.

    The mempool holds the transactions of an embedded rollup, and a gateway those of an external one.
    """

    async def get_pending_nonce(self, address: bytes) -> int:
        """Return the account's lowest nonce that is neither executed nor in the pool."""

    def get_transaction(self, digest: Digest) -> Transaction | None:
        """Return a transaction of the pool, or None. The mempool also finds those of other rollups."""

    def list_transactions(self) -> list[tuple[Transaction, bool]]:
        """Return each transaction, and whether no lower nonce of its sender is missing."""

    def list_arrivals(self, seen: int | None) -> tuple[list[Digest], int]:
        """Return the transactions that entered the pool since a position, and the current position."""

    def suggest_tip(self) -> int:
        """Return the priority fee in wei that the pool asks for congestion which the base fee does not reflect."""


class MempoolView:
    """The `Pool` of an embedded rollup."""

    def __init__(self, backend: EvmBackend, rollup: Rollup) -> None:
        self._backend = backend
        self._rollup = rollup.id

    async def get_pending_nonce(self, address: bytes) -> int:
        return self._find_gap(address)

    def suggest_tip(self) -> int:
        return 0

    def _find_gap(self, address: bytes) -> int:
        return self._backend.get_pending_nonce(self._rollup, address)

    def _list_held(self) -> list[Transaction]:
        return self._backend.list_pending_transactions(self._rollup)

    def get_transaction(self, digest: Digest) -> Transaction | None:
        return self._backend.get_pending_transaction(digest)

    def list_transactions(self) -> list[tuple[Transaction, bool]]:
        transactions = self._list_held()
        senders = {transaction.sender for transaction in transactions}
        gaps = {sender: self._find_gap(sender) for sender in senders}
        return [(transaction, transaction.nonce < gaps[transaction.sender]) for transaction in transactions]

    def list_arrivals(self, seen: int | None) -> tuple[list[Digest], int]:
        return self._backend.list_arrivals(self._rollup, seen)
