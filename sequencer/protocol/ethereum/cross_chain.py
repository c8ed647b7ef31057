"""The addresses, aliases and system transactions of synchronous calls between EVM rollups (A45, A46).

A *call group* is a set of embedded EVM rollups whose contracts can call each other. An account's *alias* is the address
that stands for it on the other chains. A *system transaction* records, in the block of a called chain, what a
transaction of another chain has done there.
"""

from typing import NamedTuple

from sequencer.protocol.ethereum import rlp
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES, DYNAMIC_FEE

CALLS_ADDRESS = (0xB0D3).to_bytes(ADDRESS_BYTES)
"""The contract `Calls`, which is the only way to another chain."""
SWITCH_ADDRESS = (0xB0D4).to_bytes(ADDRESS_BYTES)
"""The node runs the calls from `Calls` to this address on another chain."""
FIRST_WRITE_GAS = 21_000
"""The price of a transaction's first call to a chain that is not static. It pays for the system transaction."""
PROXY_INITCODE_HASH = bytes.fromhex("aa2bc77fdcec8c25421d6b8819355288d2174880dfbfb42b6cc9fd3e75ed1a9b")
SYSTEM_TRANSACTION_GAS = 23_560
"""The gas limit of a system transaction, which covers any calldata of its size so that tools accept it."""
_SUFFIX = b"\xc0\x80\x01\x01"
"""An empty access list and the signature of a system transaction."""


def compute_alias(chain_id: int, address: bytes) -> bytes:
    """Return the alias of an account of the chain `chain_id`, which is the CREATE2 address of its proxy."""
    salt = keccak(chain_id.to_bytes(32) + address.rjust(32, b"\0"))
    return keccak(b"\xff" + CALLS_ADDRESS + salt + PROXY_INITCODE_HASH)[-ADDRESS_BYTES:]


class SystemTransaction(NamedTuple):
    """The entry for a transaction in the block of a chain that it has changed. Nobody can submit it."""

    chain_id: int
    """The chain whose block holds the system transaction."""
    source_chain_id: int
    source_hash: bytes

    @property
    def raw(self) -> bytes:
        """The encoding, as a transaction of type 2 that every client can decode."""
        data = self.source_chain_id.to_bytes(32) + self.source_hash
        fields = self.chain_id, 0, 0, 0, SYSTEM_TRANSACTION_GAS, CALLS_ADDRESS, 0, data, (), 0, 1, 1
        return bytes((DYNAMIC_FEE,)) + rlp.encode(fields)

    @property
    def hash(self) -> bytes:
        return keccak(self.raw)

    @staticmethod
    def parse(raw: bytes) -> SystemTransaction | None:
        """Return the system transaction with this encoding, or None if a block's transaction is an ordinary one."""
        if not raw.endswith(_SUFFIX) or raw[0] != DYNAMIC_FEE:
            return None
        chain_id = rlp.decode(raw[1:])[0]
        data = raw[-len(_SUFFIX) - 64 : -len(_SUFFIX)]
        assert isinstance(chain_id, bytes)
        candidate = SystemTransaction(int.from_bytes(chain_id), int.from_bytes(data[:32]), data[32:])
        return candidate if candidate.raw == raw else None
