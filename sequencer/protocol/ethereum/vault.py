"""The contract `EtherVault`, which carries L1 ether to and from attested Ethereum rollups (A57).

The *escrow chain* is the embedded EVM rollup whose vault holds the deposits. A rollup's *backing* is its share of them.
An *advance* is the part of a transfer that its sender receives early, to pay for the gas of the receiving leg.
"""

from sequencer.protocol.ethereum.hashing import keccak

VAULT_ADDRESS = (0xB0D8).to_bytes(20)
LOCK_SIGNATURE = "lock(uint256,uint256,address,bytes32)"
RELEASE_SIGNATURE = "release(uint256,uint256,address,bytes32)"
ESCROW_CHAIN_SLOT = 0

_BACKING_SLOT = 1
_TRANSFERS_SLOT = 2
_RELEASE_SELECTOR = keccak(RELEASE_SIGNATURE.encode())[:4]


def read_advance(to: bytes, data: bytes) -> int:
    """Return the advance in wei that a transaction asks for, which is zero unless it calls the vault's `release`."""
    if to != VAULT_ADDRESS or not data.startswith(_RELEASE_SELECTOR):
        return 0
    return int.from_bytes(data[4:36])


def can_advance(wei: int, *, vault_balance: int, vault_has_code: bool) -> bool:
    """Return whether a vault grants an advance. Without its code, nothing would deduct that from a transfer."""
    return vault_has_code and 0 < wei <= vault_balance


def compute_backing_slot(chain_id: int) -> int:
    """Return the storage slot on the escrow chain that holds a rollup's backing in wei."""
    return _compute_mapping_slot(_BACKING_SLOT, chain_id.to_bytes(32))


def compute_transfer_slot(sender: bytes, transfer_id: bytes) -> int:
    """Return the storage slot on the escrow chain that is set once a transfer has happened."""
    return _compute_mapping_slot(_compute_mapping_slot(_TRANSFERS_SLOT, sender), transfer_id)


def _compute_mapping_slot(mapping: int, key: bytes) -> int:
    return int.from_bytes(keccak(key.rjust(32, b"\0") + mapping.to_bytes(32)))
