"""The simulator notices a lane that its own certificates keep throttled."""

from collections import Counter
from unittest.mock import Mock

import pytest

from sequencer.ordering.lanes.spam import WINDOW_BLOCKS, ItemClass
from sequencer.testing.simulation.checkers.throttling import ThrottleChecker


@pytest.mark.parametrize(("stale", "effective", "reported"), [(28, 2, [3]), (28, 12, []), (4, 0, [])])
def test_burst_of_stale_certificates_is_reported_if_it_exceeds_the_allowance(stale, effective, reported):
    checker = ThrottleChecker(Mock())
    burst = Counter({(3, ItemClass.DUPLICATE): stale, (3, ItemClass.ADMITTED): 8, (0, ItemClass.RELAYED): effective})
    blocks = [burst] + [Counter()] * WINDOW_BLOCKS
    assert [lane for block in blocks for lane in checker.add_block(block)] == reported
