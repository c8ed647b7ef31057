"""The counts that a node exports reach the search for leaks."""

from unittest.mock import Mock

import pytest
from prometheus_client import generate_latest

from sequencer.node.monitoring.queue_metrics import QueueCollector
from sequencer.node.peers.event_queue import EventQueue
from sequencer.protocol.host.events import ItemsSubmitted
from sequencer.testing import rpc
from sequencer.testing.checker.leaks import read_undrained_queues

URL = "http://127.0.0.1"


def test_queue_is_reported_until_it_has_drained(monkeypatch: pytest.MonkeyPatch) -> None:
    events = EventQueue()
    collector = QueueCollector()
    collector.add(events.get_queue_sizes)
    monkeypatch.setattr(rpc, "send", lambda *_, **__: (200, generate_latest(collector)))
    events.put_nowait(ItemsSubmitted(1, (b"item",)))
    assert set(read_undrained_queues(URL) or ()) == {"events", "event_bytes"}
    assert read_undrained_queues(URL, among=["events"]) == {"events": 1}
    events.pop()
    assert read_undrained_queues(URL) == {}


@pytest.mark.parametrize("status", [200, 404])
def test_node_without_the_metric_does_not_count_as_drained(monkeypatch: pytest.MonkeyPatch, status: int) -> None:
    monkeypatch.setattr(rpc, "send", Mock(return_value=(status, b"")))
    assert read_undrained_queues(URL) is None
