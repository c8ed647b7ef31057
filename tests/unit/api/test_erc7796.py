"""Tests of the translation of ERC-7796 options into leg conditions."""

from typing import Any

import pytest

from sequencer.api.erc7796 import ConditionLimitError
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.bundle import Condition, Equals, HeightWindow, TimeWindow
from sequencer.sdk import conditional
from tests.unit.api.test_transactions import read_leg

BOB = bytes(31) + b"\x0b"
BOB_HEX = "0x" + BOB.hex()


@pytest.mark.parametrize(
    ("fields", "conditions"),
    [
        ({}, ()),
        ({"knownAccounts": {BOB_HEX: {"kv/color": "0x626c7565"}}}, (Equals("kv/color", b"blue"),)),
        ({"knownAccounts": {BOB_HEX: {"kv/count": "7"}}}, (Equals("kv/count", 7),)),
        ({"knownAccounts": {BOB_HEX: {"kv/a": "0x" + "00" * 32}}}, (Equals("kv/a", None),)),
        ({"knownAccounts": {BOB_HEX: {"kv/a": None}}}, (Equals("kv/a", None),)),
        ({"knownAccounts": {BOB_HEX: {"balance": {"gold": "0x3e8"}}}}, (Equals(f"balance/gold/{BOB.hex()}", 1_000),)),
        ({"knownAccounts": {BOB_HEX: {"balance": {"gold": 0}}}}, (Equals(f"balance/gold/{BOB.hex()}", None),)),
        ({"knownAccounts": {BOB_HEX: {"nonce": "0x2"}}}, (Equals(f"nonce/{BOB.hex()}", 2),)),
        ({"blockNumberMin": "0x10", "blockNumberMax": 20}, (HeightWindow(16, 20),)),
        ({"blockNumberMin": 5}, (HeightWindow(5, U64_MAX),)),
        ({"timestampMax": "2"}, (TimeWindow(0, 2_999),)),
        ({"timestampMin": 1, "timestampMax": "0x2"}, (TimeWindow(1_000, 2_999),)),
    ],
    ids=str,
)
def test_supported_field_becomes_a_condition(fields: dict[str, Any], conditions: tuple[Condition, ...]) -> None:
    assert conditional(fields) == conditions


@pytest.mark.parametrize(
    ("fields", "path"),
    [
        ({"paysCoinbase": True}, "conditional.paysCoinbase"),
        ({"knownAccounts": {BOB_HEX: "0x" + "11" * 32}}, f"conditional.knownAccounts.{BOB_HEX}"),
        ({"knownAccounts": {BOB_HEX: {"code": "0x60"}}}, f"conditional.knownAccounts.{BOB_HEX}.code"),
        ({"knownAccounts": {BOB_HEX: {"storageRoot": "0x60"}}}, f"conditional.knownAccounts.{BOB_HEX}.storageRoot"),
        ({"knownAccounts": {BOB_HEX: {"balance": "0x64"}}}, f"conditional.knownAccounts.{BOB_HEX}.balance"),
        ({"knownAccounts": {BOB_HEX: {"a b": "1"}}}, f"conditional.knownAccounts.{BOB_HEX}.a b"),
        ({"knownAccounts": {"0x12": {}}}, "conditional.knownAccounts.0x12"),
        ({"knownAccounts": []}, "conditional.knownAccounts"),
        ({"blockNumberMin": "0x"}, "conditional.blockNumberMin"),
        ({"timestampMin": 2**63}, "conditional.timestampMin"),
        ({"gasMax": 1}, "conditional.gasMax"),
    ],
)
def test_invalid_or_unsupported_field_is_rejected_with_its_path(fields: dict[str, Any], path: str) -> None:
    with pytest.raises(DecodeError) as caught:
        conditional(fields)
    assert caught.value.path == path


def test_more_than_64_conditions_exceed_the_limit() -> None:
    slots = {f"kv/{number}": "1" for number in range(65)}
    assert len(conditional({"knownAccounts": {BOB_HEX: dict(list(slots.items())[:64])}})) == 64
    with pytest.raises(ConditionLimitError):
        conditional({"knownAccounts": {BOB_HEX: slots}})


def test_translated_conditions_follow_the_explicit_ones() -> None:
    """Explicit conditions must keep their indices, because abort reasons refer to them."""
    leg = read_leg(conditions=[{"kind": "height_window", "low": 1, "high": 2}], conditional={"blockNumberMax": 9})
    assert leg.conditions == (HeightWindow(1, 2), HeightWindow(0, 9))
