"""A watcher waits for pruned blocks only while it gains on the chain."""

import pytest

from sequencer.replica.extensions.block_preference import GRACE_MS, BlockPreference


@pytest.mark.parametrize(("speed", "waits"), [(0, False), (1, False), (2, True)])
def test_W13_slow_peer_cannot_keep_a_watcher_from_state_sync(speed: int, waits: bool) -> None:
    preference = BlockPreference()
    later_ms = 10 * GRACE_MS
    assert preference.should_wait(0, 0)
    assert preference.should_wait(later_ms, speed * later_ms) is waits
    preference.reset()
    assert preference.should_wait(later_ms, 0)
