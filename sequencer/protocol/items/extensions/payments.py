"""The stateless rule that a validity rollup only makes payments (Z1)."""

from typing import NamedTuple

from sequencer.protocol.items.assets import ETHER, make_balance_key
from sequencer.protocol.items.bundle import (
    MINT,
    SEND,
    WITHDRAW,
    Bundle,
    HeightWindow,
    Leg,
    Operation,
    OutputReference,
    TimeWindow,
)
from sequencer.protocol.items.extensions.steps import MIN_WITHDRAWAL_GWEI
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import RollupId

AMOUNT_LIMIT = 1 << 62
"""Every amount on a validity rollup, and the supply of every asset, is below this."""
TRANSFER = "transfer"


class Movement(NamedTuple):
    """The state keys of the balances that an operation debits and credits."""

    payer: str | None
    recipient: str | None
    amount: int | OutputReference


def read_movement(leg: Leg) -> Movement | None:
    """Return what a leg pays, or None unless it is one `transfer`, `mint`, `send` or `withdraw`."""
    match leg.operations:
        case (Operation(name, (str(asset), bytes(to), int() | OutputReference() as amount)),) if name in (
            TRANSFER,
            MINT,
        ):
            payer = make_balance_key(asset, leg.signer) if name == TRANSFER else None
            return Movement(payer, make_balance_key(asset, to), amount)
        case (Operation(name, (int(), str(asset), bytes(), int() | OutputReference() as amount)),) if name == SEND:
            return Movement(make_balance_key(asset, leg.signer), None, amount)
        case (Operation(name, (bytes(), int() | OutputReference() as amount)),) if name == WITHDRAW:
            return Movement(make_balance_key(ETHER, leg.signer), None, amount)
    return None


def check_payment(bundle: Bundle, rollup: RollupId) -> Rejection | None:
    """Return a rejection unless the bundle's part on this validity rollup is one payment."""
    index, *others = (index for index, leg in enumerate(bundle.legs) if leg.rollup == rollup)
    leg = bundle.legs[index]
    path = f"item.body.legs[{index}]"
    if others:
        detail = "must not be a second leg on a validity rollup; send each payment in a bundle of its own"
        return Rejection(Reason.MALFORMED, f"item.body.legs[{others[0]}]", detail)
    if not all(isinstance(condition, HeightWindow | TimeWindow) for condition in leg.conditions):
        return Rejection(Reason.MALFORMED, f"{path}.conditions", "must be height or time windows on a validity rollup")
    if (movement := read_movement(leg)) is None:
        forms = "transfer(asset, to, amount), mint(asset, to, amount), send(destination, asset, to, amount)"
        detail = f"must be one of {forms} and withdraw(payee, amount) on a validity rollup"
        return Rejection(Reason.MALFORMED, f"{path}.operations", detail)
    least = MIN_WITHDRAWAL_GWEI if leg.operations[0].name == WITHDRAW else 1
    if isinstance(movement.amount, int) and not least <= movement.amount < AMOUNT_LIMIT:
        detail = f"must end with an amount of {least}..{AMOUNT_LIMIT - 1} on a validity rollup"
        return Rejection(Reason.MALFORMED, f"{path}.operations[0].arguments", detail)
    return None
