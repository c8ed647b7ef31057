"""Aliases and system transactions of calls between EVM rollups (evm.md, A45 and A46)."""

from eth_hash.auto import keccak

from sequencer_spec.ethereum import ADDRESS_BYTES, Transaction, encode_words

CALLS_ADDRESS = (0xB0D3).to_bytes(20)
SWITCH_ADDRESS = (0xB0D4).to_bytes(20)
PROXY_INITCODE_HASH = bytes.fromhex("aa2bc77fdcec8c25421d6b8819355288d2174880dfbfb42b6cc9fd3e75ed1a9b")
FIRST_WRITE_GAS = 21_000
COLD_GAS = 2_600
SYSTEM_TRANSACTION_GAS = 23_560
CREATE2_PREFIX = b"\xff"


def compute_alias(chain_id: int, address: bytes) -> bytes:
    """Return the address that stands for an account on all other chains (A45)."""
    salt = keccak(encode_words([chain_id, address]))
    return keccak(CREATE2_PREFIX + CALLS_ADDRESS + salt + PROXY_INITCODE_HASH)[-ADDRESS_BYTES:]


def encode_system_transaction(chain_id: int, source_chain_id: int, source_hash: bytes) -> bytes:
    """Return the entry that a transaction of another chain gets in a block of the chain `chain_id` (A46)."""
    data = source_chain_id.to_bytes(32) + source_hash
    transaction = Transaction(
        type=2,
        chain_id=chain_id,
        max_fee=0,
        gas=SYSTEM_TRANSACTION_GAS,
        to=CALLS_ADDRESS,
        data=data,
        r=1,
        s=1,
    )
    return transaction.raw
