"""Tests of the amplification checker, and of crashes between two effects."""

import pytest

from sequencer.protocol.host.effects import Send
from sequencer.protocol.host.peer_messages import Batches, GetBatches, GetBlockHeaders, PeerMessage, SyncRequest
from sequencer.protocol.parameters import Parameters
from sequencer.testing.simulation.checkers.amplification import MAX_REQUESTS, WINDOW_RETRIES, AmplificationChecker
from sequencer.testing.simulation.faults.clocks import RATES
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND
from tests.support.core.checkers import CheckerHarness, make_batch

pytestmark = pytest.mark.release

A = bytes([1]) * 32
RESPONSE = Batches(2, (make_batch(2, 3), make_batch(2, 2)))
REQUEST = GetBatches(2, A, 2, 3)
WINDOW_US = WINDOW_RETRIES * Parameters().fetch_retry_ms * MILLISECOND
"""The period in which a node may request one object `MAX_REQUESTS` times."""


def make_harness() -> CheckerHarness:
    harness = CheckerHarness()
    harness.observers.add(AmplificationChecker(harness.history, 4))
    return harness


def send_request(harness: CheckerHarness, count: int, request: PeerMessage = REQUEST) -> None:
    """Have node 0 emit `request` `count` times at the current time."""
    for _ in range(count):
        harness.observers.on_handled(harness.nodes[0], None, (Send(1, request),))


def test_I14_one_response_per_request_is_accepted() -> None:
    harness = make_harness()
    for high in (3, 9):
        harness.observers.on_received(harness.nodes[0], 1, GetBatches(2, A, 2, high))
    for _ in range(2):
        harness.observers.on_sent(harness.nodes[0], 1, RESPONSE)
    assert harness.rules == []


def test_I14_responses_to_many_requests_that_arrived_during_one_write_are_accepted() -> None:
    harness = make_harness()
    for _ in range(200):
        harness.observers.on_received(harness.nodes[0], 1, REQUEST)
    for _ in range(200):
        harness.observers.on_sent(harness.nodes[0], 1, RESPONSE)
    assert harness.rules == []
    harness.observers.on_sent(harness.nodes[0], 1, RESPONSE)
    assert harness.rules == ["I14"]


def test_I14_second_response_to_one_request_is_reported() -> None:
    harness = make_harness()
    harness.observers.on_received(harness.nodes[0], 1, GetBatches(2, A, 2, 3))
    harness.observers.on_sent(harness.nodes[0], 1, RESPONSE)
    harness.observers.on_sent(harness.nodes[0], 1, RESPONSE)
    assert harness.rules == ["I14"]


def test_I14_response_to_another_peer_and_oversized_response_are_reported() -> None:
    harness = make_harness()
    harness.observers.on_received(harness.nodes[0], 1, GetBatches(2, A, 3, 3))
    harness.observers.on_sent(harness.nodes[0], 2, RESPONSE)
    harness.observers.on_sent(harness.nodes[0], 1, RESPONSE)
    assert harness.rules == ["I14", "I14"]


def test_I14_too_many_requests_for_one_batch_within_a_window_are_reported() -> None:
    harness = make_harness()
    for _ in range(2):
        send_request(harness, MAX_REQUESTS)
        harness.scheduler.now_us += WINDOW_US
    assert harness.rules == []
    send_request(harness, MAX_REQUESTS + 1)
    assert harness.rules == ["I14"]


@pytest.mark.parametrize(
    "other",
    [GetBatches(3, A, 2, 3), GetBatches(2, A, 2, 4), GetBatches(2, A, 2, 3, epoch=1), GetBlockHeaders(A, 1)],
    ids=["lane", "position", "epoch", "header"],
)
def test_I14_objects_to_which_a_leader_gave_one_digest_are_counted_separately(other: PeerMessage) -> None:
    harness = make_harness()
    send_request(harness, MAX_REQUESTS)
    send_request(harness, MAX_REQUESTS, other)
    assert harness.rules == []
    send_request(harness, 1, other)
    assert harness.rules == ["I14"]


def test_I14_requests_for_one_batch_with_different_numbers_of_ancestors_are_counted_together() -> None:
    harness = make_harness()
    send_request(harness, MAX_REQUESTS)
    send_request(harness, 1, GetBatches(2, A, 1, 3))
    assert harness.rules == ["I14"]


def test_I14_too_many_sync_requests_for_one_height_are_reported() -> None:
    harness = make_harness()
    send_request(harness, MAX_REQUESTS + 1, SyncRequest(7, 32))
    assert harness.rules == ["I14"]


@pytest.mark.parametrize(("early_ms", "rules"), [(0, []), (1, ["I14"])])
def test_I14_window_is_measured_in_whole_milliseconds(early_ms: int, rules: list[str]) -> None:
    harness = make_harness()
    harness.scheduler.now_us += 983
    send_request(harness, MAX_REQUESTS)
    harness.scheduler.now_us = WINDOW_US - early_ms * MILLISECOND
    send_request(harness, 1)
    assert harness.rules == rules


@pytest.mark.parametrize("rate", RATES)
@pytest.mark.parametrize(("early_ms", "rules"), [(0, []), (1, ["I14"])])
def test_I14_window_is_measured_on_the_requesters_clock(rate: int, early_ms: int, rules: list[str]) -> None:
    harness = make_harness()
    clock = harness.nodes[0].clock
    clock.set_rate(rate)
    send_request(harness, MAX_REQUESTS)
    harness.scheduler.now_us = clock.get_due_us(WINDOW_US // MILLISECOND - early_ms)
    send_request(harness, 1)
    assert harness.rules == rules


def test_I14_requests_delayed_by_a_slow_disk_count_when_they_were_emitted() -> None:
    harness = make_harness()
    send_request(harness, MAX_REQUESTS)
    harness.scheduler.now_us += WINDOW_US // 2
    for _ in range(MAX_REQUESTS):
        harness.observers.on_sent(harness.nodes[0], 1, REQUEST)
    harness.scheduler.now_us += WINDOW_US // 2
    send_request(harness, MAX_REQUESTS)
    assert harness.rules == []
