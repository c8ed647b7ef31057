"""Recognize a transaction that has run before an upgrade made its form invalid.

A node checks the form of a transaction before its nonce. An upgrade can lower the cap on gas, for example, and a sender
who repeats an older transaction would then be told that it is invalid, and might pay again. Such a transaction gets the
answer that it would have got before the upgrade, which is that its nonce is used.
"""

from contextlib import suppress

from sequencer.node.rpc.backend import RpcBackend
from sequencer.protocol.codec import decode
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum import admission
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.ethereum.transaction import InvalidTransactionError, decode_transaction
from sequencer.protocol.host.effects import SubmissionResult, SubmissionStatus
from sequencer.protocol.items.extensions.evm_bundle import EvmItem, peek_evm_bundle_id
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.items.stored_bundles import identify_stored_item
from sequencer.vm.extensions.ethereum.upstream import NotLoadedError

_CHANGEABLE_REASONS = (Reason.MALFORMED, Reason.OVERSIZE, Reason.UNDERPRICED, Reason.WRONG_CHAIN)
"""The reasons of the checks that precede the nonce's, and whose result an upgrade can change."""
_PATH = "item.transactions[0]"


async def reconsider(node: RpcBackend, item: bytes, result: SubmissionResult) -> SubmissionResult:
    """Return the result of a submission, with the id and the reason that it would have had under earlier rules."""
    rejection = result.rejection
    if rejection is None:
        return result
    # The sequence number of a native bundle is checked first, but one of an earlier protocol version gets no id.
    if rejection.reason is Reason.SEQUENCE_USED and result.item_id == hash_tagged(Tag.ITEM, item):
        return SubmissionResult(SubmissionStatus.REJECTED, identify_stored_item(item), rejection)
    if (used := await find_used_nonce(node, item, rejection)) is not None:
        return SubmissionResult(SubmissionStatus.REJECTED, peek_evm_bundle_id(item), used)
    return result


async def find_used_nonce(node: RpcBackend, item: bytes, rejection: Rejection) -> Rejection | None:
    """Return SEQUENCE_USED in place of a rejection of Ethereum transactions that may have run before an upgrade."""
    if node.amended_genesis.predecessor is None or rejection.reason not in _CHANGEABLE_REASONS:
        return None
    try:
        raw = decode(item, EvmItem, "item").transactions[0]
    except DecodeError:
        return None
    with suppress(InvalidTransactionError, NotLoadedError):
        transaction = decode_transaction(raw)
        rollup = node.amended_genesis.item_rules.embedded_evm_by_chain_id.get(transaction.chain_id or 0)
        if rollup is not None:
            nonce = read_account(node.get_executed_state().latest.get_state(rollup), transaction.sender).nonce
            problem = admission.check_nonce(transaction.nonce, nonce, may_be_ahead=True)
            return None if problem is None else Rejection(Reason.SEQUENCE_USED, _PATH, problem[1])
    # This release cannot tell the sender or the chain, so only a stored outcome shows a run.
    record = await node.get_transaction(peek_evm_bundle_id(item))
    if record is None or record.decided_height is None:
        return None
    return Rejection(Reason.SEQUENCE_USED, _PATH, "nonce too low: this transaction has already run")
