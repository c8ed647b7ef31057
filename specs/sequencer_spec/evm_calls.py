"""Aliases and system transactions of calls between EVM rollups (evm.md, A45 and A46)."""

import rlp
from eth_hash.auto import keccak

CALLS_ADDRESS = (0xB0D3).to_bytes(20)
SWITCH_ADDRESS = (0xB0D4).to_bytes(20)
PROXY_INITCODE_HASH = bytes.fromhex("aa2bc77fdcec8c25421d6b8819355288d2174880dfbfb42b6cc9fd3e75ed1a9b")
FIRST_WRITE_GAS = 21_000
COLD_GAS = 2_600


def compute_alias(chain_id: int, address: bytes) -> bytes:
    """Return the address that stands for an account on all other chains (A45)."""
    salt = keccak(chain_id.to_bytes(32) + bytes(12) + address)
    return keccak(b"\xff" + CALLS_ADDRESS + salt + PROXY_INITCODE_HASH)[12:]


def encode_system_transaction(chain_id: int, source_chain_id: int, source_hash: bytes) -> bytes:
    """Return the entry that a transaction of another chain gets in a block of the chain `chain_id` (A46)."""
    data = source_chain_id.to_bytes(32) + source_hash
    return b"\2" + bytes(rlp.encode([chain_id, 0, 0, 0, 23_560, CALLS_ADDRESS, 0, data, [], 0, 1, 1]))
