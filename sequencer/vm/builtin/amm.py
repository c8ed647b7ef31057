"""Operations of the `amm` VM, a constant-product market maker with a 0.3% fee.

The pool of assets a < b stores its reserves under `pool/<a>-<b>/<asset>`. Pools issue no shares, so liquidity cannot be
withdrawn.
"""

from sequencer.vm.builtin.context import (
    LegContext,
    Revert,
    Value,
    expect_count,
    parse_amount,
    parse_argument,
    parse_asset,
)
from sequencer.vm.builtin.transfer import credit, debit

FEE_BASIS_POINTS = 30
BASIS = 10_000


def make_reserve_key(asset: str, other: str) -> str:
    """Return the key of the reserve of `asset` in the pool that pairs it with `other`."""
    low, high = sorted((asset, other))
    return f"pool/{low}-{high}/{asset}"


def compute_amount_out(reserve_in: int, reserve_out: int, amount_in: int) -> int:
    """Return a swap's output after the fee, rounded down so that the product of the reserves never decreases."""
    net = amount_in - amount_in * FEE_BASIS_POINTS // BASIS
    return reserve_out * net // (reserve_in + net)


def swap(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """`swap(asset_in, asset_out, amount_in, min_out)` trades against the pool and outputs `out`."""
    expect_count(arguments, 4)
    asset_in, asset_out = _parse_pair(arguments)
    amount_in = parse_amount(arguments, 2)
    min_out = parse_argument(arguments, 3, int)
    key_in = make_reserve_key(asset_in, asset_out)
    key_out = make_reserve_key(asset_out, asset_in)
    reserve_in = context.get_amount(key_in)
    reserve_out = context.get_amount(key_out)
    if reserve_in == 0 or reserve_out == 0:
        context.fail("NO_POOL", f"reserves under {key_in} and {key_out}", f"{reserve_in} and {reserve_out}")
    out = compute_amount_out(reserve_in, reserve_out, amount_in)
    if out < max(min_out, 1):
        context.fail("SLIPPAGE", f"out at least {max(min_out, 1)}", str(out))
    debit(context, asset_in, amount_in)
    context.set(key_in, reserve_in + amount_in)
    context.set(key_out, reserve_out - out)
    credit(context, asset_out, context.signer, out)
    context.outputs["out"] = out


def add_liquidity(context: LegContext, arguments: tuple[Value, ...]) -> None:
    """`add_liquidity(asset_a, asset_b, amount_a, amount_b)` moves the signer's funds into a new or existing pool."""
    expect_count(arguments, 4)
    asset_a, asset_b = _parse_pair(arguments)
    amount_a = parse_amount(arguments, 2)
    amount_b = parse_amount(arguments, 3)
    for asset, other, amount in ((asset_a, asset_b, amount_a), (asset_b, asset_a, amount_b)):
        debit(context, asset, amount)
        key = make_reserve_key(asset, other)
        context.set(key, context.get_amount(key) + amount)


def _parse_pair(arguments: tuple[Value, ...]) -> tuple[str, str]:
    first = parse_asset(arguments, 0)
    second = parse_asset(arguments, 1)
    if first == second:
        raise Revert("BAD_ARGUMENT", "two different assets", repr(first))
    return first, second


OPERATIONS = {"add_liquidity": add_liquidity, "swap": swap}
ASSET_POSITIONS = dict.fromkeys(OPERATIONS, (0, 1))
"""The indexes of each operation's arguments that name an asset."""
