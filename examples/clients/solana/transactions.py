"""Decode Solana transactions.

They have Solana's format, but a rollup has no recent block hashes. That field holds the fee payer's *sequence number*
instead, which counts the transactions that it has paid for. The chain therefore needs no history of signatures.
"""

from solders import compute_budget
from solders.hash import Hash
from solders.message import Message, MessageV0
from solders.pubkey import Pubkey
from solders.transaction import VersionedTransaction

MEMO_PROGRAM = Pubkey.from_string("MemoSq4gqABAXKb96qnH8TysNcWxMyWCqXgDLGmfcHr")
LEGACY_MEMO_PROGRAM = Pubkey.from_string("Memo1UhkJRfHyvLMcVucJwxXeuD728EqVDDwQDxFMNo")
MAX_TRANSACTION_BYTES = 1_232
MAX_COMPUTE_UNITS = 1_400_000
DEFAULT_UNITS_PER_INSTRUCTION = 200_000
_SET_COMPUTE_UNIT_LIMIT = b"\x02"


def encode_sequence(sequence: int) -> Hash:
    """Return the `recent_blockhash` of a transaction with this sequence number."""
    return Hash(sequence.to_bytes(32, "little"))


def decode_transaction(data: bytes) -> VersionedTransaction:
    """Decode a legacy or version 0 transaction without checking its signatures, or raise `ValueError`."""
    if len(data) > MAX_TRANSACTION_BYTES:
        raise ValueError(f"a transaction has at most {MAX_TRANSACTION_BYTES} bytes; split it")
    try:
        transaction = VersionedTransaction.from_bytes(data)
        transaction.sanitize()
    except Exception as error:  # The errors of solders have no other common base class.
        raise ValueError(f"not a Solana transaction: {error}") from error
    message = transaction.message
    if not isinstance(message, Message | MessageV0):
        raise ValueError("the message must be a legacy message or have version 0")
    if bytes(transaction) != data:
        raise ValueError("the encoding must be canonical, without trailing bytes")
    if isinstance(message, MessageV0) and message.address_table_lookups:
        raise ValueError("lookup tables are not supported; list every account in the message")
    if len(set(message.account_keys)) < len(message.account_keys):
        raise ValueError("the message must list each account once")
    return transaction


def read_memos(transaction: VersionedTransaction) -> list[str]:
    """Return the texts of the instructions to both memo programs, or raise `ValueError` if one is not UTF-8."""
    try:
        return [data.decode() for data in _list_instruction_data(transaction, MEMO_PROGRAM, LEGACY_MEMO_PROGRAM)]
    except UnicodeDecodeError:
        raise ValueError("each memo must be UTF-8") from None


def read_compute_limit(transaction: VersionedTransaction) -> int:
    """Return the most compute units that the runtime can grant to a transaction."""
    limit = DEFAULT_UNITS_PER_INSTRUCTION * len(transaction.message.instructions)
    for data in _list_instruction_data(transaction, compute_budget.ID):
        # The runtime refuses a second or a truncated limit before it runs anything.
        if data.startswith(_SET_COMPUTE_UNIT_LIMIT):
            limit = int.from_bytes(data[1:5], "little")
    return min(limit, MAX_COMPUTE_UNITS)


def list_writable(transaction: VersionedTransaction) -> list[Pubkey]:
    """Return the addresses that a transaction asks to write. The first is that of its fee payer."""
    addresses = transaction.message.account_keys
    header = transaction.message.header
    signers = addresses[: header.num_required_signatures - header.num_readonly_signed_accounts]
    others = addresses[header.num_required_signatures : len(addresses) - header.num_readonly_unsigned_accounts]
    return signers + others


def _list_instruction_data(transaction: VersionedTransaction, *programs: Pubkey) -> list[bytes]:
    addresses = transaction.message.account_keys
    instructions = transaction.message.instructions
    return [instruction.data for instruction in instructions if addresses[instruction.program_id_index] in programs]
