"""The mempool's Ethereum transactions by hash, for clients that ask for one leg of a bundle or watch for new ones."""

from collections import Counter, deque
from itertools import islice

from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.client_item import ClientItem
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle
from sequencer.protocol.primitives import Digest, QueueKey, RollupId

MAX_RECENT_HASHES = 4_096


class EvmIndex:
    """Holds one entry per transaction in the mempool, and the hashes of the latest arrivals."""

    def __init__(self) -> None:
        self.bundles: dict[Digest, EvmBundle] = {}
        """The bundle or plain transaction that contains each transaction hash."""
        self.authorities: Counter[QueueKey] = Counter()
        """The number of transactions with an EIP-7702 authorization of each account."""
        self.arrivals = 0
        """The number of transactions added so far."""
        self._recent: deque[tuple[RollupId, Digest]] = deque(maxlen=MAX_RECENT_HASHES)

    def add(self, bundle: ClientItem) -> None:
        """Index the item's Ethereum transactions, if it has any."""
        if not isinstance(bundle, EvmBundle):
            return
        for key in bundle.authorities:
            self.authorities[key] += 1
        for rollup, transaction in zip(bundle.rollups, bundle.transactions, strict=True):
            self.bundles[transaction.hash] = bundle
            self._recent.append((rollup, transaction.hash))
            self.arrivals += 1

    def remove(self, bundle: ClientItem) -> None:
        """Remove the item's Ethereum transactions from the index, if it has any."""
        if not isinstance(bundle, EvmBundle):
            return
        for key in bundle.authorities:
            self.authorities[key] -= 1
            if not self.authorities[key]:
                del self.authorities[key]
        for transaction in bundle.transactions:
            if self.bundles.get(transaction.hash) is bundle:
                del self.bundles[transaction.hash]

    def get_transaction(self, digest: Digest) -> Transaction | None:
        bundle = self.bundles.get(digest)
        if bundle is None:
            return None
        return next(transaction for transaction in bundle.transactions if transaction.hash == digest)

    def list_transactions(self, rollup: RollupId) -> list[Transaction]:
        """Return a rollup's transactions in the order of their arrival."""
        return [
            transaction
            for digest, bundle in self.bundles.items()
            for owner, transaction in zip(bundle.rollups, bundle.transactions, strict=True)
            if owner == rollup and transaction.hash == digest
        ]

    def list_arrivals(self, rollup: RollupId, seen: int) -> list[Digest]:
        """Return a rollup's transactions among the latest arrivals after the first `seen`, oldest first."""
        newest = islice(reversed(self._recent), self.arrivals - seen)
        return [digest for owner, digest in newest if owner == rollup][::-1]
