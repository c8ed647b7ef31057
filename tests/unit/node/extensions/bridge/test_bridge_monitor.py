"""The bridge's health problems and their causes, in virtual time."""

from types import SimpleNamespace
from typing import Any

import trio
from trio.testing import MockClock

from sequencer.node.extensions.bridge.monitor import Anchoring, BridgeMonitor
from sequencer.node.home.config import L1Settings

DAY = 86_400


class Bridge:
    """A monitor of a bridge that works until a test changes its parts."""

    def __init__(self, clock: MockClock, has_reader: bool = True, **settings: Any) -> None:
        self._clock = clock
        self.finalized = SimpleNamespace(inbox_count=0, anchored_epochs=0, block=SimpleNamespace(number=7), seen_at=0)
        self.reader: Any = SimpleNamespace(
            finalized=self.finalized, error=None, freeze_delay=7 * DAY, freezable_in_seconds=7 * DAY
        )
        self.missing: list[str] = []
        self.inbox: Any = SimpleNamespace(
            executed_count=0,
            position=SimpleNamespace(entry_count=0),
            halt_reason=None,
            list_missing_signers=lambda: self.missing,
        )
        self.relayer: Any = SimpleNamespace(problem=None)
        self.anchoring = Anchoring(0, 0, False)
        parts: list[Any] = [self.inbox, lambda: self.anchoring, self.reader if has_reader else None, self.relayer]
        self._monitor = BridgeMonitor(L1Settings(**settings), 3_600, *parts)

    def check_after(self, seconds: float, is_finalizing: bool = True) -> dict[str, str]:
        self.finalized.seen_at = trio.current_time() + seconds * is_finalizing
        list(self._monitor.check())
        self._clock.jump(seconds)
        return {problem.value: cause for problem, cause in self._monitor.check()}


async def test_stuck_inbox_is_reported_with_its_current_cause(mock_clock: MockClock) -> None:
    bridge = Bridge(mock_clock)
    assert bridge.check_after(DAY) == {}
    bridge.reader.error = "HTTP 429"
    assert bridge.check_after(30) == {}
    bridge.reader.error = "HTTP 503"
    assert "HTTP 503" in (bridge.check_after(31))["inbox_stuck"]
    bridge.reader.error = None
    bridge.missing = ["val2", "val3"]
    bridge.finalized.inbox_count = bridge.inbox.position.entry_count = 5
    assert "val2, val3" in (bridge.check_after(61))["inbox_stuck"]
    for bridge.inbox.executed_count in range(1, 6):
        assert bridge.check_after(50) == {}
    assert set(bridge.check_after(DAY, is_finalizing=False)) == {"inbox_stuck"}


async def test_validator_without_an_endpoint_names_the_setting(mock_clock: MockClock) -> None:
    assert "l1.url" in (Bridge(mock_clock, has_reader=False).check_after(61))["inbox_stuck"]


async def test_missing_checkpoint_is_reported_before_the_freeze_nears(mock_clock: MockClock) -> None:
    bridge = Bridge(mock_clock)
    bridge.anchoring = Anchoring(1, 0, False)
    bridge.relayer.problem = "the fee cap is 50 gwei"
    assert bridge.check_after(1_800) == {}
    assert "fee cap" in (bridge.check_after(1_801))["checkpoints_stuck"]
    bridge.reader.freezable_in_seconds = 3 * DAY
    assert set(bridge.check_after(1)) == {"checkpoints_stuck", "freeze_near"}
    bridge.finalized.anchored_epochs = 1
    bridge.reader.freezable_in_seconds = 6 * DAY
    assert bridge.check_after(DAY) == {}
    bridge.anchoring = Anchoring(9, 1, True)
    assert set(bridge.check_after(DAY)) == {"bridge_frozen"}


async def test_validator_of_a_network_that_has_abandoned_its_l1_is_healthy(mock_clock: MockClock) -> None:
    bridge = Bridge(mock_clock, has_reader=False, abandoned=True)
    bridge.anchoring = Anchoring(9, 0, False)
    assert bridge.check_after(DAY) == {}
