"""JSON is read strictly, and reading costs little whatever it holds."""

from __future__ import annotations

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
from sequencer.errors import DecodeError


def test_depth_is_counted_outside_of_strings() -> None:
    """Brackets within text, after escaped quotes too, are no structure."""
    text = b'["' + b"[" * 100 + b'\\"' + b"{" * 100 + b'"]'
    assert parse_json(text) == ["[" * 100 + '"' + "{" * 100]


def test_depth_at_the_limit_is_read_and_one_more_is_not() -> None:
    """The limit is exact."""
    parse_json(b"[" * MAX_JSON_DEPTH + b"]" * MAX_JSON_DEPTH)
    with pytest.raises(DecodeError, match="deep"):
        parse_json(b"[" * (MAX_JSON_DEPTH + 1) + b"]" * (MAX_JSON_DEPTH + 1))


@pytest.mark.timeout(5)
@pytest.mark.parametrize(
    "unit", [b'"', b'"\\', b'\\"', b"[", b"{", b"[],", b'{"a":1},', b"1", b"-", b"\xf0\x9f\x98\x80", b"\\ud800"]
)
@pytest.mark.parametrize("start", [b"", b'"', b"[" * 40, b"[" * 40 + b'"'])
def test_a_mebibyte_of_anything_is_read_or_refused_quickly(start: bytes, unit: bytes) -> None:
    """No text makes reading quadratic: the node's consensus waits meanwhile."""
    text = (start + unit * (1 << 20))[: 1 << 20]
    with suppress(DecodeError):
        parse_json(text)


@pytest.mark.parametrize("text", ['{"a":1,"a":2}', '{"x":{"a":1,"a":1}}', "NaN", "[Infinity]", "-Infinity", "", "1 2"])
def test_what_is_not_one_plain_json_text_is_refused(text: str) -> None:
    """Duplicate keys and the numbers that JSON does not have."""
    with pytest.raises(DecodeError):
        parse_json(text.encode())


@pytest.mark.parametrize(
    "value", ["", "01", "1.0", "-1", "+1", " 1", "1 ", "1_0", "٣", "18446744073709551616", 1, None]
)
def test_amount_has_one_spelling(value: object) -> None:
    """Decimal digits without sign, space or leading zero, at most 2^64-1."""
    with pytest.raises(DecodeError):
        read_amount(value, "$")


class Sample(StrictStruct, frozen=True):
    digest: Hex32
    height: U64
    fee: Amount


SAMPLE = {"digest": "0x" + "ab" * 32, "height": 2**64 - 1, "fee": "7"}


def test_scalars_round_trip_and_decode_to_plain_builtins() -> None:
    sample = from_json(SAMPLE, Sample)
    assert sample == Sample(b"\xab" * 32, 2**64 - 1, Amount(7))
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
        from_json([value], list[Sample], "samples")
    assert caught.value.path == path


def test_error_truncates_a_long_unknown_field_name() -> None:
    with pytest.raises(DecodeError) as caught:
        from_json({"x" * 100_000: 1}, Sample)
    assert len(str(caught.value)) < 500
