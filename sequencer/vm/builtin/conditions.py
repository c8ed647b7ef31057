"""Evaluation of the preconditions that a leg checks before its operations run.

A false condition reverts the leg and so aborts its bundle (A5). Conditions only read state, except that `NonceIs` also
increments the nonce (A6).
"""

from sequencer.protocol.items.bundle import AtLeast, Condition, Equals, HeightWindow, InRange, NonceIs, TimeWindow
from sequencer.protocol.primitives import Address, StateValue
from sequencer.vm.builtin.context import LegContext, Revert

NONCE_PREFIX = "nonce/"
UNREACHABLE_HEIGHT = 1 << 52
"""No chain gets this long. The SDK makes a bundle unique with a window from 0 to a random height above it."""
MAX_SHOWN_BYTES = 32
"""Longer values are truncated in explanations, which are held in memory."""


def make_account_nonce_key(account: Address) -> str:
    """Return the key of an account's nonce in a rollup's state."""
    return NONCE_PREFIX + account.hex()


def holds_in_every_block(window: HeightWindow | TimeWindow) -> bool:
    """Return whether a window includes every height that a chain can reach (A14n)."""
    return isinstance(window, HeightWindow) and window.low == 0 and window.high >= UNREACHABLE_HEIGHT


def check_condition(condition: Condition, context: LegContext) -> None:
    """Raise `Revert` with the condition's failure code unless the condition holds."""
    match condition:
        case Equals(key, value):
            _check_equals(context.get(key), value)
        case AtLeast(key, low):
            _check_at_least(context.get_amount(key), low)
        case InRange(key, low, high):
            _check_within("OUT_OF_RANGE", context.get_amount(key), low, high)
        case NonceIs(account, nonce):
            _consume_nonce(context, account, nonce)
        case HeightWindow() if holds_in_every_block(condition):
            pass  # The leg does not read its block, and so can get an early verdict.
        case HeightWindow(low, high):
            _check_within("OUTSIDE_HEIGHTS", context.block.height, low, high)
        case TimeWindow(low_ms, high_ms):
            _check_within("OUTSIDE_TIMES", context.block.time_ms, low_ms, high_ms)


def _check_equals(actual: StateValue | None, value: StateValue | None) -> None:
    if actual != value:
        raise Revert("NOT_EQUAL", _format_value(value), _format_value(actual))


def _check_at_least(actual: int, low: int) -> None:
    if actual < low:
        raise Revert("TOO_LOW", f"at least {low}", str(actual))


def _check_within(code: str, actual: int, low: int, high: int) -> None:
    if not low <= actual <= high:
        raise Revert(code, f"{low}..{high}", str(actual))


def _consume_nonce(context: LegContext, account: Address, nonce: int) -> None:
    """Check and increment a nonce. Only its owner may do so, or anyone could invalidate the owner's bundles."""
    if account != context.signer:
        raise Revert("NOT_SIGNER", f"the leg's signer {context.signer.hex()}", account.hex())
    key = make_account_nonce_key(account)
    actual = context.get_amount(key)
    if actual != nonce:
        context.fail("WRONG_NONCE", str(nonce), str(actual))
    context.set(key, nonce + 1)


def _format_value(value: StateValue | None) -> str:
    """Format a value as the JSON API does: decimal, 0x-prefixed hex or null."""
    if value is None:
        return "null"
    if isinstance(value, int):
        return str(value)
    return f"0x{value[:MAX_SHOWN_BYTES].hex()}" + ("…" if len(value) > MAX_SHOWN_BYTES else "")
