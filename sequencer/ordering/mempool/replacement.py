"""Decide whether a transaction may replace a pending one that has the same nonce (A18, O10)."""

from sequencer.ordering.mempool.entry import MempoolEntry
from sequencer.ordering.mempool.sequence_queue import Queues, list_conflicts
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle
from sequencer.protocol.items.outcome import Reason, Rejection

PRICE_BUMP_PERCENT = 10


def check_replacement(entry: MempoolEntry, queues: Queues) -> Rejection | None:
    """Return why a new entry may not replace the pending ones with its nonces, or None if it may or there are none.

    An Ethereum transaction must outbid the pending one, as in geth. Any other bundle may replace its rival, unless it
    has come by gossip and the rival is an accepted bundle that waits for the next epoch's lane.
    """
    if not isinstance(entry.signed, EvmBundle):
        return _check_accepted_rivals(entry, queues)
    for index, (nonce, transaction) in enumerate(zip(entry.nonces, entry.signed.transactions, strict=True)):
        for pending in queues[nonce[0]].slots.get(nonce[1], ()):
            assert isinstance(pending.signed, EvmBundle)
            if rejection := check_price_bump(transaction, pending.signed.get_transaction(nonce), index):
                return rejection
    return None


def _check_accepted_rivals(entry: MempoolEntry, queues: Queues) -> Rejection | None:
    """Return a rejection if a gossiped bundle would drop an accepted one that waits for the next epoch's lane (E5d).

    Gossip does not show which of the two the payer has signed last, and the accepted one must be ordered (I22).
    """
    if not entry.is_gossiped:
        return None
    for rival in list_conflicts(entry, queues):
        if rival.was_accepted and rival.is_held:
            return Rejection(Reason.SEQUENCE_USED, "item.body.sequence", "belongs to an accepted bundle")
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
