"""Items that consist of signed Ethereum transactions for embedded EVM rollups, and their stateless checks (A29, A30).

Such an item has no payer or sequence number. Ethereum nonces prevent replay, and gas is the fee. A plain transaction is
the case with one leg and no binding.

The *binding* is a hash of the whole bundle, which each transaction carries in its access list. For example, Alice and
Bob each sign one payment of a swap. If Bob submits Alice's payment alone, or beside another transaction, the binding
does not match and the item is rejected with BAD_BINDING.
"""

import enum
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Annotated, ClassVar, NamedTuple, Protocol, TypeAlias

from msgspec import Meta

from sequencer.protocol.chain.genesis import ItemRules
from sequencer.protocol.codec import U64, WireStruct, decode, encode
from sequencer.protocol.ethereum import admission
from sequencer.protocol.ethereum.binding import NO_EXTRA, check_markers, check_nonce_order, compute_binding, get_markers
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.signatures import SignedDigest, recover_addresses
from sequencer.protocol.ethereum.transaction import (
    ADDRESS_BYTES,
    InvalidTransactionError,
    Transaction,
    check_initcode,
    get_impersonated_sender,
    parse_transaction,
    read_signature,
    recover_authorities,
    set_sender,
)
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.parameters import MAX_LEGS, Parameters
from sequencer.protocol.primitives import Digest, Height, Nonce, QueueKey, RollupId

EVM_BUNDLE_KIND = 7
MAX_CONDITIONS = 256
EVM_ACCOUNT_BYTES = ADDRESS_BYTES + 4
PAYER_MARKER_ADDRESS = (0xE2C0).to_bytes(ADDRESS_BYTES)
"""An access list entry for this address makes a transaction valid only inside one encrypted bundle (H5)."""


def make_evm_account(rollup: RollupId, address: bytes) -> bytes:
    """Return the payer under which the mempool queues a sender's transactions. It is shorter than an Ed25519 key."""
    return address + rollup.to_bytes(4)


def split_evm_account(account: bytes) -> tuple[RollupId, bytes]:
    """Return the rollup and the Ethereum address that `make_evm_account` has combined."""
    return int.from_bytes(account[ADDRESS_BYTES:]), account[:ADDRESS_BYTES]


class EvmConditionKind(enum.IntEnum):
    """What a condition compares with its value. Bounds are inclusive."""

    MIN_BLOCK_NUMBER = 1
    MAX_BLOCK_NUMBER = 2
    MIN_TIMESTAMP = 3
    MAX_TIMESTAMP = 4
    STORAGE = 5
    BALANCE = 6
    NONCE = 7
    CODE_HASH = 8


class EvmCondition(WireStruct, frozen=True):
    """A precondition in the style of ERC-7796, on any embedded EVM rollup (A31)."""

    chain_id: U64
    kind: EvmConditionKind
    value: Annotated[bytes, Meta(min_length=32, max_length=32)]
    address: Annotated[bytes, Meta(min_length=ADDRESS_BYTES, max_length=ADDRESS_BYTES)] = bytes(ADDRESS_BYTES)
    slot: Annotated[bytes, Meta(min_length=32, max_length=32)] = bytes(32)


def make_chain_condition(chain_id: int) -> EvmCondition:
    """Return a condition that always holds. It names the rollup of a transaction that has no chain id (A43)."""
    return EvmCondition(chain_id, EvmConditionKind.MIN_BLOCK_NUMBER, bytes(32))


def hash_conditions(conditions: Sequence[EvmCondition]) -> bytes:
    """Return the hash by which a bundle's binding covers its conditions. Each contributes five 32-byte words."""
    words = [
        word.rjust(32, b"\0")
        for condition in conditions
        for word in (
            condition.chain_id.to_bytes(8),
            bytes((condition.kind,)),
            condition.value,
            condition.address,
            condition.slot,
        )
    ]
    return keccak(b"".join(words)) if conditions else NO_EXTRA


class EvmTerms(WireStruct, frozen=True):
    """The expiry and the conditions of an EVM bundle."""

    valid_until: U64 = 0
    """The last block timestamp, in seconds, at which a bundle may execute. It is 0 for a plain transaction."""
    conditions: Annotated[tuple[EvmCondition, ...], Meta(max_length=MAX_CONDITIONS)] = ()


class EvmItem(WireStruct, frozen=True, tag=EVM_BUNDLE_KIND, tag_field="kind"):
    """The wire form of an `EvmBundle`."""

    body: EvmTerms
    transactions: Annotated[tuple[bytes, ...], Meta(min_length=1, max_length=MAX_LEGS)]


def encode_evm_item(
    transactions: Sequence[bytes], valid_until: int = 0, conditions: Sequence[EvmCondition] = ()
) -> bytes:
    """Return the item for signed raw transactions. A plain transaction has no `valid_until`."""
    return encode(EvmItem(EvmTerms(valid_until, tuple(conditions)), tuple(transactions)))


def compute_evm_bundle_id(transaction_hashes: Sequence[bytes]) -> Digest:
    """Return a bundle's id, which is Flashbots' bundle hash. The id of a plain transaction is its own hash."""
    return keccak(b"".join(transaction_hashes))


def peek_evm_bundle_id(item: bytes) -> Digest:
    """Return an item's id without decoding its transactions. Raise `DecodeError` if the framing is malformed.

    The result is wrong for a transaction without a chain id (A43), which cannot be a plaintext.
    """
    wire = decode(item, EvmItem, "item")
    hashes = list(map(keccak, wire.transactions))
    if wire.body.valid_until:
        return compute_evm_bundle_id(hashes)
    return hashes[0]


BudgetId: TypeAlias = RollupId
"""Names a gas budget by the id of its rollup (A34)."""
ENCRYPTED_BUDGET: BudgetId = 0
"""The budget of all encrypted bundles, whose rollups are unknown when they are admitted (H6)."""
RESERVE_DIVISOR = 8
"""This part of a budget's burst is kept from bundles that declare their gas, so that they cannot stop exits (A34)."""


class GasDemand(NamedTuple):
    """What an Ethereum transaction or a bundle asks of a budget, and what it offers. Fees are in wei per gas."""

    budget: BudgetId
    certain: int
    """The gas that it takes in any case."""
    possible: int = 0
    """The further gas that it may take."""
    max_fee: int = 0
    max_priority_fee: int = 0
    max_price: int = 0
    """The `max_price` of a native bundle, which pays fee units for its declared gas. It is 0 for a transaction."""
    is_small_escape: bool = False

    def compute_min_budget(self, burst: int) -> int:
        """Return the lowest budget that admits the demand, given the budget's burst (A34)."""
        if self.is_small_escape:
            return 1 - burst // RESERVE_DIVISOR
        if self.max_price:
            return min(self.certain + burst // RESERVE_DIVISOR, burst)
        return 1


class AdmissionState(Protocol):
    """The executed state against which a mempool checks items."""

    @property
    def height(self) -> Height: ...

    def check_evm_bundle(self, bundle: EvmBundle, reserved: Mapping[bytes, int]) -> Rejection | None: ...

    def check_admission(
        self, bundle: Bundle, height: Height, expected_sequence: int, pending_fees: int
    ) -> Rejection | None: ...


@dataclass(frozen=True)
class EvmBundle:
    """A bundle or plain transaction that has passed the stateless checks."""

    transactions: tuple[Transaction, ...]
    rollups: tuple[RollupId, ...]
    """The rollup of each transaction."""
    terms: EvmTerms
    item_bytes: bytes = b""
    """Empty for a bundle that is only simulated."""
    valid_from: ClassVar[Height] = 0
    is_encrypted: ClassVar[bool] = False

    @property
    def is_plain(self) -> bool:
        """Whether this is a transaction without a binding, whose conditions anyone could have added."""
        return not self.terms.valid_until

    @cached_property
    def id(self) -> Digest:
        hashes = [transaction.hash for transaction in self.transactions]
        if self.is_plain and self.transactions[0].chain_id is None and self.terms.conditions:
            return keccak(hashes[0] + self.terms.conditions[0].chain_id.to_bytes(8))  # It can run on several rollups.
        return hashes[0] if self.is_plain else compute_evm_bundle_id(hashes)

    @cached_property
    def gas(self) -> int:
        """The sum of the gas limits."""
        return sum(transaction.gas for transaction in self.transactions)

    def get_gas(self, rollup: RollupId) -> int:
        """Return the sum of the gas limits on one rollup."""
        return sum(
            transaction.gas
            for owner, transaction in zip(self.rollups, self.transactions, strict=True)
            if owner == rollup
        )

    @cached_property
    def demands(self) -> tuple[GasDemand, ...]:
        """The gas that each leg asks of its rollup's budget, and the fees that it offers."""
        demands = []
        for rollup, transaction in zip(self.rollups, self.transactions, strict=True):
            gas = transaction.min_gas
            demands.append(
                GasDemand(
                    budget=rollup,
                    certain=gas,
                    possible=transaction.gas - gas,
                    max_fee=transaction.max_fee_per_gas,
                    max_priority_fee=transaction.max_priority_fee_per_gas,
                )
            )
        return tuple(demands)

    @cached_property
    def authorities(self) -> tuple[QueueKey, ...]:
        """The accounts whose nonces the authorizations can use. Only a plain transaction has any."""
        signers = dict.fromkeys(authorization.authority for authorization in self.transactions[0].authorizations)
        return tuple([(make_evm_account(self.rollups[0], signer), 0) for signer in signers if signer is not None])

    @cached_property
    def nonces(self) -> tuple[Nonce, ...]:
        """The nonce that each transaction consumes."""
        legs = zip(self.rollups, self.transactions, strict=True)
        return tuple(
            [((make_evm_account(rollup, transaction.sender), 0), transaction.nonce) for rollup, transaction in legs]
        )

    def get_transaction(self, nonce: Nonce) -> Transaction:
        """Return the transaction that consumes one of `nonces`."""
        return self.transactions[self.nonces.index(nonce)]

    def get_max_cost(self, transaction: Transaction) -> int:
        """Return the wei that a sender needs in advance. A leg's value may come from an earlier leg (A31)."""
        cost = transaction.gas * transaction.max_fee_per_gas
        if self.is_plain:
            cost += transaction.value
        return cost

    def compute_reservation(self, nonce: Nonce, parameters: Parameters) -> int:
        """Return the wei that the sender of the transaction with this nonce needs in advance."""
        return self.get_max_cost(self.get_transaction(nonce))

    @property
    def expiry_ms(self) -> int | None:
        return None if self.is_plain else (self.terms.valid_until + 1) * 1_000

    def check(self, state: AdmissionState, next_sequence: int, reserved: Mapping[bytes, int]) -> Rejection | None:
        """Return why the next block would reject the bundle once its senders' earlier transactions have run.

        `reserved` has the wei that those need. The accounts' own nonces take the place of `next_sequence`. Return None
        if it would be admitted.
        """
        return state.check_evm_bundle(self, reserved)

    @cached_property
    def decoded_bytes(self) -> int:
        """An upper estimate of the memory that the encoding and the decoded objects occupy (O8)."""
        overhead = sum([transaction.overhead_bytes for transaction in self.transactions])
        return 1_024 + 3 * len(self.item_bytes) + 320 * len(self.terms.conditions) + overhead


class ParsedEvmItem(NamedTuple):
    """An item whose senders are not recovered yet."""

    item_bytes: bytes
    terms: EvmTerms
    transactions: list[Transaction]
    signatures: dict[int, SignedDigest]
    """By the index of each transaction that needs a recovery."""


def check_evm_item(item: bytes, rules: ItemRules, payer_marker: Digest | None = None) -> EvmBundle | Rejection:
    """Decode an item, recover its senders and check its binding. Raise `DecodeError` if the framing is malformed."""
    parsed = parse_evm_item(item, rules)
    if isinstance(parsed, Rejection):
        return parsed
    return check_parsed_item(parsed, rules, payer_marker)


def parse_evm_item(item: bytes, rules: ItemRules) -> ParsedEvmItem | Rejection:
    """Decode an EVM item and its transactions, without the costly recovery of their senders."""
    wire = decode(item, EvmItem, "item")
    parsed = ParsedEvmItem(item, wire.body, [], {})
    for index, raw in enumerate(wire.transactions):
        try:
            transaction = parse_transaction(raw)
            if not rules.is_development:  # There the limit is part of the state.
                check_initcode(transaction)
            if rules.allows_state_edits and (sender := get_impersonated_sender(transaction)):
                transaction = set_sender(transaction, sender)
            else:
                parsed.signatures[index] = read_signature(transaction)
        except InvalidTransactionError as error:
            return Rejection(Reason.MALFORMED, f"item.transactions[{index}]", str(error))
        parsed.transactions.append(transaction)
    return parsed


def check_parsed_item(
    parsed: ParsedEvmItem,
    rules: ItemRules,
    payer_marker: Digest | None = None,
    senders: Sequence[bytes | None] | None = None,
) -> EvmBundle | Rejection:
    """Recover the senders of a parsed EVM item, and run its remaining stateless checks.

    `payer_marker` is that of the encrypted bundle from which the item was decrypted, if any. `senders` is the
    result of `recover_addresses` for the item's signatures, if the caller has it.
    """
    transactions = list(parsed.transactions)
    if senders is None:
        senders = recover_addresses(list(parsed.signatures.values()))
    for index, sender in zip(parsed.signatures, senders, strict=True):
        try:
            transactions[index] = set_sender(transactions[index], sender)
        except InvalidTransactionError as error:
            return Rejection(Reason.MALFORMED, f"item.transactions[{index}]", str(error))
    bundle = make_evm_bundle(transactions, parsed.terms, rules, parsed.item_bytes)
    if isinstance(bundle, Rejection):
        return bundle
    if rejection := check_binding(bundle, rules.network_id) or _check_payer_markers(bundle, payer_marker):
        return rejection
    # This comes last, because an item has room for over three times as many authorizations as the gas cap allows.
    is_delegating = bool(transactions[0].authorizations)
    if is_delegating:
        return replace(bundle, transactions=(recover_authorities(transactions[0]),))
    return bundle


def _check_payer_markers(bundle: EvmBundle, marker: Digest | None) -> Rejection | None:
    expected = [] if marker is None else [(marker,)]
    for index, transaction in enumerate(bundle.transactions):
        if get_payer_markers(transaction) != expected:
            detail = "transaction is valid only in the encrypted bundle that its 0xe2c0 access list entry names"
            return Rejection(Reason.BAD_BINDING, f"item.transactions[{index}]", detail)
    return None


def make_evm_bundle(
    transactions: Sequence[Transaction], terms: EvmTerms, rules: ItemRules, item: bytes = b""
) -> EvmBundle | Rejection:
    """Build a bundle from decoded transactions, or reject it for its chain ids, gas, fees or order of nonces.

    This checks neither signatures nor the binding, so that a simulation can use it.
    """
    rollups: list[RollupId] = []
    gas = 0
    for index, transaction in enumerate(transactions):
        path = f"item.transactions[{index}]"
        gas += transaction.gas
        chain_id = transaction.chain_id
        if chain_id is None and rules.is_development and terms.conditions and not terms.valid_until:
            chain_id = terms.conditions[0].chain_id
        if chain_id is None:
            return Rejection(Reason.WRONG_CHAIN, path, "only replay-protected (EIP-155) transactions allowed over RPC")
        if chain_id not in rules.embedded_evm_by_chain_id:
            return Rejection(Reason.WRONG_CHAIN, path, _describe_chain_ids(chain_id, rules.embedded_evm_by_chain_id))
        if problem := admission.check_gas_cap(gas, rules.max_item_gas, "bundle"):
            return Rejection(Reason.OVERSIZE, path, problem[1])
        if not rules.is_development and (problem := admission.check_fee(transaction.max_fee_per_gas, MIN_BASE_FEE)):
            return Rejection(Reason.UNDERPRICED, path, problem[1])
        if transaction.authorizations and terms.valid_until:
            detail = "transaction type not supported in a bundle; send the EIP-7702 transaction alone first"
            return Rejection(Reason.BAD_BINDING, path, detail)
        rollups.append(rules.embedded_evm_by_chain_id[chain_id])
    for index, condition in enumerate(terms.conditions):
        if condition.chain_id not in rules.embedded_evm_by_chain_id:
            detail = _describe_chain_ids(condition.chain_id, rules.embedded_evm_by_chain_id)
            return Rejection(Reason.WRONG_CHAIN, f"item.body.conditions[{index}]", detail)
    bundle = EvmBundle(tuple(transactions), tuple(rollups), terms, item)
    return _reject_leg(check_nonce_order(transactions)) or bundle


def _describe_chain_ids(chain_id: int, known: Mapping[int, RollupId]) -> str:
    return f"invalid chain id for signer: have {chain_id} want {' or '.join(map(str, known)) or 'an EVM rollup'}"


def _reject_leg(found: tuple[int, str] | None) -> Rejection | None:
    if found is None:
        return None
    index, detail = found
    return Rejection(Reason.BAD_BINDING, f"item.transactions[{index}]", detail)


def check_binding(bundle: EvmBundle, network_id: Digest) -> Rejection | None:
    """Return a rejection unless each leg is bound to exactly this bundle, or a plain transaction to none (A30)."""
    if bundle.is_plain:
        if len(bundle.transactions) > 1:
            return Rejection(Reason.BAD_BINDING, "item.body.valid_until", "must be positive for a bundle")
        if get_markers(bundle.transactions[0]):
            detail = "transaction is a leg of a bundle; send the whole bundle with seq_sendRawBundle"
            return Rejection(Reason.BAD_BINDING, "item.transactions[0]", detail)
        return None
    extra = hash_conditions(bundle.terms.conditions)
    binding = compute_binding(network_id, bundle.terms.valid_until, extra, bundle.transactions)
    return _reject_leg(check_markers(bundle.transactions, binding))


def get_payer_markers(transaction: Transaction) -> list[tuple[bytes, ...]]:
    """Return the storage keys of each entry that binds the transaction to a payer's sequence number (H5)."""
    return [keys for address, keys in transaction.access_list if address == PAYER_MARKER_ADDRESS]
