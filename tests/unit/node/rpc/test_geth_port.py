"""What a user pays for the time that geth takes."""

from itertools import count
from unittest.mock import AsyncMock, Mock

import pytest
from trio.testing import MockClock

from sequencer.node.http import cpu_budget
from sequencer.node.rpc.eth.sources.geth.port import GethPort


@pytest.mark.parametrize(
    ("method", "is_charged"), [("eth_blockNumber", False), ("eth_getBalance", False), ("eth_call", True)]
)
async def test_slow_answer_is_charged_only_if_the_caller_can_have_caused_it(
    monkeypatch: pytest.MonkeyPatch, autojump_clock: MockClock, method: str, is_charged: bool
) -> None:
    seconds = count()
    monkeypatch.setattr(
        cpu_budget, "time", Mock(perf_counter=lambda: next(seconds), thread_time=lambda: 0, process_time=lambda: 0)
    )
    metrics = Mock()
    cpu_budget.CURRENT_METER.set(cpu_budget.Meter(cpu_budget.CpuBudget(1, metrics), "user", method=method))
    geth = Mock(read=AsyncMock(return_value=(1, ["0x1"])))
    port = GethPort(geth, Mock(wait_until_current=AsyncMock(return_value=1)))

    assert await port.call(method, []) == "0x1"
    assert metrics.cpu_seconds.inc.called == is_charged
