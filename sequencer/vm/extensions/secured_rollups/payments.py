"""Relate the steps of a validity rollup to the payments that its circuit runs (Z1, Z3).

A prover needs the order of the leaves in the circuit's tree, so the rollup's state records the keys that steps have
created. A key of the genesis appears too if a step empties it and another one fills it again.

    leaves                 the number of such keys
    leaf/<index>           each one, in the order of their creation
    has_leaf/<state key>   1 for each
"""

from collections.abc import Iterator

from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.items.assets import BALANCE_PREFIX, make_balance_key
from sequencer.protocol.items.extensions.payments import Movement, read_movement
from sequencer.protocol.items.extensions.steps import Step
from sequencer.protocol.primitives import RollupId, StateValue
from sequencer.protocol.state.state_tree import StateTree, Writes

LEAF_COUNT_KEY = "leaves"
LEAF_PREFIX = "leaf/"
HAS_LEAF_PREFIX = "has_leaf/"


def find_movement(step: Step, rollup: RollupId) -> Movement:
    """Return the balances that a step of this validity rollup changes if it is not void."""
    if step.bundle is None:
        assert step.transfer is not None
        return Movement(None, make_balance_key(step.transfer.asset, step.transfer.to), step.transfer.amount)
    movement = read_movement(next(leg for leg in step.bundle.legs if leg.rollup == rollup))
    assert movement is not None, "the stateless checks admit only payments"
    return movement


def record_leaves(state: StateTree, writes: Writes) -> Writes:
    """Return a payment's writes, with the records of a balance that it creates."""
    for key in writes:
        if state.get(key) is None and state.get(HAS_LEAF_PREFIX + key) is None:
            count = _read_amount(state.get(LEAF_COUNT_KEY))
            return {
                **writes,
                f"{LEAF_PREFIX}{count}": key.encode(),
                HAS_LEAF_PREFIX + key: 1,
                LEAF_COUNT_KEY: count + 1,
            }
    return writes


def count_balances(rollup: Rollup, state: StateTree) -> int:
    """Return the number of balances that `iterate_balances` can list."""
    return len(rollup.state) + _read_amount(state.get(LEAF_COUNT_KEY))


def iterate_balances(rollup: Rollup, state: StateTree, positions: range) -> Iterator[tuple[str, int]]:
    """Yield the balances at some positions of a list of the genesis keys followed by the created keys."""
    for position in positions:
        if position < len(rollup.state):
            key = rollup.state[position][0]
        else:
            created = state.get(f"{LEAF_PREFIX}{position - len(rollup.state)}")
            assert isinstance(created, bytes)
            key = created.decode()
        if key.startswith(BALANCE_PREFIX):
            yield key, _read_amount(state.get(key))


def _read_amount(value: StateValue | None) -> int:
    return value if isinstance(value, int) else 0
