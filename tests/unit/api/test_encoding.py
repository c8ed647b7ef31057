"""Tests of strict JSON parsing and of the conversion between JSON and structs."""

from contextlib import suppress

import pytest

from sequencer.api.encoding import (
    MAX_JSON_DEPTH,
    U64,
    Amount,
    Hex32,
    StrictStruct,
    from_json,
    parse_json,
    read_amount,
    to_json,
)
from sequencer.protocol.errors import DecodeError


def test_brackets_in_strings_do_not_count_as_nesting() -> None:
    text = b'["' + b"[" * 100 + b'\\"' + b"{" * 100 + b'"]'
    assert parse_json(text) == ["[" * 100 + '"' + "{" * 100]


def test_nesting_is_accepted_up_to_the_limit() -> None:
    parse_json(b"[" * MAX_JSON_DEPTH + b"]" * MAX_JSON_DEPTH)
    with pytest.raises(DecodeError):
        parse_json(b"[" * (MAX_JSON_DEPTH + 1) + b"]" * (MAX_JSON_DEPTH + 1))


@pytest.mark.timeout(30)
@pytest.mark.parametrize(
    "unit", [b'"', b'"\\', b'\\"', b"[", b"{", b"[],", b'{"a":1},', b"1", b"-", b"\xf0\x9f\x98\x80", b"\\ud800"]
)
@pytest.mark.parametrize("start", [b"", b'"', b"[" * 40, b"[" * 40 + b'"'])
def test_adversarial_mebibyte_is_parsed_or_rejected_without_hanging(start: bytes, unit: bytes) -> None:
    """Quadratic parsing would stall consensus, which runs on the same thread."""
    text = (start + unit * (1 << 20))[: 1 << 20]
    with suppress(DecodeError):
        parse_json(text)


@pytest.mark.parametrize("text", ['{"a":1,"a":2}', '{"x":{"a":1,"a":1}}', "NaN", "[Infinity]", "-Infinity", "", "1 2"])
def test_duplicate_keys_and_invalid_json_are_rejected(text: str) -> None:
    with pytest.raises(DecodeError):
        parse_json(text.encode())


@pytest.mark.parametrize(
    "value", ["", "01", "1.0", "-1", "+1", " 1", "1 ", "1_0", "٣", "18446744073709551616", 1, None]
)
def test_non_canonical_amount_is_rejected(value: object) -> None:
    with pytest.raises(DecodeError):
        read_amount(value, "$")


class JsonSample(StrictStruct, frozen=True):
    digest: Hex32
    height: U64
    fee: Amount


SAMPLE = {"digest": "0x" + "ab" * 32, "height": 2**64 - 1, "fee": "7"}


def test_scalars_round_trip_and_decode_to_plain_builtins() -> None:
    sample = from_json(SAMPLE, JsonSample)
    assert sample == JsonSample(b"\xab" * 32, 2**64 - 1, Amount(7))
    assert (type(sample.digest), type(sample.height)) == (bytes, int)
    assert to_json(sample) == SAMPLE


@pytest.mark.parametrize(
    ("value", "path"),
    [
        ({}, "samples[0].digest"),
        ({**SAMPLE, "extra": 1}, "samples[0].extra"),
        ({**SAMPLE, "digest": "0xab"}, "samples[0].digest"),
        ({**SAMPLE, "digest": None}, "samples[0].digest"),
        ({**SAMPLE, "height": 2**64}, "samples[0].height"),
        ({**SAMPLE, "fee": 7}, "samples[0].fee"),
        ({**SAMPLE, "\ud800": 1}, "samples"),
    ],
)
def test_invalid_field_is_reported_with_its_path(value: object, path: str) -> None:
    with pytest.raises(DecodeError) as caught:
        from_json([value], list[JsonSample], "samples")
    assert caught.value.path == path


def test_error_truncates_a_long_unknown_field_name() -> None:
    with pytest.raises(DecodeError) as caught:
        from_json({"x" * 100_000: 1}, JsonSample)
    assert len(str(caught.value)) < 500
