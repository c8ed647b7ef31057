"""geth's limits on the pending transactions of accounts that delegate to a contract (EIP-7702, O10).

Anyone can call such an account, and its code can spend its balance or use its nonce. One cheap call could therefore
invalidate many pending transactions, which would fill a lane without paying.
"""

from collections.abc import Callable

from sequencer.ordering.mempool.entry import MempoolEntry
from sequencer.ordering.mempool.evm_index import EvmIndex
from sequencer.ordering.mempool.sequence_queue import Queues
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle
from sequencer.protocol.items.outcome import Reason, Rejection


def check_delegations(
    entry: MempoolEntry,
    queues: Queues,
    all_queues: Queues,
    index: EvmIndex,
    is_delegated: Callable[[bytes], bool],
) -> Rejection | None:
    """Return a rejection unless every account that is or will be delegated keeps at most one pending item.

    `queues` are those of the entry's senders, even if they are new, and `all_queues` those of the mempool.
    """
    if not isinstance(entry.signed, EvmBundle):
        return None
    for key, first in entry.nonce_keys.items():
        if first > queues[key].next_sequence and (key in index.authorities or is_delegated(key[0])):
            if queues[key].slots:
                problem = "in-flight transaction limit reached for"
            else:
                problem = "gapped-nonce tx from"
            remedy = f"wait until nonce {first - 1} has been executed"
            return Rejection(Reason.SEQUENCE_GAP, "item.transactions", f"{problem} delegated accounts: {remedy}")
    for key in entry.signed.authorities:
        if key in all_queues and len(all_queues[key].slots) > 1:
            detail = "authority already reserved: wait until its pending transactions have been executed"
            return Rejection(Reason.SEQUENCE_GAP, "item.transactions[0].authorizationList", detail)
    return None
