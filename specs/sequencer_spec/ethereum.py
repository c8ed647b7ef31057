"""Ethereum transactions and the binding that joins them into a bundle (evm.md, A29 and A30)."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Annotated, Any, NamedTuple

import eth_abi.abi
import rlp
from eth_hash.auto import keccak
from eth_keys.datatypes import PrivateKey, Signature
from eth_keys.exceptions import BadSignature
from rlp.exceptions import RLPException
from rlp.sedes import BigEndianInt, Binary, CountableList, List

from sequencer_spec.encoding import U64, U64_MAX, DecodeError, Range, require
from sequencer_spec.types.primitives import Digest

MIN_BASE_FEE = 10**9
MARKER_ADDRESS = (0xB0D1).to_bytes(20)
PAYER_MARKER_ADDRESS = (0xE2C0).to_bytes(20)
DELEGATION_PREFIX = b"\xef\x01\x00"
CURVE_ORDER = 0xFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFFEBAAEDCE6AF48A03BBFD25E8CD0364141

_UNSIGNED_FIELDS = {
    0: ("nonce", "max_fee", "gas", "to", "value", "data"),
    1: ("chain_id", "nonce", "max_fee", "gas", "to", "value", "data", "access_list"),
    2: ("chain_id", "nonce", "priority_fee", "max_fee", "gas", "to", "value", "data", "access_list"),
    4: ("chain_id", "nonce", "priority_fee", "max_fee", "gas", "to", "value", "data", "access_list", "authorizations"),
}
"""The RLP elements that precede v, r and s, by transaction type."""
_SEDES = {
    "to": Binary.fixed_length(20, allow_empty=True),
    "data": Binary(),
    "access_list": CountableList(List([Binary.fixed_length(20), CountableList(Binary.fixed_length(32))])),
    "authorizations": CountableList(List([BigEndianInt(), Binary.fixed_length(20), *[BigEndianInt()] * 4])),
}
"""The fields that are not integers."""


class Authorization(NamedTuple):
    """An account's permission to make its code a delegation to `address` (EIP-7702). Chain id 0 is any chain."""

    chain_id: int
    address: bytes
    nonce: int
    y_parity: int = 0
    r: int = 0
    s: int = 0

    @property
    def signing_hash(self) -> Digest:
        return keccak(b"\5" + rlp.encode([self.chain_id, self.address, self.nonce]))

    @property
    def is_in_range(self) -> bool:
        return max(self.chain_id, self.r, self.s) < 2**256 and self.nonce <= U64_MAX and self.y_parity < 2**8

    @property
    def authority(self) -> bytes | None:
        """The signer, or None if the signature is invalid."""
        return _recover(self.signing_hash, self.y_parity, self.r, self.s)

    def sign(self, private_key: bytes) -> "Authorization":
        y_parity, r, s = PrivateKey(private_key).sign_msg_hash(self.signing_hash).vrs
        return self._replace(y_parity=y_parity, r=r, s=s)


@dataclass(frozen=True)
class Transaction:
    """A transaction of type 0, 1, 2 or 4. For types 0 and 1, both fees are the gas price."""

    type: int = 2
    chain_id: int | None = None
    nonce: int = 0
    priority_fee: int = 0
    max_fee: int = MIN_BASE_FEE
    gas: int = 21_000
    to: bytes = b""
    value: int = 0
    data: bytes = b""
    access_list: tuple[tuple[bytes, tuple[bytes, ...]], ...] = ()
    authorizations: tuple[Authorization, ...] = ()
    v: int = 0
    r: int = 0
    s: int = 0
    sender: bytes = b""

    @property
    def raw(self) -> bytes:
        """The argument of `eth_sendRawTransaction`."""
        return self._encode(self.v, self.r, self.s)

    @property
    def hash(self) -> Digest:
        return keccak(self.raw)

    @property
    def signing_hash(self) -> Digest:
        is_eip155 = self.type == 0 and self.chain_id is not None
        return keccak(self._encode(self.chain_id, 0, 0) if is_eip155 else self._encode())

    @property
    def v_offset(self) -> int:
        """The difference between v and the signature's y parity."""
        if self.type != 0:
            return 0
        return 27 if self.chain_id is None else 35 + 2 * self.chain_id

    @property
    def intrinsic_gas(self) -> int:
        calldata = sum(16 if byte else 4 for byte in self.data)
        access_list = sum(2_400 + 1_900 * len(keys) for _, keys in self.access_list)
        creation = 0 if self.to else 32_000 + 2 * ((len(self.data) + 31) // 32)
        return 21_000 + calldata + access_list + creation + 25_000 * len(self.authorizations)

    @property
    def floor_gas(self) -> int:
        """The least gas that a transaction with this calldata pays for (EIP-7623)."""
        return 21_000 + sum(40 if byte else 10 for byte in self.data)

    @property
    def min_gas(self) -> int:
        return max(self.intrinsic_gas, self.floor_gas)

    @property
    def markers(self) -> list[tuple[bytes, ...]]:
        """The storage keys of each marker (A30)."""
        return [keys for address, keys in self.access_list if address == MARKER_ADDRESS]

    @property
    def payer_markers(self) -> list[tuple[bytes, ...]]:
        """The storage keys of each payer marker (H5)."""
        return [keys for address, keys in self.access_list if address == PAYER_MARKER_ADDRESS]

    def _encode(self, *suffix: int | None) -> bytes:
        body: bytes = rlp.encode([*(getattr(self, name) for name in _UNSIGNED_FIELDS[self.type]), *suffix])
        return bytes([self.type]) + body if self.type else body


def is_delegation(code: bytes) -> bool:
    """Return whether an account's code only names the contract that it delegates to (EIP-7702)."""
    return len(code) == 23 and code.startswith(DELEGATION_PREFIX)


def get_address(private_key: bytes) -> bytes:
    """Return the address of a secp256k1 key."""
    return PrivateKey(private_key).public_key.to_canonical_address()


def sign_transaction(transaction: Transaction, private_key: bytes) -> Transaction:
    """Return the transaction with the deterministic signature of RFC 6979."""
    parity, r, s = PrivateKey(private_key).sign_msg_hash(transaction.signing_hash).vrs
    return replace(transaction, v=parity + transaction.v_offset, r=r, s=s, sender=get_address(private_key))


def decode_transaction(
    raw: bytes, is_osaka: bool = True, may_impersonate: bool = False, limits_initcode: bool = True
) -> Transaction:
    """Return the transaction with its sender, or raise `DecodeError` if it fails step 1 of A29.

    Geth rollups omit the checks that are specific to Osaka (A36). A development network may impersonate, and
    limits the initcode only at admission (A43).
    """
    kind, body = (raw[0], raw[1:]) if raw[:1] in (b"\1", b"\2", b"\4") else (0, raw)
    names = (*_UNSIGNED_FIELDS[kind], "v", "r", "s")
    try:
        values = rlp.decode(body, List([_SEDES.get(name, BigEndianInt()) for name in names]))
    except (RLPException, RecursionError, TypeError) as error:
        raise DecodeError("not the RLP of a transaction") from error
    fields: dict[str, Any] = dict(zip(names, values, strict=True))
    fields.setdefault("priority_fee", fields["max_fee"])
    fields["authorizations"] = tuple(Authorization(*each) for each in fields.get("authorizations", ()))
    if kind == 0 and fields["v"] >= 35:
        fields["chain_id"] = (fields["v"] - 35) // 2
    transaction = Transaction(kind, **fields)
    for condition, requirement in (
        (transaction.raw == raw, "the RLP must be canonical"),
        (all(value < 2**256 for value in values if isinstance(value, int)), "integers must fit in 256 bits"),
        (transaction.to or not limits_initcode or len(transaction.data) <= 49_152, "the initcode is too long"),
        (transaction.priority_fee <= transaction.max_fee, "the priority fee exceeds the maximum fee"),
        (transaction.nonce < U64_MAX, "the nonce is too large"),
        (transaction.intrinsic_gas <= transaction.gas <= U64_MAX, "the gas limit is out of range"),
        (all(each.is_in_range for each in transaction.authorizations), "an authorization is out of range"),
        (kind != 4 or (is_osaka and transaction.to and transaction.authorizations), "type 4 is not valid here"),
        (not is_osaka or transaction.floor_gas <= transaction.gas, "the gas limit is below the floor"),
        (not is_osaka or transaction.max_fee < 2**96, "the maximum fee is too large"),
    ):
        require(condition, requirement, DecodeError)
    if may_impersonate and transaction.v == transaction.v_offset and transaction.s == 0 and transaction.r < 2**160:
        return replace(transaction, sender=transaction.r.to_bytes(20))
    sender = _recover(transaction.signing_hash, transaction.v - transaction.v_offset, transaction.r, transaction.s)
    if sender is None:
        raise DecodeError("the signature is invalid")
    return replace(transaction, sender=sender)


def _recover(digest: Digest, parity: int, r: int, s: int) -> bytes | None:
    """Return the address of the signer, or None if the signature is invalid or has a high s (EIP-2)."""
    if parity not in (0, 1) or not 0 < r < CURVE_ORDER or not 0 < s <= CURVE_ORDER // 2:
        return None
    try:
        return Signature(vrs=(parity, r, s)).recover_public_key_from_msg_hash(digest).to_canonical_address()
    except BadSignature:
        return None


class EvmCondition(NamedTuple):
    """A precondition on an embedded EVM rollup (A31)."""

    chain_id: U64
    kind: Annotated[int, Range(1, 8)]
    value: Annotated[bytes, Range(32, 32)]
    address: Annotated[bytes, Range(20, 20)] = bytes(20)
    slot: Annotated[bytes, Range(32, 32)] = bytes(32)


@dataclass(frozen=True)
class EvmTerms:
    """The body of an item of kind 7. `valid_until` is 0 for a plain transaction."""

    valid_until: U64 = 0
    conditions: Annotated[tuple[EvmCondition, ...], Range(0, 256)] = ()


def compute_binding(
    network_id: Digest, terms: EvmTerms, legs: Sequence[Transaction], extra: Digest = bytes(32)
) -> Digest:
    """Return the storage key of every leg's marker (A30). The legs need a sender but no signature."""
    words = [
        field.to_bytes(32) if isinstance(field, int) else field.rjust(32, b"\0")
        for condition in terms.conditions
        for field in condition
    ]
    extra = keccak(b"".join(words)) if words else extra
    tuples = [(leg.chain_id, leg.sender, leg.nonce, leg.gas, leg.to, leg.value, keccak(leg.data)) for leg in legs]
    types = ["bytes32", "uint64", "bytes32", "(uint256,address,uint64,uint64,bytes,uint256,bytes32)[]"]
    return keccak(eth_abi.abi.encode(types, [network_id, terms.valid_until, extra, tuples]))


def is_bound(network_id: Digest, terms: EvmTerms, legs: Sequence[Transaction]) -> bool:
    """Return whether the transactions satisfy A30."""
    if terms.valid_until == 0:
        return len(legs) == 1 and not legs[0].markers
    binding = compute_binding(network_id, terms, legs)
    return all(leg.markers == [(binding,)] for leg in legs)


def compute_evm_item_id(terms: EvmTerms, legs: Sequence[Transaction]) -> Digest:
    """Return the hash of a plain transaction, or the hash of a bundle's transaction hashes (A29, A43)."""
    if legs[0].chain_id is None and terms.conditions and not terms.valid_until:
        return keccak(legs[0].hash + terms.conditions[0].chain_id.to_bytes(8))
    return keccak(b"".join(leg.hash for leg in legs)) if terms.valid_until else legs[0].hash
