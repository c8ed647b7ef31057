"""Tests of the conversion between a transaction's JSON forms and its canonical bytes."""

import json
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sequencer.api.encoding import parse_json
from sequencer.api.transactions import read_bundle, read_item
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items import bundle as bundles
from sequencer.protocol.items.bundle import (
    AccessMode,
    AtLeast,
    Bundle,
    Equals,
    HeightWindow,
    InRange,
    Leg,
    NonceIs,
    Operation,
    OutputReference,
    TimeWindow,
)
from sequencer.protocol.items.client_item import SignedBundle
from tests.support.rpc_backend import make_genesis, make_transfer, transaction_to_json

GENESIS = make_genesis()

U64 = st.integers(0, 2**64 - 1)
KEYS = st.from_regex(r"\A[A-Za-z0-9._:/-]{1,128}\Z")
NAMES = st.from_regex(r"\A[a-z][a-z0-9_]{0,31}\Z")
DIGESTS = st.binary(min_size=32, max_size=32)
VALUES = st.integers(1, 2**64 - 1) | st.binary(min_size=1, max_size=64)
CONDITIONS = st.one_of(
    st.builds(Equals, KEYS, VALUES | st.none()),
    st.builds(AtLeast, KEYS, U64),
    st.builds(InRange, KEYS, U64, U64),
    st.builds(NonceIs, DIGESTS, st.integers(0, 2**64 - 2)),
    st.builds(HeightWindow, U64, U64),
    st.builds(TimeWindow, U64, U64),
)
TEXTS = st.text(max_size=30)
ARGUMENTS = st.one_of(U64, TEXTS, st.binary(max_size=64), st.builds(OutputReference, st.integers(0, 15), NAMES))
OPERATIONS = st.builds(Operation, NAMES, st.lists(ARGUMENTS, max_size=8).map(tuple))
ACCESS = st.dictionaries(KEYS, st.sampled_from(AccessMode), max_size=4).map(lambda keys: tuple(sorted(keys.items())))
LEGS = st.builds(
    Leg,
    st.sampled_from([rollup.id for rollup in GENESIS.rollups]),
    DIGESTS,
    st.lists(CONDITIONS, max_size=3).map(tuple),
    st.lists(OPERATIONS, max_size=3).map(tuple),
    ACCESS | st.none(),
)
BUNDLES = st.builds(
    Bundle,
    DIGESTS,
    DIGESTS,
    st.integers(0, 15),
    st.integers(0, 2**64 - 2),
    U64,
    U64,
    st.lists(DIGESTS, max_size=3).map(tuple),
    st.lists(LEGS, min_size=1, max_size=3).map(tuple),
    no_verdict=st.booleans(),
)
SIGNATURES = st.lists(st.binary(min_size=64, max_size=64), min_size=1, max_size=3).map(tuple)


@settings(max_examples=40)
@given(st.builds(SignedBundle, BUNDLES, SIGNATURES))
def test_object_form_round_trips_to_the_same_bytes(signed: SignedBundle) -> None:
    text = json.dumps(transaction_to_json(signed, GENESIS)).encode()
    assert read_item(parse_json(text), GENESIS) == signed.item_bytes


@settings(max_examples=40)
@given(st.builds(SignedBundle, BUNDLES, SIGNATURES))
def test_raw_form_is_passed_through_unchanged(signed: SignedBundle) -> None:
    assert read_item({"item": "0x" + signed.item_bytes.hex()}, GENESIS) == signed.item_bytes


LEAVES = st.none() | st.booleans() | st.integers() | st.text(max_size=5)
ANY_JSON = st.recursive(
    LEAVES, lambda entry: st.lists(entry) | st.dictionaries(st.text(max_size=5), entry), max_leaves=5
)


def list_fields(value: object) -> list[tuple[Any, Any]]:
    """Return every (container, key) within a form."""
    fields: list[tuple[Any, Any]] = []
    entries = value.items() if isinstance(value, dict) else enumerate(value) if isinstance(value, list) else ()
    for key, inner in entries:
        fields += [(value, key), *list_fields(inner)]
    return fields


@settings(max_examples=40)
@given(st.builds(SignedBundle, BUNDLES, SIGNATURES), st.integers(0, 10_000), ANY_JSON)
def test_arbitrary_field_value_is_accepted_or_rejected_with_a_path(
    signed: SignedBundle, index: int, value: object
) -> None:
    form = transaction_to_json(signed, GENESIS)
    fields = list_fields(form)
    container, key = fields[index % len(fields)]
    container[key] = value
    path = _read_path(form)
    assert path is None or path.startswith("$")


def _read_path(form: object) -> str | None:
    try:
        read_item(form, GENESIS)
    except DecodeError as error:
        return error.path
    return None


def read_leg(**changes: object) -> Leg:
    """Decode the leg of a valid transaction after replacing some of its JSON fields."""
    form: Any = transaction_to_json(make_transfer(GENESIS, 0), GENESIS)
    form["legs"][0] |= changes
    return read_bundle(form, GENESIS).legs[0]


def read_arguments(*arguments: object) -> tuple[object, ...]:
    return read_leg(operations=[{"name": "set", "arguments": list(arguments)}]).operations[0].arguments


@pytest.mark.parametrize(
    ("value", "argument"),
    [
        ("0", 0),
        ("18446744073709551615", 2**64 - 1),
        ("gold", "gold"),
        ("", ""),
        ("0x", b""),
        ("0x00ff", b"\x00\xff"),
        ({"text": "7"}, "7"),
        ({"text": "0xff"}, "0xff"),
        ({"leg": 0, "output": "out"}, OutputReference(0, "out")),
    ],
)
def test_argument_type_follows_from_its_spelling(value: object, argument: object) -> None:
    assert read_arguments(value) == (argument,)


@pytest.mark.parametrize("value", ["00", "1.5", "1x", "18446744073709551616", "0xF", "0xFF", 5, None, True, ["a"], {}])
def test_ambiguous_or_malformed_argument_is_rejected(value: object) -> None:
    with pytest.raises(DecodeError) as caught:
        read_arguments(value)
    assert caught.value.path == "$.legs[0].operations[0].arguments[0]"


def test_argument_count_is_limited_as_in_the_binary_form() -> None:
    arguments = ["a"] * bundles.MAX_ARGUMENTS_PER_OPERATION
    read_arguments(*arguments)
    with pytest.raises(DecodeError) as caught:
        read_arguments(*arguments, "a")
    assert caught.value.path == "$.legs[0].operations[0].arguments"
