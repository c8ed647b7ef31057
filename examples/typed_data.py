"""EIP-712 messages for the example contracts. `TypedData.sol` is their side."""

from collections.abc import Mapping

from eth_account.messages import encode_typed_data

from sequencer.sdk.evm import keccak


def hash_typed_data(
    name: str, chain: int, contract: bytes, struct: str, fields: Mapping[str, str], values: Mapping[str, object]
) -> bytes:
    """Return the digest that `eth_signTypedData_v4` would sign. `fields` maps each field of `struct` to its type."""
    domain = {"name": name, "chainId": chain, "verifyingContract": contract}
    types = {struct: [{"name": field, "type": kind} for field, kind in fields.items()]}
    message = encode_typed_data(domain, types, dict(values))
    return keccak(b"\x19" + message.version + message.header + message.body)
