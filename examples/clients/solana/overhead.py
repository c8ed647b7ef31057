"""Price the work that Solana's compute units leave out, so that a block's gas bounds its time."""

from collections.abc import Callable

from solders import system_program
from solders.instruction import CompiledInstruction
from solders.pubkey import Pubkey
from solders.transaction import VersionedTransaction

from examples.clients.solana.transactions import list_writable

FREE_OVERHEAD = 10_000
"""The overhead that needs no compute limit, because the minimum gas of a transaction covers it."""
BYTES_PER_GAS = 32
GAS_PER_SIGNATURE = 5_000
PRECOMPILES = frozenset(
    Pubkey.from_string(address)
    for address in (
        "Ed25519SigVerify111111111111111111111111111",
        "KeccakSecp256k11111111111111111111111111111",
        "Secp256r1SigVerify1111111111111111111111111",
    )
)
"""The programs that check signatures. The first byte of an instruction says how many."""
_GROWTH_BYTES = 10_240
"""The room that the runtime reserves behind each account of an instruction, so that the program can enlarge it."""
_TAG_BYTES = 4
_U64_BYTES = 8
_ADDRESS_BYTES = 32


def compute_overhead(transaction: VersionedTransaction, get_size: Callable[[Pubkey], int]) -> int:
    """Return the gas for a transaction's account data and precompiles. `get_size` gives an account's bytes of data."""
    addresses = transaction.message.account_keys
    sizes = {address: get_size(address) for address in addresses}
    copied_bytes = 0
    signatures = 0
    for instruction in transaction.message.instructions:
        program = addresses[instruction.program_id_index]
        if program in PRECOMPILES:
            signatures += int.from_bytes(instruction.data[:1])
        elif program == system_program.ID and (allocation := _read_allocation(instruction)):
            index, size = allocation
            sizes[addresses[index]] += size
        copied_bytes += sum(sizes[addresses[index]] + _GROWTH_BYTES for index in set(instruction.accounts))
    loaded_bytes = sum(sizes.values())
    hashed_bytes = sum(sizes[address] for address in list_writable(transaction))
    return (loaded_bytes + copied_bytes + hashed_bytes) // BYTES_PER_GAS + signatures * GAS_PER_SIGNATURE


def _read_allocation(instruction: CompiledInstruction) -> tuple[int, int] | None:
    """Return the index in the message and the size of the account that a system instruction allocates.

    Return None if the instruction is of another kind, or lacks that account.
    """
    data = instruction.data
    # A seed follows the tag, an address and its own length.
    seed_length_offset = _TAG_BYTES + _ADDRESS_BYTES
    seed_end = seed_length_offset + _U64_BYTES + _read_u64(data, seed_length_offset)
    # The instructions that create an account have its lamports before its size.
    match int.from_bytes(data[:_TAG_BYTES], "little"):
        case 0:  # CreateAccount
            account_position = 1
            size_offset = _TAG_BYTES + _U64_BYTES
        case 3:  # CreateAccountWithSeed
            account_position = 1
            size_offset = seed_end + _U64_BYTES
        case 8:  # Allocate
            account_position = 0
            size_offset = _TAG_BYTES
        case 9:  # AllocateWithSeed
            account_position = 0
            size_offset = seed_end
        case 13:  # CreateAccountAllowPrefund
            account_position = 0
            size_offset = _TAG_BYTES + _U64_BYTES
        case _:
            return None
    if account_position >= len(instruction.accounts):
        return None
    return instruction.accounts[account_position], _read_u64(data, size_offset)


def _read_u64(data: bytes, offset: int) -> int:
    return int.from_bytes(data[offset : offset + _U64_BYTES], "little")
