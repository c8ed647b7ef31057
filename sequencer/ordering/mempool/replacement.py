"""geth's rule for replacing a pending Ethereum transaction with another that has the same nonce (O10)."""

from __future__ import annotations

from collections.abc import Mapping

from sequencer.ordering.mempool.entry import MempoolEntry
from sequencer.ordering.mempool.queues import SequenceQueue
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.evm_bundle import EvmBundle
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import QueueKey

PRICE_BUMP_PERCENT = 10


def check_replacement(entry: MempoolEntry, queues: Mapping[QueueKey, SequenceQueue]) -> Rejection | None:
    """Return a rejection unless each Ethereum transaction outbids the pending one with its nonce, if there is one."""
    if not isinstance(entry.signed, EvmBundle):
        return None
    for index, (nonce, transaction) in enumerate(zip(entry.nonces, entry.signed.transactions, strict=True)):
        for pending in queues[nonce[0]].slots.get(nonce[1], ()):
            assert isinstance(pending.signed, EvmBundle)
            if rejection := check_price_bump(transaction, pending.signed.get_transaction(nonce), index):
                return rejection
    return None


def check_price_bump(new: Transaction, old: Transaction, index: int) -> Rejection | None:
    """Return a rejection unless `new`, which has this index in its item, may replace `old`."""
    detail = f"replacement transaction underpriced: raise both fees by {PRICE_BUMP_PERCENT}%"
    if _outbids(new, old):
        return None
    return Rejection(Reason.UNDERPRICED, f"item.transactions[{index}]", detail)


def _outbids(new: Transaction, old: Transaction) -> bool:
    # Unlike geth, this accepts a tip that stays at zero, since zero is the tip that nodes suggest.
    return all(
        100 * offered >= (100 + PRICE_BUMP_PERCENT) * previous
        for offered, previous in (
            (new.max_fee_per_gas, old.max_fee_per_gas),
            (new.max_priority_fee_per_gas, old.max_priority_fee_per_gas),
        )
    )
