"""The units, sizes and layouts of state entries that several rules share."""

from sequencer_spec.types.primitives import MAX_VALUE_BYTES, Address

MS_PER_SECOND = 1_000
MIN_PRICE = 10**9
"""The lowest price of any resource, because a price is a multiple of the lowest fee in billionths (A54)."""

DIGEST_BYTES = 32
ADDRESS_BYTES = 32
ETHEREUM_ADDRESS_BYTES = 20
ETHEREUM_ADDRESS_LIMIT = 2**160
ADDRESS_PADDING = bytes(ADDRESS_BYTES - ETHEREUM_ADDRESS_BYTES)
"""What precedes an Ethereum address in the sender or the recipient of a transfer (B5, W9e)."""
WORD_BYTES = 32
SELECTOR_BYTES = 4

# The value of an EVM account (A33).
ACCOUNT_BYTES = 72
ACCOUNT_NONCE = slice(0, 8)
ACCOUNT_BALANCE = slice(8, 40)
ACCOUNT_CODE_HASH = slice(40, None)


def make_balance_key(asset: str, owner: Address) -> str:
    """Return the state key of an account's balance of an asset (vms.md, "Built-in VMs")."""
    return f"balance/{asset}/{owner.hex()}"


def make_pool_key(asset: str, other_asset: str) -> str:
    """Return the state key of the reserve of `asset` in the pool of two assets (vms.md, "Built-in VMs")."""
    lower, higher = sorted((asset, other_asset))
    return f"pool/{lower}-{higher}/{asset}"


def get_asset(key: str) -> str:
    """Return the asset that the key of a balance or of a pool's reserve names (vms.md, "Built-in VMs")."""
    kind, *names = key.split("/")
    return names[0] if kind == "balance" else names[-1]


def get_ethereum_address(recipient: Address) -> bytes:
    """Return the Ethereum address in the last 20 bytes of the recipient of a deposit or a withdrawal (B5, W7)."""
    return recipient[len(ADDRESS_PADDING) :]


def split_into_chunks(data: bytes, size: int = MAX_VALUE_BYTES) -> list[bytes]:
    """Cut bytes into chunks, by default of the greatest size that a state value can have (A33, A38c, A44, W6)."""
    return [data[start : start + size] for start in range(0, len(data), size)]


def pack_u64(*numbers: int) -> bytes:
    """Join numbers of 8 big-endian bytes each, which the prose writes as `u64 ‖ u64`."""
    return b"".join([number.to_bytes(8) for number in numbers])


def divide_rounding_up(dividend: int, divisor: int) -> int:
    """Return what the prose writes as ⌈dividend / divisor⌉."""
    return (dividend + divisor - 1) // divisor
