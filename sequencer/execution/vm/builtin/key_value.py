"""Set, delete and add under kv/: the operations that every machine understands.

set(key, value)       value: an amount or bytes; 0 and empty delete
delete(key)           an absent key stays absent
add(key, amount)      exports `value`, the new amount
Keys are given whole, as kv/color. Nobody owns a key: any signer may write it.
"""

from __future__ import annotations

from sequencer.errors import DecodeError
from sequencer.execution.vm.builtin.context import LegContext, Revert, Value, expect_count, parse_argument
from sequencer.types.bundle import read_key

KV_PREFIX = "kv/"


def set_value(state: LegContext, arguments: tuple[Value, ...]) -> None:
    """Make the key hold the value."""
    expect_count(arguments, 2)
    key, value = _parse_kv_key(arguments), arguments[1]
    if isinstance(value, str):
        raise Revert("BAD_ARGUMENT", "argument 1 is int or bytes", "str")
    state.set(key, value)


def delete(state: LegContext, arguments: tuple[Value, ...]) -> None:
    """Make the key absent."""
    expect_count(arguments, 1)
    state.set(_parse_kv_key(arguments), None)


def add(state: LegContext, arguments: tuple[Value, ...]) -> None:
    """Add to the amount that the key holds."""
    expect_count(arguments, 2)
    key, amount = _parse_kv_key(arguments), parse_argument(arguments, 1, int)
    total = state.get_amount(key) + amount
    state.set(key, total)
    state.outputs["value"] = total


def _parse_kv_key(arguments: tuple[Value, ...]) -> str:
    key = parse_argument(arguments, 0, str)
    try:
        read_key(key, "key")
    except DecodeError as error:
        raise Revert("BAD_KEY", error.reason, repr(key)) from None
    if not key.startswith(KV_PREFIX) or key == KV_PREFIX:
        raise Revert("BAD_KEY", "a key under kv/", repr(key))
    return key


OPERATIONS = {"add": add, "delete": delete, "set": set_value}
