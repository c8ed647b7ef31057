"""Send a transaction to the L1 so that it is paid at most once, whatever becomes of the answers.

All checks run before the transaction is signed. From then on, only the same bytes or a replacement with the same nonce
are sent, until a receipt appears or a block proves that another transaction has taken the nonce.
"""

import re
import secrets
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import NamedTuple

import anyio
from msgspec.structs import replace

from sequencer.api.encoding import to_hex
from sequencer.api.ethereum import Data, Quantity
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.ethereum.transaction import Transaction, decode_transaction, get_address, sign_transaction
from sequencer.sdk.bridge.l1 import L1Client, L1Error, L1FailureKind, L1Receipt, Poller, classify_failure, get_cause
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.sending.journal import PaymentJournal, Signed

DEFAULT_MINING_SECONDS = 120.0
GAS_MARGIN = 300_000
"""Added to an estimate, because a reorganization or a fork can raise the cost before the transaction is mined.

Under Amsterdam, this pays for three new storage slots, or for one and a new account (EIP-8037). Unused gas is free.
"""
GAS_SALT = 4_096
FIRST_RESEND_SECONDS = 2.0
MAX_SIGNINGS = 4
RECENT_BLOCKS = 64
"""Every Ethereum node keeps the state of this many blocks, and a server in service lags by fewer."""
OLD_RECEIPT_LOOKUPS = 8

_KNOWN = re.compile(r"already (known|imported|in|exists)|known transaction|alreadyknown")
_NONCE_USED = re.compile(r"nonce (is )?too low|oldnonce")
_REFUSAL = re.compile(r"underpriced|replacement|insufficient funds|fee|gas|invalid sender|oversized")
_LOSSES = {
    "replaced": "will never be mined, because another one has taken its nonce",
    "outcome_unknown": "may have been mined, because its nonce was used long ago, but no endpoint has its receipt; "
    "look it up in a block explorer before paying again",
}
_WITHOUT_EFFECT = ("refused", "underpriced", "replaced", "reverted")
"""The findings that a transaction has paid nothing and never will. Only they let a journal forget it."""


class UnconfirmedError(L1Error):
    """A transaction may have been sent, and may still be mined. Pass `transactions` to `wait_for_receipt` to go on."""

    def __init__(self, transactions: Sequence[Transaction], problem: str) -> None:
        name = to_hex(transactions[-1].hash)
        super().__init__(f"the L1 transaction {name} is not confirmed{problem}; it may still be mined", "not_mined")
        self.transactions = tuple(transactions)


class Fees(NamedTuple):
    """The fees of an EIP-1559 transaction, in wei per gas."""

    max_fee: int
    priority_fee: int

    def outbid(self, pending: Fees) -> Fees:
        """Raise both fees above those of `pending`, by more than the tenth that nodes demand of a replacement."""
        priority_fee = max(self.priority_fee, pending.priority_fee * 9 // 8 + 1)
        return Fees(max(self.max_fee, pending.max_fee * 9 // 8 + 1, priority_fee), priority_fee)


def get_fees(transaction: Transaction) -> Fees:
    """Return the fees that a transaction offers."""
    return Fees(transaction.max_fee_per_gas, transaction.max_priority_fee_per_gas)


def sign_with_fees(transaction: Transaction, fees: Fees, key: bytes) -> Transaction:
    """Return the transaction with other fees and a new signature."""
    return sign_transaction(
        replace(transaction, max_fee_per_gas=fees.max_fee, max_priority_fee_per_gas=fees.priority_fee), key
    )


async def suggest_fees(l1: L1Client, base_fee: int) -> Fees:
    """Return fees that survive a doubling of the base fee."""
    priority_fee = await l1.query(Quantity, "eth_maxPriorityFeePerGas")
    return Fees(2 * base_fee + priority_fee, priority_fee)


async def prepare_transaction(
    l1: L1Client, key: bytes, to: bytes, data: bytes, value: int = 0, *, replacing: Fees | None = None
) -> Transaction:
    """Check and sign a transaction without sending it. An empty `to` creates a contract.

    By default it follows the sender's pending transactions. With `replacing`, it has those fees and takes the place of
    the first pending one, if there is any.

    Raises:
        ResponseError: The call would revert.
        L1Error: The sender cannot pay for it.
    """
    sender = get_address(key)
    head = await l1.get_head()
    balance = await l1.get_balance(sender, head.number)
    _check_balance(sender, balance, value + 1)
    call = {"from": sender, "data": data, "value": hex(value)} | ({"to": to} if to else {})
    estimate = await l1.query(Quantity, "eth_estimateGas", call, hex(head.number))
    fees = replacing or await suggest_fees(l1, head.base_fee_per_gas)
    _check_balance(sender, balance, value + estimate * fees.max_fee)
    gas = min(estimate + GAS_MARGIN, (balance - value) // max(1, fees.max_fee))
    if replacing is None and gas > estimate + GAS_SALT:
        # Two equal payments that are signed at once would otherwise be one transaction, which both would report.
        gas -= secrets.randbelow(GAS_SALT)
    nonce = await l1.get_nonce(sender, head.number)
    if replacing is None:
        nonce = max(nonce, await l1.query(Quantity, "eth_getTransactionCount", sender, "pending"))
    unsigned = Transaction(chain_id=await l1.get_chain_id(), nonce=nonce, gas=gas, to=to, value=value, data=data)
    return sign_with_fees(unsigned, fees, key)


def _check_balance(sender: bytes, balance: int, needed: int) -> None:
    if balance < needed:
        problem = f"{to_hex(sender)} has {balance} wei on the L1, but needs at least {needed} wei, including gas"
        raise L1Error(f"{problem}; fund it or use another key", "insufficient_funds")


async def broadcast(l1: L1Client, transaction: Transaction) -> bool:
    """Send a transaction. Return False if an endpoint says that its nonce is used, which may be by this transaction.

    A return does not prove that the transaction has arrived, so `wait_for_receipt` sends it again.

    Raises:
        L1Error: An endpoint has refused it, and no earlier attempt of this call can have arrived.
    """
    is_exposed = False

    async def attempt() -> ResponseError | None:
        nonlocal is_exposed
        try:
            await l1.query_once(Data, "eth_sendRawTransaction", transaction.raw)
        except SequencerError as error:
            failure = classify_failure(error)
            text = get_cause(error)
            if isinstance(error, ResponseError) and failure is not L1FailureKind.RATE_LIMIT:
                if _KNOWN.search(text):
                    return None
                if _NONCE_USED.search(text) or _REFUSAL.search(text):
                    return error
            is_exposed |= failure is not L1FailureKind.RATE_LIMIT and error.check not in ("connect", "l1.chain_id")
            raise
        return None

    try:
        refusal = await l1.retry(attempt)
    except SequencerError:
        return True
    if refusal is not None and _NONCE_USED.search(get_cause(refusal)):
        return False
    if refusal is not None and not is_exposed:
        is_underpriced = re.search("underpriced|replacement", get_cause(refusal))
        raise L1Error(
            f"the L1 refused the transaction: {refusal.message}", "underpriced" if is_underpriced else "refused"
        )
    return True


async def wait_for_receipt(
    l1: L1Client, transactions: Sequence[Transaction], seconds: float = DEFAULT_MINING_SECONDS
) -> L1Receipt:
    """Wait until one of some transactions with the same nonce is mined, and send the last one again from time to time.

    Raises:
        UnconfirmedError: Time ran out.
        L1Error: The transaction failed with the reason `reverted`, or another one took its nonce, which is `replaced`.
            The reason is `outcome_unknown` if the nonce was used so long ago that the receipt may have been pruned.
    """
    poller = Poller()
    resend_at = FIRST_RESEND_SECONDS
    problem = f" after {seconds:g} s"
    with anyio.move_on_after(seconds):
        while True:
            receipt = None
            loss = None
            try:
                receipt = await find_receipt(l1, transactions)
                if receipt is None and poller.elapsed >= resend_at:
                    resend_at = 2 * poller.elapsed
                    if (loss := await _check_nonce(l1, transactions)) is None:
                        await broadcast(l1, transactions[-1])
            except SequencerError as error:  # Giving up would invite a second payment.
                problem = f" ({error})"
            name = f"the L1 transaction {to_hex(receipt.transaction_hash if receipt else transactions[-1].hash)}"
            if loss is not None:
                raise L1Error(f"{name} {_LOSSES[loss]}", loss)
            if receipt is not None and receipt.status != 1:
                raise L1Error(f"{name} reverted and cost only its gas; another one may have come first", "reverted")
            if receipt is not None:
                return receipt
            await poller.sleep()
    raise UnconfirmedError(transactions, problem)


async def find_receipt(l1: L1Client, transactions: Sequence[Transaction]) -> L1Receipt | None:
    """Return the receipt of whichever of the transactions has been mined, or None if none has."""
    for transaction in reversed(transactions):
        if (receipt := await l1.get_receipt(transaction.hash)) is not None:
            return receipt
    return None


async def _check_nonce(l1: L1Client, transactions: Sequence[Transaction]) -> str | None:
    """Check by the sender's nonce whether a transaction is lost, and if so return why, as a key of `_LOSSES`.

    A missing receipt alone proves nothing, because the server may lag.
    """
    sender = transactions[0].sender
    nonce = transactions[0].nonce
    used = (await l1.get_head()).number
    if await l1.get_nonce(sender, used) <= nonce:
        return None
    unused = max(0, used - RECENT_BLOCKS)
    if await l1.get_nonce(sender, unused) > nonce:
        for _ in range(OLD_RECEIPT_LOOKUPS):
            l1.switch_endpoint()
            if await find_receipt(l1, transactions) is not None:
                return None
        return "outcome_unknown"
    while used - unused > 1:
        middle = (unused + used) // 2
        unused, used = (unused, middle) if await l1.get_nonce(sender, middle) > nonce else (middle, used)
    mined = (await l1.get_block(used)).transactions
    if any(transaction.hash in mined for transaction in transactions):
        return None
    return "replaced"


async def transact(
    l1: L1Client,
    key: bytes,
    prepare: Callable[[], Awaitable[Transaction]],
    journal: PaymentJournal,
    action: str,
    seconds: float = DEFAULT_MINING_SECONDS,
) -> L1Receipt:
    """Send the transaction that `prepare` returns and wait for it, unless the journal already has one for the action.

    Raises:
        UnconfirmedError: The transaction may still be mined, and stays in the journal.
        SequencerError: Nothing has been paid, except the gas of a transaction that reverted. After the reason
            `outcome_unknown`, an earlier call may have paid, so the transaction stays in the journal.
    """
    signings = 0
    while True:
        versions = [decode_transaction(raw) for raw in journal.get(action)]
        journal.require_ids(action, [version.hash for version in versions])
        is_stale = False
        try:
            if versions:
                with suppress(SequencerError):
                    await _resume(l1, key, versions, journal, action)
            else:
                versions = [await prepare()]
                signings = signings + 1
                if await _is_mined(l1, versions[0]):
                    raise L1Error(f"{l1.url} lags behind and reports a nonce that is used; try again", "stale_nonce")
                journal.add(action, Signed(versions[0].hash, versions[0].raw))
                is_stale = not await broadcast(l1, versions[0])
            return await wait_for_receipt(l1, versions, seconds)
        except UnconfirmedError:
            raise
        except L1Error as error:
            if error.reason in _WITHOUT_EFFECT:
                journal.discard(action)
            # A server that lags reports a nonce that is taken. A later replacement may be the user's own payment.
            has_wrong_nonce = error.reason in ("underpriced", "stale_nonce") or (
                is_stale and error.reason == "replaced"
            )
            if not has_wrong_nonce or signings >= MAX_SIGNINGS:
                raise


async def _is_mined(l1: L1Client, transaction: Transaction) -> bool:
    """Return whether the L1 already has a receipt for the transaction.

    If a lagging server supplied the nonce, a new payment can have the same bytes as an earlier, equal one.
    """
    with suppress(SequencerError):  # While geth builds its index, it answers with an error instead of null.
        return await l1.get_receipt(transaction.hash) is not None
    return False


async def _resume(l1: L1Client, key: bytes, versions: list[Transaction], journal: PaymentJournal, action: str) -> None:
    """Send a recorded transaction again. Append a replacement to `versions` if the base fee has outgrown it."""
    head = await l1.get_head()
    last = versions[-1]
    if await l1.get_nonce(last.sender, head.number) > last.nonce:
        return
    if last.max_fee_per_gas < head.base_fee_per_gas:
        last = sign_with_fees(last, (await suggest_fees(l1, head.base_fee_per_gas)).outbid(get_fees(last)), key)
        journal.add(action, Signed(last.hash, last.raw))
        versions.append(last)
    await broadcast(l1, last)
