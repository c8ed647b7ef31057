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
BLOOM_BITS = 2_048
MAX_TYPE_BYTE = 0x7F
"""A transaction that starts with a higher byte is a legacy one (EIP-2718)."""
ADJUSTMENT_SECONDS = 16
ADJUSTMENT_BURSTS = 3
BASE_FEE_CHANGE_DENOMINATOR = 8


def compute_trie_root(values: Iterable[bytes]) -> Digest:
    """Return the root of Ethereum's Patricia trie over the transactions or receipts of an EVM block (A33)."""
    trie = HexaryTrie({})
    for index, value in enumerate(values):
        trie[rlp.encode(index)] = value
    return bytes(trie.root_hash)


class Header(NamedTuple):
    """The header of an EVM block in the format of Osaka, with its constant fields as defaults (A33)."""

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
        """The hash of the EVM block, which is its rollup's receipt root at the height that seals it (A33)."""
        return keccak(rlp.encode(self))

    @property
    def excess(self) -> int:
        """The gas that the rollup has used above its target (A42)."""
        return int.from_bytes(self.extra_data) if self.number > 0 else 0


@lru_cache(maxsize=64)
def decode_header(data: bytes) -> Header:
    """Return the header of an EVM block from its RLP encoding (A33)."""
    fields = []
    for value, default in zip(rlp.decode(data), Header(), strict=True):
        fields.append(int.from_bytes(value) if isinstance(default, int) else bytes(value))
    return Header._make(fields)


class Receipt(NamedTuple):
    """A transaction in a block, with the gas that its sender paid for (A33)."""

    raw: bytes
    is_success: bool
    gas_used: int
    logs: tuple[Log, ...] = ()


def compute_bloom(logs: Iterable[Log]) -> bytes:
    """Return Ethereum's Bloom filter of the logs of a receipt or an EVM block (A33)."""
    bloom = 0
    for log in logs:
        for value in (log.address, *log.topics):
            digest = keccak(value)
            for start in (0, 2, 4):
                bit = int.from_bytes(digest[start : start + 2]) % BLOOM_BITS
                bloom |= 1 << bit
    return bloom.to_bytes(BLOOM_BITS // 8)


@dataclass(frozen=True)
class SealedBlock:
    """A header and the receipts of its transactions (A33)."""

    header: Header
    receipts: tuple[Receipt, ...]


def encode_receipts(receipts: Sequence[Receipt]) -> list[bytes]:
    """Return the values of an EVM block's receipt trie (A33)."""
    encoded = []
    cumulative_gas = 0
    for raw, is_success, gas, logs in receipts:
        cumulative_gas += gas
        type_prefix = raw[:1] if raw[0] <= MAX_TYPE_BYTE else b""
        encoded.append(type_prefix + rlp.encode([int(is_success), cumulative_gas, compute_bloom(logs), logs]))
    return encoded


def make_header(
    parent: Header, receipts: Sequence[Receipt], timestamp: int, state_root: Digest, parameters: Parameters
) -> Header:
    """Return the header of the EVM block after `parent` (A33)."""
    logs: list[Log] = []
    for receipt in receipts:
        logs.extend(receipt.logs)

    return Header(
        parent_hash=parent.hash,
        state_root=state_root,
        transactions_root=compute_trie_root(receipt.raw for receipt in receipts),
        receipts_root=compute_trie_root(encode_receipts(receipts)),
        logs_bloom=compute_bloom(logs),
        number=parent.number + 1,
        gas_limit=parent.gas_limit,
        gas_used=sum(receipt.gas_used for receipt in receipts),
        timestamp=timestamp,
        prev_randao=keccak(parent.hash),
        base_fee=compute_base_fee(parent, parameters),
    )


def compute_base_fee(parent: Header, parameters: Parameters) -> int:
    """Return the base fee of the block after `parent` (A42)."""
    target = (parameters.evm_gas_per_second + 1) // 2
    tolerance = parameters.evm_gas_burst + target
    adjustment = max(ADJUSTMENT_SECONDS * target, ADJUSTMENT_BURSTS * parameters.evm_gas_burst)

    above_tolerance = max(0, parent.excess - tolerance)
    priced_excess = min(above_tolerance, parameters.max_price_exponent * adjustment)
    return fake_exponential(MIN_BASE_FEE, priced_excess, adjustment)


def compute_eip1559_base_fee(parent: Header) -> int:
    """Return the base fee of the block after `parent` on a rollup whose base fee has been set (A43)."""
    target = parent.gas_limit // 2
    change = parent.base_fee * abs(parent.gas_used - target) // (BASE_FEE_CHANGE_DENOMINATOR * target)
    if parent.gas_used <= target:
        return parent.base_fee - change
    return min(parent.base_fee + max(1, change), MAX_BASE_FEE)


def fake_exponential(factor: int, numerator: int, denominator: int) -> int:
    """Approximate factor × e^(numerator / denominator) as EIP-4844 does, to turn an excess into a price (A54)."""
    terms = [factor * denominator]
    while terms[-1] > 0:
        terms.append(terms[-1] * numerator // (denominator * len(terms)))
    return sum(terms) // denominator
