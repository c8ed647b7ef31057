"""The arguments of `evm bundle`."""

from __future__ import annotations

import pytest

from sequencer.cli.evm import parse_legs
from sequencer.cli.main import main
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call

KEY, TO = bytes([1]) * 32, bytes([2]) * 20


def test_each_leg_has_its_own_rollup_calldata_and_value() -> None:
    words = f"--leg evm-a 0x{TO.hex()} f(int8) -3 --leg=902 0x{TO.hex()} --value=2gwei --leg b 0x{TO.hex()} 0x12"
    assert parse_legs(words.split(), KEY, 7) == [
        Call("evm-a", TO, encode_call("f(int8)", -3), key=KEY, gas=7),
        Call(902, TO, key=KEY, value=2 * 10**9, gas=7),
        Call("b", TO, b"\x12", key=KEY, gas=7),
    ]


@pytest.mark.parametrize("tail", ["", "0x12", "TO f(uint8)", "TO f() 1", "TO --value", "TO f(string) --simulat"])
def test_malformed_leg_is_named(tail: str, capsys: pytest.CaptureFixture[str]) -> None:
    words = f"--leg a TO --leg b {tail}".replace("TO", "0x" + TO.hex()).split()
    assert main(["evm", "bundle", "--private-key", KEY.hex(), *words]) == 2
    assert "leg 1" in capsys.readouterr().err


@pytest.mark.parametrize("key", ["0x12", "00" * 32, "ff" * 32])
def test_invalid_key_is_refused(key: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["evm", "bundle", "--private-key", key, "--leg", "a", "0x" + TO.hex()]) == 2
    assert "--private-key" in capsys.readouterr().err
