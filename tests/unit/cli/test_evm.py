"""The arguments of `bundle send`."""

import json
from pathlib import Path

import pytest

from sequencer.api.contracts import CREATE2_DEPLOYER
from sequencer.cli.main import main
from sequencer.cli.sending.evm import parse_legs
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call

KEY = bytes([1]) * 32
TO = bytes([2]) * 20


def test_each_leg_has_its_own_rollup_calldata_and_value() -> None:
    words = f"--leg evm-a 0x{TO.hex()} f(int8) -3 --leg=902 0x{TO.hex()} --value=2gwei --leg b 0x{TO.hex()} 0x12"
    assert [leg.call for leg in parse_legs(words.split(), KEY, 7)] == [
        Call("evm-a", TO, encode_call("f(int8)", -3), key=KEY, gas=7),
        Call(902, TO, key=KEY, value=2 * 10**9, gas=7),
        Call("b", TO, b"\x12", key=KEY, gas=7),
    ]


@pytest.mark.parametrize("bytecode", ["0x6000", {"object": "0x6000"}], ids=["hardhat", "forge"])
def test_creation_appends_constructor_arguments_to_the_artifact(bytecode: object, tmp_path: Path) -> None:
    inputs = [{"type": "tuple[]", "components": [{"type": "uint8"}, {"type": "bool"}]}]
    path = tmp_path / "artifact.json"
    path.write_text(json.dumps({"abi": [{"type": "constructor", "inputs": inputs}], "bytecode": bytecode}))
    (leg,) = parse_legs(["--leg", "a", "--create", str(path), "[(7,true)]"], KEY, None)
    assert leg.call == Call("a", b"", b"\x60\x00" + encode_call("f((uint8,bool)[])", [(7, True)])[4:], key=KEY)


def test_creation_with_a_salt_goes_through_the_create2_deployer() -> None:
    plain, salted = parse_legs(
        ["--leg", "a", "--create", "Mailbox", "--leg", "a", "--create", "Mailbox", "--salt", "0x12"], KEY, None
    )
    assert salted.call == Call("a", CREATE2_DEPLOYER, (0x12).to_bytes(32) + plain.call.data, key=KEY)


@pytest.mark.parametrize(
    "tail",
    [
        "",
        "0x12",
        "TO f(uint8)",
        "TO f() 1",
        "TO --value",
        "TO f(string) --simulat",
        "--create",
        "--create X",
        "--create Token 1",
        "TO --salt 1",
    ],
)
def test_malformed_leg_is_named(tail: str, capsys: pytest.CaptureFixture[str]) -> None:
    words = f"--leg a TO --leg b {tail}".replace("TO", "0x" + TO.hex()).split()
    assert main(["bundle", "send", "--private-key", KEY.hex(), *words]) == 2
    assert "leg 1" in capsys.readouterr().err


@pytest.mark.parametrize("key", ["0x12", "00" * 32, "ff" * 32])
def test_invalid_key_is_refused(key: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["bundle", "send", "--private-key", key, "--leg", "a", "0x" + TO.hex()]) == 2
    assert "--private-key" in capsys.readouterr().err
