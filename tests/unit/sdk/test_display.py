"""The SDK's results print their meaning first, shorten their bytes and hide their secrets."""

import dataclasses
import inspect
from collections.abc import Iterator
from typing import Any, get_args, get_type_hints

import msgspec
import pytest

from sequencer import sdk
from sequencer.api.results.state import DevAccount
from sequencer.protocol import light
from sequencer.sdk import bridge, evm, private_rollups
from sequencer.sdk.private_rollups.entries import SealedTransaction

SECRET = bytes(range(200, 232))


def list_classes(annotation: Any) -> Iterator[type]:
    if isinstance(annotation, type):
        yield annotation
    for argument in get_args(annotation):
        yield from list_classes(argument)


def list_results() -> Iterator[type]:
    """Yield the classes that the SDK's public functions and methods return."""
    for package in (sdk, evm, bridge, private_rollups, light):
        for name in package.__all__:
            exported = getattr(package, name)
            members = vars(exported).values() if isinstance(exported, type) else [exported]
            for function in filter(inspect.isfunction, members):
                if not function.__name__.startswith("_"):
                    yield from list_classes(get_type_hints(function).get("return"))


def test_every_result_that_has_more_than_numbers_is_readable() -> None:
    results = set(list_results())
    assert {sdk.VerifiedReceipt, sdk.FinalBlock, evm.Outcome} <= results
    unreadable = []
    for result in results:
        has_fields = dataclasses.is_dataclass(result) or issubclass(result, msgspec.Struct | tuple)
        if has_fields and result.__repr__.__qualname__ != sdk.VerifiedReceipt.__repr__.__qualname__:
            unreadable += [result for hint in get_type_hints(result).values() if hint not in (int, float, str)]
    assert unreadable == []


@pytest.mark.parametrize(
    ("value", "text"),
    [
        (b"", "b''"),
        (b"blue", "b'blue'"),
        (b"\x1b\xff", "0x1bff"),
        ((42).to_bytes(32), "0x00000000…002a"),
        ({"key": [b"a" * 99]}, "{'key': [0x61616161…6161 (99 bytes)]}"),
        ([0] * 20, f"[{'0, ' * 16}and 4 more]"),
    ],
)
def test_outcome_comes_first_and_nested_values_are_shortened(value: object, text: str) -> None:
    printed = repr(sdk.Completion(bytes(32), value, sdk.Fate.FINAL, sdk.Status.ABORT, "CONTENDED", 7))
    assert printed.startswith("Completion(fate=FINAL, status=ABORT, reason='CONTENDED', ")
    assert f"tag={text}, " in printed


def test_ethereum_outcome_starts_with_the_revert_reason() -> None:
    leg = evm.LegResult(chain_id=901, gas_used=1, error="sold out", output=bytes(100), gas_estimate=0)
    assert "sold out" in repr(evm.Outcome(False, "NO:evm-a:REVERT@legs[0]", (leg,)))[:80]


@pytest.mark.parametrize(
    "holder",
    [
        sdk.Account(SECRET),
        DevAccount("alice", bytes(32), SECRET),
        evm.Call("evm-a", bytes(20), key=SECRET),
        SealedTransaction(bytes(64), SECRET),
        sdk.PrivateKeys(sdk.Ed25519Signer(SECRET), SECRET, SECRET),
    ],
)
def test_secret_is_not_printed_even_inside_another_result(holder: object) -> None:
    printed = repr(holder) + repr(sdk.Completion(bytes(32), holder, sdk.Fate.UNKNOWN, None, "", None))
    assert SECRET[:4].hex() not in printed
    assert "\\x" not in printed
