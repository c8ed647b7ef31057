"""The advance with which a leg that receives ether from the vault pays for its gas (A57)."""

from eth_hash.auto import keccak

from sequencer_spec.ethereum import Transaction

VAULT_ADDRESS = (0xB0D8).to_bytes(20)
RELEASE_SELECTOR = keccak(b"release(uint256,uint256,address,bytes32)")[:4]


def get_requested_advance(leg: Transaction) -> int:
    """Return the wei that a leg asks for, or zero."""
    is_release = leg.to == VAULT_ADDRESS and leg.data[:4] == RELEASE_SELECTOR
    return int.from_bytes(leg.data[4:36]) if is_release else 0
