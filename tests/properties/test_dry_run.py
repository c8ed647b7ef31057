"""On random logs, a dry run predicts exactly the result of executing the bundle next."""

from itertools import pairwise

import pytest

from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.items.outcome import Status
from sequencer.testing.simulation.log_fuzzer.log import make_log
from sequencer.vm.interface import LegFailure
from tests.support.core.execution import EngineHarness

Result = tuple[Status, str, int, tuple[LegFailure, ...]]
"""Status, reason, fee and failures."""


def list_items(seed: int) -> list[tuple[bytes, CheckedItem]]:
    """Return the items of a random log as a flat list."""
    return [item for block in make_log(seed).blocks for item in block.items]


def predict(harness: EngineHarness, checked: CheckedItem) -> Result | None:
    """Return the dry run's result, or None if the item is not a bundle."""
    if not isinstance(checked, SignedBundle):
        return None
    check = harness.engine.predictor.dry_run(checked.bundle)
    return check.status, check.reason, check.fee, check.failures


def execute(harness: EngineHarness, item: tuple[bytes, CheckedItem]) -> Result:
    """Execute the item in its own block and return its result."""
    result = harness.execute_items([item], step_ms=1).results[0]
    failures = (
        harness.engine.state.items.explanations.get_failures(result.item_id) if result.status is Status.ABORT else ()
    )
    return result.status, result.reason, result.fee, failures


@pytest.mark.parametrize("seed", range(6))
def test_A8_dry_run_equals_execution(seed: int) -> None:
    harness = EngineHarness(make_log(seed).genesis)
    for item in list_items(seed):
        predicted = predict(harness, item[1])
        assert predicted in (None, execute(harness, item)), f"seed {seed}"


def test_stale_prediction_can_be_wrong() -> None:
    """This shows that the logs contain bundles whose results depend on the preceding item."""
    changed = 0
    for seed in range(3):
        harness = EngineHarness(make_log(seed).genesis)
        for item, following in pairwise(list_items(seed)):
            early = predict(harness, following[1])
            execute(harness, item)
            changed += early != predict(harness, following[1])
    assert changed > 0
