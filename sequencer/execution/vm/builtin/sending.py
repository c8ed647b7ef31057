"""Send an amount to an account on another rollup, where it is delivered later. # A19

send(destination, asset, to, amount)     from the leg's signer; exports `amount`
What was sent is in flight until a DELIVER item brings it: exactly once, at no fixed time.
"""

from __future__ import annotations

from sequencer.execution.vm.builtin.context import (
    LegContext,
    Revert,
    Value,
    expect_count,
    parse_address,
    parse_amount,
    parse_argument,
    parse_asset,
)
from sequencer.execution.vm.builtin.transfer import debit
from sequencer.types.cross_rollup import CrossRollupMessage
from sequencer.types.primitives import RollupId

SEND = "send"


def send(state: LegContext, arguments: tuple[Value, ...]) -> None:
    """Take an amount of at least 1 from the signer and put a message into the outbox."""
    expect_count(arguments, 4)
    destination = _parse_destination(state, arguments)
    asset, to, amount = parse_asset(arguments, 1), parse_address(arguments, 2), parse_amount(arguments, 3)
    debit(state, asset, amount)
    origin = state.origin
    place = (origin.bundle_id, origin.leg, state.operation_index)
    state.send(CrossRollupMessage(origin.rollup, destination, asset, state.signer, to, amount, *place))
    state.outputs["amount"] = amount


def _parse_destination(state: LegContext, arguments: tuple[Value, ...]) -> RollupId:
    """Return the first argument; reverts unless it is another rollup whose machine could send the amount on."""
    destination = parse_argument(arguments, 0, int)
    if destination == state.origin.rollup or SEND not in state.origin.operations_by_rollup.get(destination, ()):
        raise Revert("BAD_DESTINATION", "the id of another rollup that has balances", str(destination))
    return destination


OPERATIONS = {SEND: send}
