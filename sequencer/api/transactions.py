"""The two JSON forms of a transaction, and their conversion to and from `Bundle`.

A transaction is a signed bundle: a list of legs, each on one rollup, that take effect together or not at all.
`RawTransaction` carries its canonical bytes. `TransactionObject` lists its fields and identifies rollups by name, so
converting it needs the genesis. The `read_*` functions raise `DecodeError` with the path of the invalid field.
"""

from itertools import pairwise
from typing import Annotated, Literal, TypeAlias

from msgspec import UNSET, Meta, UnsetType

from sequencer.api.encoding import (
    U64,
    Amount,
    Hex32,
    Hex64,
    Identifier,
    ItemHex,
    Nonce,
    StateKey,
    StateValueText,
    StrictStruct,
    Text,
    from_json,
    read_amount,
    read_hex,
    read_text,
    state_value_to_json,
    to_hex,
)
from sequencer.api.erc7796 import ConditionalOptions, check_condition_count
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import DecodeError, LocalError
from sequencer.protocol.items import bundle as bundles
from sequencer.protocol.items.bundle import (
    AccessMode,
    AccessSet,
    Argument,
    Bundle,
    Condition,
    Leg,
    Operation,
    OutputReference,
)
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.parameters import MAX_LEGS
from sequencer.protocol.primitives import MAX_VALUE_BYTES, SYSTEM_NAME, SYSTEM_NAMESPACE, RollupId, StateValue

NonceKey: TypeAlias = Annotated[int, Meta(ge=0, le=bundles.MAX_NONCE_KEY)]


class _ConditionObject(StrictStruct, frozen=True, tag_field="kind"):
    """Base class of conditions, which the field `kind` distinguishes. All bounds are inclusive."""


class EqualsObject(_ConditionObject, frozen=True, tag="equals"):
    """Requires a key to hold an amount (decimal string) or bytes (hex), or to be absent (null)."""

    key: StateKey
    value: StateValueText | None


class AtLeastObject(_ConditionObject, frozen=True, tag="at_least"):
    """Requires a minimum amount under a key."""

    key: StateKey
    low: Amount


class InRangeObject(_ConditionObject, frozen=True, tag="in_range"):
    """Bounds the amount under a key."""

    key: StateKey
    low: Amount
    high: Amount


class NonceIsObject(_ConditionObject, frozen=True, tag="nonce_is"):
    """Requires an account's nonce on the leg's rollup, and increments it on commit."""

    account: Hex32
    nonce: Nonce


class HeightWindowObject(_ConditionObject, frozen=True, tag="height_window"):
    """Bounds the height of the bundle's block."""

    low: U64
    high: U64


class TimeWindowObject(_ConditionObject, frozen=True, tag="time_window"):
    """Bounds the timestamp of the bundle's block."""

    low_ms: U64
    high_ms: U64


ConditionObject: TypeAlias = (
    EqualsObject | AtLeastObject | InRangeObject | NonceIsObject | HeightWindowObject | TimeWindowObject
)


class ArgumentObject(StrictStruct, frozen=True):
    """Either `{"text": "7"}` for text that starts with a digit, or `{"leg": 0, "output": "out"}` for a leg's output."""

    text: Text | UnsetType = UNSET
    leg: Annotated[int, Meta(ge=0, lt=MAX_LEGS)] | UnsetType = UNSET
    output: Identifier | UnsetType = UNSET


_ARGUMENT_FORMS = Meta(
    extra_json_schema={
        "oneOf": [{"required": ["text"], "maxProperties": 1}, {"required": ["leg", "output"], "maxProperties": 2}]
    }
)
_Argument: TypeAlias = str | Annotated[ArgumentObject, _ARGUMENT_FORMS]


class OperationObject(StrictStruct, frozen=True):
    """A call to the rollup's VM. A decimal string is an amount, `0x…` is bytes and any other string is text."""

    name: Identifier
    arguments: Annotated[list[_Argument], Meta(max_length=bundles.MAX_ARGUMENTS_PER_OPERATION)]


class AccessObject(StrictStruct, frozen=True):
    """A state key that a leg may access."""

    key: StateKey
    mode: Literal["read", "write"]


class LegObject(StrictStruct, frozen=True):
    """The part of a bundle that runs on one rollup."""

    rollup: Text
    signer: Hex32
    conditions: Annotated[list[ConditionObject], Meta(max_length=bundles.MAX_CONDITIONS_PER_LEG)]
    operations: Annotated[list[OperationObject], Meta(max_length=bundles.MAX_OPERATIONS_PER_LEG)]
    access: Annotated[list[AccessObject], Meta(max_length=bundles.MAX_ACCESS_KEYS_PER_LEG)] | None
    """In ascending key order. None declares the whole rollup."""
    conditional: ConditionalOptions | None = None
    """ERC-7796 options, which are translated and appended to `conditions`."""
    entries: Annotated[tuple[ItemHex, ...], Meta(max_length=bundles.MAX_ENTRIES_PER_LEG)] = ()
    """The opaque entries of a leg on a data rollup, or its transactions on a client rollup."""


class TransactionObject(StrictStruct, frozen=True):
    """The object form of a transaction: the fields of its bundle and the signatures."""

    network_id: Hex32
    payer: Hex32
    nonce_key: NonceKey
    sequence: Nonce
    valid_from: U64
    valid_until: U64
    deps: Annotated[tuple[Hex32, ...], Meta(max_length=bundles.MAX_DEPS)]
    legs: Annotated[list[LegObject], Meta(min_length=1, max_length=MAX_LEGS)]
    signatures: Annotated[tuple[Hex64, ...], Meta(min_length=1, max_length=MAX_LEGS + 1)] = ()
    """May be omitted only in a simulation."""
    no_wait: bool = False
    """Whether to abort with `CONTENDED` instead of waiting for another item (A26)."""
    no_verdict: bool = False
    """Whether the bundle is plain or an escape, and so commits without a verdict (A21)."""
    max_price: bundles.MaxPrice = bundles.DEFAULT_MAX_PRICE
    """The highest multiple of a resource's lowest fee that the payer accepts (A54c)."""


class RawTransaction(StrictStruct, frozen=True):
    """The raw form of a transaction: its canonical bytes."""

    item: ItemHex


def get_rollup_name(genesis: Genesis, rollup: RollupId) -> str:
    """Return a namespace's name in the API, or `#<id>` if the genesis has no such rollup."""
    try:
        if rollup == SYSTEM_NAMESPACE:
            return SYSTEM_NAME
        return genesis.get_rollup(rollup).name
    except LocalError:
        return f"#{rollup}"


def read_rollup(name: str, genesis: Genesis, path: str = "$.rollup", *, allow_system: bool = False) -> RollupId:
    """Return the id of the named rollup."""
    try:
        if allow_system and name == SYSTEM_NAME:
            return SYSTEM_NAMESPACE
        return genesis.get_rollup_by_name(name).id
    except LocalError:
        names = ", ".join(rollup.name for rollup in genesis.rollups)
        raise DecodeError(path, f"must name a rollup of this network ({names})") from None


def read_item(value: object, genesis: Genesis) -> bytes:
    """Return the canonical bytes of a signed transaction in either form. Signatures are not verified."""
    item, is_signed = read_draft(value, genesis)
    if not is_signed:
        raise DecodeError("$.signatures", "is missing")
    return item


def read_draft(value: object, genesis: Genesis) -> tuple[bytes, bool]:
    """Return the canonical bytes of a transaction in either form, and whether it is signed.

    Missing signatures are filled with zeros, so that the item has its final size.
    """
    if isinstance(value, dict) and "item" in value:
        return from_json(value, RawTransaction).item, True
    transaction = from_json(value, TransactionObject)
    bundle = _to_bundle(transaction, genesis)
    signatures = transaction.signatures or (bytes(64),) * len(bundle.signers)
    return SignedBundle(bundle, signatures).item_bytes, bool(transaction.signatures)


def read_bundle(value: object, genesis: Genesis) -> Bundle:
    """Return the bundle of a transaction in the object form."""
    return _to_bundle(from_json(value, TransactionObject), genesis)


def _to_bundle(transaction: TransactionObject, genesis: Genesis) -> Bundle:
    return Bundle(
        network_id=transaction.network_id,
        payer=transaction.payer,
        nonce_key=transaction.nonce_key,
        sequence=transaction.sequence,
        valid_from=transaction.valid_from,
        valid_until=transaction.valid_until,
        deps=transaction.deps,
        legs=tuple(_to_leg(leg, genesis, f"$.legs[{index}]") for index, leg in enumerate(transaction.legs)),
        no_wait=transaction.no_wait,
        no_verdict=transaction.no_verdict,
        max_price=transaction.max_price,
    )


def _to_leg(leg: LegObject, genesis: Genesis, path: str) -> Leg:
    rollup = read_rollup(leg.rollup, genesis, f"{path}.rollup", allow_system=True)
    conditions = [_to_condition(condition, f"{path}.conditions[{i}]") for i, condition in enumerate(leg.conditions)]
    if leg.conditional is not None:
        conditions += leg.conditional.to_conditions(f"{path}.conditional")
        check_condition_count(len(conditions), f"{path}.conditional")
    operations = [_to_operation(operation, f"{path}.operations[{i}]") for i, operation in enumerate(leg.operations)]
    access = None if leg.access is None else _to_access_set(leg.access, f"{path}.access")
    return Leg(rollup, leg.signer, tuple(conditions), tuple(operations), access, leg.entries)


def _to_condition(condition: ConditionObject, path: str) -> Condition:
    match condition:
        case EqualsObject(key, value):
            return bundles.Equals(key, None if value is None else _to_state_value(value, f"{path}.value"))
        case AtLeastObject(key, minimum):
            return bundles.AtLeast(key, int(minimum))
        case InRangeObject(key, minimum, maximum):
            return bundles.InRange(key, int(minimum), int(maximum))
        case NonceIsObject(account, nonce):
            return bundles.NonceIs(account, nonce)
        case HeightWindowObject(low, high):
            return bundles.HeightWindow(low, high)
        case TimeWindowObject(low_ms, high_ms):
            return bundles.TimeWindow(low_ms, high_ms)


def _to_state_value(value: str, path: str) -> StateValue:
    if value == "0":
        raise DecodeError(path, "must not be 0; use null for an absent key")
    if value.startswith("0x"):
        return read_hex(value, path, MAX_VALUE_BYTES, 1)
    if not _starts_with_digit(value):
        raise DecodeError(path, "must be an amount in decimal, bytes in hex with 0x, or null")
    return read_amount(value, path)


def _to_operation(operation: OperationObject, path: str) -> Operation:
    arguments = (_to_argument(argument, f"{path}.arguments[{i}]") for i, argument in enumerate(operation.arguments))
    return Operation(operation.name, tuple(arguments))


def _to_argument(argument: str | ArgumentObject, path: str) -> Argument:
    match argument:
        case str() if argument.startswith("0x"):
            return read_hex(argument, path, MAX_VALUE_BYTES)
        case str():
            if _starts_with_digit(argument):
                return read_amount(argument, path)
            return read_text(argument, path)
        case ArgumentObject(text=str(text), leg=UnsetType(), output=UnsetType()):
            return text
        case ArgumentObject(text=UnsetType(), leg=int(leg), output=str(output)):
            return OutputReference(leg, output)
        case _:
            raise DecodeError(path, 'must be a string, {"text": …} or {"leg": …, "output": …}')


def _starts_with_digit(text: str) -> bool:
    return "0" <= text[:1] <= "9"


def _to_access_set(entries: list[AccessObject], path: str) -> AccessSet:
    if any(left.key >= right.key for left, right in pairwise(entries)):
        raise DecodeError(path, "must list its keys in strictly ascending order")
    return tuple((entry.key, AccessMode[entry.mode.upper()]) for entry in entries)


def make_transaction_object(bundle: Bundle, genesis: Genesis, signatures: tuple[bytes, ...] = ()) -> TransactionObject:
    """Return the object form of a bundle."""
    return TransactionObject(
        network_id=bundle.network_id,
        payer=bundle.payer,
        nonce_key=bundle.nonce_key,
        sequence=bundle.sequence,
        valid_from=bundle.valid_from,
        valid_until=bundle.valid_until,
        deps=bundle.deps,
        legs=[_from_leg(leg, genesis) for leg in bundle.legs],
        signatures=signatures,
        no_wait=bundle.no_wait,
        no_verdict=bundle.no_verdict,
        max_price=bundle.max_price,
    )


def _from_leg(leg: Leg, genesis: Genesis) -> LegObject:
    access = [AccessObject(key, "write" if mode is AccessMode.WRITE else "read") for key, mode in leg.access or ()]
    return LegObject(
        get_rollup_name(genesis, leg.rollup),
        leg.signer,
        [_from_condition(condition) for condition in leg.conditions],
        [
            OperationObject(operation.name, list(map(_from_argument, operation.arguments)))
            for operation in leg.operations
        ],
        None if leg.access is None else access,
        entries=leg.entries,
    )


def _from_condition(condition: Condition) -> ConditionObject:
    match condition:
        case bundles.Equals(key, value):
            return EqualsObject(key, state_value_to_json(value))
        case bundles.AtLeast(key, low):
            return AtLeastObject(key, Amount(low))
        case bundles.InRange(key, low, high):
            return InRangeObject(key, Amount(low), Amount(high))
        case bundles.NonceIs(account, nonce):
            return NonceIsObject(account, nonce)
        case bundles.HeightWindow(low, high):
            return HeightWindowObject(low, high)
        case bundles.TimeWindow(low_ms, high_ms):
            return TimeWindowObject(low_ms, high_ms)


def _from_argument(argument: Argument) -> str | ArgumentObject:
    match argument:
        case OutputReference(leg, name):
            return ArgumentObject(leg=leg, output=name)
        case int():
            return str(argument)
        case bytes():
            return to_hex(argument)
        case str():
            if _starts_with_digit(argument):
                return ArgumentObject(text=argument)
            return argument
