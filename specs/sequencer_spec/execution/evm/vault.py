"""The advance with which a leg that receives ether from the vault pays for its gas (A57)."""

from eth_hash.auto import keccak

from sequencer_spec.ethereum import Transaction
from sequencer_spec.execution.layout import ETHEREUM_ADDRESS_BYTES, SELECTOR_BYTES, WORD_BYTES

VAULT_ADDRESS = (0xB0D8).to_bytes(ETHEREUM_ADDRESS_BYTES)
RELEASE_SELECTOR = keccak(b"release(uint256,uint256,address,bytes32)")[:SELECTOR_BYTES]


def get_requested_advance(leg: Transaction) -> int:
    """Return the advance in wei that a leg asks the vault for, or 0 if it does not call `release` (A57)."""
    if leg.to != VAULT_ADDRESS or not leg.data.startswith(RELEASE_SELECTOR):
        return 0

    arguments = leg.data.removeprefix(RELEASE_SELECTOR)
    return int.from_bytes(arguments[:WORD_BYTES])
