"""Price the work that Solana's compute units leave out, so that a block's gas bounds its time."""

from __future__ import annotations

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
    """Return the index in the message and the size of the account that a system instruction allocates, if any."""
    data = instruction.data
    seed_end = 44 + int.from_bytes(data[36:44], "little")  # A seed follows the tag, an address and its own length.
    match int.from_bytes(data[:4], "little"):
        case 0:  # CreateAccount
            position, offset = 1, 12
        case 3:  # CreateAccountWithSeed
            position, offset = 1, seed_end + 8
        case 8:  # Allocate
            position, offset = 0, 4
        case 9:  # AllocateWithSeed
            position, offset = 0, seed_end
        case 13:  # CreateAccountAllowPrefund
            position, offset = 0, 12
        case _:
            return None
    if position >= len(instruction.accounts):
        return None
    return instruction.accounts[position], int.from_bytes(data[offset : offset + 8], "little")
