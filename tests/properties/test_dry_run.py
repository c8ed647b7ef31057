"""On random logs, a dry run predicts exactly the result of executing the bundle next."""

from __future__ import annotations

from itertools import pairwise

from hypothesis import given, settings
from hypothesis import strategies as st

from sequencer.protocol.items.item import CheckedItem, SignedBundle
from sequencer.protocol.items.outcome import Status
from sequencer.vm.interface import LegFailure
from tests.support.core.execution import EngineHarness
from tests.support.core.random_log import make_log

SEEDS = st.integers(0, 2**32 - 1)


Result = tuple[Status, str, int, tuple[LegFailure, ...]]
"""Status, reason, fee and failures."""


def list_items(seed: int) -> list[tuple[bytes, CheckedItem]]:
    """Return the items of a random log as a flat list."""
    return [one for block in make_log(seed) for one in block]


def predict(harness: EngineHarness, checked: CheckedItem) -> Result | None:
    """Return the dry run's result, or None if the item is not a bundle."""
    if not isinstance(checked, SignedBundle):
        return None
    check = harness.engine.dry_run(checked.bundle)
    return check.status, check.reason, check.fee, check.failures


def execute(harness: EngineHarness, item: tuple[bytes, CheckedItem]) -> Result:
    """Execute the item in its own block and return its result."""
    result = harness.execute_items([item], step_ms=1).results[0]
    failures = harness.engine.get_failures(result.item_id) if result.status is Status.ABORT else ()
    return result.status, result.reason, result.fee, failures


@settings(max_examples=12)
@given(SEEDS)
def test_A8_dry_run_equals_execution(seed: int) -> None:
    harness = EngineHarness()
    for item in list_items(seed):
        predicted = predict(harness, item[1])
        assert predicted in (None, execute(harness, item)), f"seed {seed}"


def test_stale_prediction_can_be_wrong() -> None:
    """This shows that the logs contain bundles whose results depend on the preceding item."""
    changed = 0
    for seed in range(3):
        harness, items = EngineHarness(), list_items(seed)
        for item, following in pairwise(items):
            early = predict(harness, following[1])
            execute(harness, item)
            changed += early != predict(harness, following[1])
    assert changed > 0
