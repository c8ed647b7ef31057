"""The parsers of typed addresses and times accept what is meant, and refuse plausible mistakes."""

import random
from collections.abc import Callable

import pytest
from eth_utils.address import to_checksum_address

from sequencer.api.typed_addresses import format_address, parse_address, parse_ethereum_address
from sequencer.api.typed_times import check_milliseconds, check_seconds
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.errors import LocalError

COUNT = 4_000
SEED = 1


def draw_accounts() -> list[bytes]:
    generator = random.Random(SEED)
    return [Ed25519Signer(generator.randbytes(32)).public_key for _ in range(COUNT)]


def draw_ethereum_addresses() -> list[bytes]:
    generator = random.Random(SEED)
    return [generator.randbytes(20) for _ in range(COUNT)]


def mistype(text: str, generator: random.Random) -> str:
    """Replace one digit with another, in either case."""
    position = generator.randrange(2, len(text))
    digit = generator.choice([digit for digit in "0123456789abcdefABCDEF" if digit.lower() != text[position].lower()])
    return text[:position] + digit + text[position + 1 :]


def count_refusals(parse: Callable[[str], bytes], texts: list[str]) -> int:
    count = 0
    for text in texts:
        try:
            parse(text)
        except LocalError:
            count += 1
    return count


KINDS = pytest.mark.parametrize(
    ("draw", "parse"), [(draw_accounts, parse_address), (draw_ethereum_addresses, parse_ethereum_address)]
)


@KINDS
def test_address_is_accepted_as_printed_and_in_either_case(
    draw: Callable[[], list[bytes]], parse: Callable[[str], bytes]
) -> None:
    for address in draw():
        printed = format_address(address)
        for text in (printed, printed[2:], printed.lower(), "0x" + address.hex().upper()):
            assert parse(text) == address


@KINDS
def test_printed_address_with_one_wrong_digit_is_almost_always_refused(
    draw: Callable[[], list[bytes]], parse: Callable[[str], bytes]
) -> None:
    generator = random.Random(SEED)
    texts = [mistype(format_address(address), generator) for address in draw() for _ in range(5)]
    assert count_refusals(parse, texts) >= 0.999 * len(texts)


def test_most_wrong_digits_are_refused_even_without_a_checksum() -> None:
    generator = random.Random(SEED)
    texts = [mistype("0x" + address.hex(), generator).lower() for address in draw_accounts()]
    assert count_refusals(parse_address, texts) >= 0.92 * COUNT  # One in 16 of all values is a public key.


def test_checksum_of_an_ethereum_address_is_that_of_eth_utils() -> None:
    for address in draw_ethereum_addresses():
        assert format_address(address) == to_checksum_address(address)


@pytest.mark.parametrize("text", ["", "0x", "0x" + "a" * 63, "0x" + "g" * 64, "0x" + "a" * 64 + "\n", "0X" + "a" * 64])
def test_malformed_address_is_refused_with_its_field(text: str) -> None:
    with pytest.raises(LocalError, match=r"^--to: ") as caught:
        parse_address(text, "--to")
    assert caught.value.check == "address.format"


def test_time_is_accepted_in_its_unit_and_refused_in_the_other_with_the_right_value() -> None:
    generator = random.Random(SEED)
    for _ in range(COUNT):
        seconds = generator.randrange(1_600_000_000, 8_000_000_000)
        milliseconds = 1_000 * seconds + generator.randrange(1_000)
        check_seconds(seconds, "deadline")
        check_milliseconds(milliseconds, "low_ms")
        with pytest.raises(LocalError) as caught:
            check_seconds(milliseconds, "deadline")
        assert str(caught.value).endswith(f"is in seconds; write {seconds}")
        with pytest.raises(LocalError) as caught:
            check_milliseconds(seconds, "low_ms")
        assert str(caught.value).endswith(f"is in milliseconds; write {seconds}000")


@pytest.mark.parametrize("per_second", [10**6, 10**9])
@pytest.mark.parametrize("seconds", [1_500_000_000, 1_800_000_000, 3_999_999_999])
def test_time_in_microseconds_or_nanoseconds_is_refused_with_the_right_value(per_second: int, seconds: int) -> None:
    with pytest.raises(LocalError, match=f"^deadline: .*write {seconds}$"):
        check_seconds(seconds * per_second, "deadline")
    with pytest.raises(LocalError, match=f"^low_ms: .*write {seconds}000$"):
        check_milliseconds(seconds * per_second, "low_ms")


@pytest.mark.parametrize("check", [check_seconds, check_milliseconds])
def test_open_bounds_are_accepted_in_both_units(check: Callable[[int, str], None]) -> None:
    for bound in (0, 2**40, 2**53 - 1, 1_000 * 2**53 - 1, 2**63 - 1, 2**64 - 1):
        check(bound, "bound")
