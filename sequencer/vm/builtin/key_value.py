"""Operations of the `key_value` VM, which every built-in VM includes.

`set`, `delete` and `add` write keys under `kv/`. These keys have no owner, so any signer may write them.

`read` and the `require_*` operations express conditions that span rollups. For example, two legs can each read a
balance, and a third can reference both outputs and require a minimum sum (A15).
"""

from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.bundle import validate_key
from sequencer.vm.builtin.context import LegContext, Revert, Value, expect_count, parse_argument

KV_PREFIX = "kv/"


def set_value(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """`set(key, value)` stores an integer or bytes. Zero and empty bytes delete the key."""
    expect_count(arguments, 2)
    key = _parse_kv_key(arguments)
    value = arguments[1]
    if isinstance(value, str):
        raise Revert("BAD_ARGUMENT", "argument 1 is int or bytes", "str")
    context.set(key, value)


def delete(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """`delete(key)` removes the key if it exists."""
    expect_count(arguments, 1)
    context.set(_parse_kv_key(arguments), None)


def add(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """`add(key, integer)` increments the key and outputs the result as `value`."""
    expect_count(arguments, 2)
    key = _parse_kv_key(arguments)
    amount = parse_argument(arguments, 1, int)
    total = context.get_amount(key) + amount
    context.set(key, total)
    context.outputs["value"] = total


def read(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """`read(key)` outputs the amount under any key as `value`, or 0 if the key is absent."""
    expect_count(arguments, 1)
    context.outputs["value"] = context.get_amount(_parse_key(arguments))


def require_at_least(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """`require_at_least(minimum, value, ...)` reverts if the sum of the values is below the minimum."""
    minimum, total = _parse_bound_and_sum(arguments)
    if total < minimum:
        raise Revert("BELOW_MINIMUM", f"a sum of at least {minimum}", str(total))


def require_at_most(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """`require_at_most(maximum, value, ...)` reverts if the sum of the values is above the maximum."""
    maximum, total = _parse_bound_and_sum(arguments)
    if total > maximum:
        raise Revert("ABOVE_MAXIMUM", f"a sum of at most {maximum}", str(total))


def require_equal(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """`require_equal(a, b)` reverts if the two integers differ."""
    expect_count(arguments, 2)
    first = parse_argument(arguments, 0, int)
    second = parse_argument(arguments, 1, int)
    if first != second:
        raise Revert("VALUES_DIFFER", str(first), str(second))


def _parse_bound_and_sum(arguments: tuple[Value, ...]) -> tuple[int, int]:
    if len(arguments) < 2:
        raise Revert("BAD_ARGUMENT", "a bound and at least one value", f"{len(arguments)} arguments")
    bound, *values = (parse_argument(arguments, index, int) for index in range(len(arguments)))
    return bound, sum(values)


def _parse_key(arguments: tuple[Value, ...]) -> str:
    key = parse_argument(arguments, 0, str)
    try:
        validate_key(key, "key")
    except DecodeError as error:
        raise Revert("BAD_KEY", error.reason, repr(key)) from None
    return key


def _parse_kv_key(arguments: tuple[Value, ...]) -> str:
    key = _parse_key(arguments)
    if not key.startswith(KV_PREFIX) or key == KV_PREFIX:
        raise Revert("BAD_KEY", "a key under kv/", repr(key))
    return key


OPERATIONS = {
    "add": add,
    "delete": delete,
    "read": read,
    "require_at_least": require_at_least,
    "require_at_most": require_at_most,
    "require_equal": require_equal,
    "set": set_value,
}
"""The operations `set`, `delete`, `add`, `read` and `require_*`. Any signer can write the keys under `kv/`."""
