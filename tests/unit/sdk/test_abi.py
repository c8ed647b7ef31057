"""Signatures and arguments in the style of cast."""

import pytest

from sequencer.protocol.errors import LocalError
from sequencer.sdk.abi import decode_result, encode_call, parse_argument, parse_signature
from sequencer.sdk.evm import RevertedError


def test_selector_ignores_aliases_spaces_and_outputs() -> None:
    data = encode_call("transfer(address, uint)(bool)", bytes(20), 5)
    assert data == bytes.fromhex("a9059cbb") + bytes(63) + b"\5"
    assert parse_signature("f((uint,bool)[2],bytes)(uint,string)")[1:] == (
        ("(uint256,bool)[2]", "bytes"),
        ("uint256", "string"),
    )


@pytest.mark.parametrize("text", ["f", "f(", "f(uint7)", "f(address to)", "f(money)", "f(uint)[]", "f()()()"])
def test_malformed_signature_is_refused(text: str) -> None:
    with pytest.raises(LocalError):
        parse_signature(text)


def test_decoded_addresses_are_bytes_at_any_depth():
    address = bytes(range(20))
    values = (address, ((address, "0x" + "11" * 20),), (address, address))
    types = "(address,(address,string)[],address[2])"
    assert decode_result(f"f(){types}", encode_call(types, *values)) == values


@pytest.mark.parametrize("message", ["execution reverted", "execution reverted: custom error 0xdeadbeef"])
def test_reverted_error_shows_a_custom_error_once(message):
    assert str(RevertedError(message, bytes.fromhex("deadbeef"))) == "execution reverted: custom error 0xdeadbeef"


def test_result_of_an_address_without_code_is_refused() -> None:
    with pytest.raises(LocalError):
        decode_result("f()(uint256)", b"")


@pytest.mark.parametrize(
    ("kind", "text", "value"),
    [
        ("uint256", "1.5ether", 15 * 10**17),
        ("uint256", "1e18", 10**18),
        ("uint8", "0xff", 255),
        ("int8", "-5", -5),
        ("bytes2", "0x0102", b"\1\2"),
        ("string", "a, b", "a, b"),
        ("uint256[]", "[]", []),
        ("(uint8[],bool)[]", "[([1,2], true),([],false)]", [[[1, 2], True], [[], False]]),
    ],
)
def test_argument_is_parsed_by_its_type(kind: str, text: str, value: object) -> None:
    assert parse_argument(kind, text) == value


@pytest.mark.parametrize(
    ("kind", "text"),
    [("uint8", "256"), ("uint8", "-1"), ("uint8", "1.5"), ("bool", "1"), ("address", "0x12"), ("bytes2", "0x01")],
)
def test_argument_outside_its_type_is_refused(kind: str, text: str) -> None:
    with pytest.raises(LocalError):
        parse_argument(kind, text)
