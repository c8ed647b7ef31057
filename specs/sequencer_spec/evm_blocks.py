"""The headers, receipts and base fees of the blocks of EVM rollups (evm.md, A33 and A42)."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from functools import lru_cache
from hashlib import sha256
from typing import NamedTuple

import rlp
from eth_hash.auto import keccak
from trie.hexary import HexaryTrie

from sequencer_spec.ethereum import MIN_BASE_FEE
from sequencer_spec.evm_mailbox import Log
from sequencer_spec.types.control import MAX_BASE_FEE
from sequencer_spec.types.parameters import Parameters
from sequencer_spec.types.primitives import Digest

COINBASE = bytes(20)


def compute_trie_root(values: Iterable[bytes]) -> Digest:
    """Return the root of Ethereum's Patricia trie over a list."""
    trie = HexaryTrie({})
    for index, value in enumerate(values):
        trie[rlp.encode(index)] = value
    return bytes(trie.root_hash)


class Header(NamedTuple):
    """An Osaka header, with the constant fields of A33 as defaults."""

    parent_hash: Digest = bytes(32)
    uncles_hash: Digest = keccak(rlp.encode([]))
    coinbase: bytes = COINBASE
    state_root: Digest = bytes(32)
    transactions_root: Digest = compute_trie_root([])
    receipts_root: Digest = compute_trie_root([])
    logs_bloom: bytes = bytes(256)
    difficulty: int = 0
    number: int = 0
    gas_limit: int = 0
    gas_used: int = 0
    timestamp: int = 0
    extra_data: bytes = b""
    prev_randao: bytes = bytes(32)
    nonce: bytes = bytes(8)
    base_fee: int = MIN_BASE_FEE
    withdrawals_root: Digest = compute_trie_root([])
    blob_gas_used: int = 0
    excess_blob_gas: int = 0
    parent_beacon_root: Digest = bytes(32)
    requests_hash: Digest = sha256(b"").digest()

    @property
    def hash(self) -> Digest:
        return keccak(rlp.encode(self))

    @property
    def excess(self) -> int:
        """The gas that the rollup has used above its target (A42)."""
        return int.from_bytes(self.extra_data) if self.number > 0 else 0


@lru_cache(maxsize=64)
def decode_header(data: bytes) -> Header:
    """Reverse the RLP encoding of a header."""
    fields = zip(rlp.decode(data), Header(), strict=True)
    return Header._make(int.from_bytes(value) if type(default) is int else bytes(value) for value, default in fields)


class Receipt(NamedTuple):
    """A transaction in a block, with the gas that its sender paid for."""

    raw: bytes
    is_success: bool
    gas_used: int
    logs: tuple[Log, ...] = ()


def compute_bloom(logs: Iterable[Log]) -> bytes:
    """Return Ethereum's Bloom filter of the logs."""
    digests = [keccak(value) for log in logs for value in (log.address, *log.topics)]
    bits = {int.from_bytes(digest[start : start + 2]) % 2_048 for digest in digests for start in (0, 2, 4)}
    return sum(1 << bit for bit in bits).to_bytes(256)


@dataclass(frozen=True)
class SealedBlock:
    """A header and the receipts of its transactions."""

    header: Header
    receipts: tuple[Receipt, ...]


def encode_receipts(receipts: Sequence[Receipt]) -> list[bytes]:
    """Return the values of a block's receipt trie."""
    encoded, gas_used = [], 0
    for raw, is_success, gas, logs in receipts:
        gas_used += gas
        type_prefix = raw[:1] if raw[0] < 0x80 else b""
        encoded.append(type_prefix + rlp.encode([int(is_success), gas_used, compute_bloom(logs), logs]))
    return encoded


def make_header(
    parent: Header, receipts: Sequence[Receipt], timestamp: int, state_root: Digest, parameters: Parameters
) -> Header:
    """Return the header of the block after `parent` (A33)."""
    return Header(
        parent_hash=parent.hash,
        state_root=state_root,
        transactions_root=compute_trie_root(each.raw for each in receipts),
        receipts_root=compute_trie_root(encode_receipts(receipts)),
        logs_bloom=compute_bloom(log for each in receipts for log in each.logs),
        number=parent.number + 1,
        gas_limit=parent.gas_limit,
        gas_used=sum(each.gas_used for each in receipts),
        timestamp=timestamp,
        prev_randao=keccak(parent.hash),
        base_fee=compute_base_fee(parent, parameters),
    )


def compute_base_fee(parent: Header, parameters: Parameters) -> int:
    """Return the base fee of the block after `parent` (A42)."""
    target = (parameters.evm_gas_per_second + 1) // 2
    tolerance = parameters.evm_gas_burst + target
    adjustment = max(16 * target, 3 * parameters.evm_gas_burst)
    priced = min(max(0, parent.excess - tolerance), parameters.max_price_exponent * adjustment)
    return fake_exponential(MIN_BASE_FEE, priced, adjustment)


def compute_eip1559_base_fee(parent: Header) -> int:
    """Return the base fee of the block after `parent` on a rollup whose base fee has been set (A43)."""
    target = parent.gas_limit // 2
    if parent.gas_used <= target:
        return parent.base_fee - parent.base_fee * (target - parent.gas_used) // (8 * target)
    return min(parent.base_fee + max(1, parent.base_fee * (parent.gas_used - target) // (8 * target)), MAX_BASE_FEE)


def fake_exponential(factor: int, numerator: int, denominator: int) -> int:
    """Approximate factor × e^(numerator / denominator) as EIP-4844 defines it."""
    terms = [factor * denominator]
    while terms[-1] > 0:
        terms.append(terms[-1] * numerator // (denominator * len(terms)))
    return sum(terms) // denominator
