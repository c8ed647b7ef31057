"""Hash the structured data that Ethereum wallets sign (EIP-712)."""

from typing import Any

from sequencer.protocol.ethereum.hashing import keccak


def hash_typed_data(data: dict[str, Any]) -> bytes:
    """Return the digest that a wallet signs for the argument of `eth_signTypedData_v4`."""
    from eth_account.messages import encode_typed_data  # This import would slow the start of every node.

    message = encode_typed_data(full_message=data)
    return keccak(b"\x19" + message.version + message.header + message.body)
