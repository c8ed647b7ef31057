"""Cases for secured-rollups.md."""

from collections.abc import Iterator

from sequencer_spec.generators.case import Case
from sequencer_spec.generators.execution.secured_rollups.challenges import CHALLENGES
from sequencer_spec.generators.execution.secured_rollups.finality import FINALITY
from sequencer_spec.generators.execution.secured_rollups.steps import STEPS
from sequencer_spec.generators.execution.secured_rollups.window_clock import WINDOW_CLOCK


def list_cases() -> Iterator[Case]:
    """Build the cases."""
    for suite in (STEPS, FINALITY, CHALLENGES, WINDOW_CLOCK):
        yield from suite.list_cases()
