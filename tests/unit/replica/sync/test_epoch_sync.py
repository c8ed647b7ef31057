"""Epoch changes are requested from peers in rotation, and no single peer can withhold them (E6b)."""

import pytest

from sequencer.protocol.host.peer_messages import GetEpochChanges
from sequencer.replica.sync.epoch_sync import MAX_RESPONSE_MS, POLL_INTERVAL_MS, RESPONSE_TIMEOUT_MS, EpochSync
from tests.support.core.committee import at


def make_sync(*claims: int) -> EpochSync:
    """Return an epoch sync to which peer i + 1 has claimed the epoch `claims[i]`."""
    sync = EpochSync()
    for peer, epoch in enumerate(claims, 1):
        sync.on_connected(peer)
        sync.on_claim(peer, epoch)
    return sync


def poll(sync: EpochSync, newest: int, now_ms: int = 0, awaited: int | None = None) -> tuple[int, int] | None:
    """Return the peer and the first epoch of the request that is due, if any."""
    send = sync.poll(newest, awaited, at(now_ms))
    if send is None:
        return None
    assert isinstance(send.message, GetEpochChanges)
    return send.peer, send.message.first


def test_E6b_node_that_knows_every_claimed_epoch_requests_nothing() -> None:
    sync = make_sync(2, 1)
    assert (poll(sync, 2), sync.get_timer()) == (None, None)


def test_E6b_requests_go_to_the_claimant_until_the_claimed_epoch_is_known() -> None:
    sync = make_sync(0, 40)
    assert poll(sync, 0) == (2, 0)
    assert (poll(sync, 0, 1), sync.get_timer()) == (None, RESPONSE_TIMEOUT_MS)
    sync.on_response(2, True, at(2))
    assert poll(sync, 32, 2) == (2, 32)
    sync.on_response(2, True, at(3))
    assert (poll(sync, 40, 3), sync.get_timer()) == (None, None)


def test_E6b_silent_claimant_is_replaced_after_the_timeout() -> None:
    sync = make_sync(9, 3)
    assert poll(sync, 0) == (1, 0)
    assert poll(sync, 0, RESPONSE_TIMEOUT_MS - 1) is None
    assert poll(sync, 0, RESPONSE_TIMEOUT_MS) == (2, 0)


def test_E6b_disconnected_claimant_is_replaced_at_once() -> None:
    sync = make_sync(9, 3)
    assert poll(sync, 0) == (1, 0)
    sync.on_disconnected(1)
    assert poll(sync, 0, 1) == (2, 0)


def test_E6b_claim_is_discarded_when_the_peer_has_no_proof() -> None:
    sync = make_sync(9)
    assert poll(sync, 0) == (1, 0)
    sync.on_response(1, False, at(1))
    assert (poll(sync, 0, 10_000), sync.get_timer()) == (None, None)


def test_E6b_claim_that_overtakes_an_outdated_response_is_kept() -> None:
    """HELLO and the response travel on different streams, and the peer will not repeat its claim."""
    sync = make_sync(1)
    assert poll(sync, 0) == (1, 0)
    sync.on_claim(1, 2)
    sync.on_response(1, False, at(1))  # The node has formed the proof of epoch 0 itself in the meantime.
    assert poll(sync, 1, 1 + POLL_INTERVAL_MS) == (1, 1)


def test_E6b_unrequested_response_neither_ends_the_wait_nor_discards_a_claim() -> None:
    sync = make_sync(9, 9)
    assert poll(sync, 0) == (1, 0)
    sync.on_response(2, False, at(1))
    assert poll(sync, 0, RESPONSE_TIMEOUT_MS - 1) is None
    assert poll(sync, 0, RESPONSE_TIMEOUT_MS) == (2, 0)


def test_E6b_claim_of_a_peer_that_is_not_connected_is_ignored() -> None:
    sync = make_sync(0)
    sync.on_claim(7, 9)
    assert poll(sync, 0) is None


def test_E6b_end_of_the_own_epoch_is_requested_from_all_peers_in_turn() -> None:
    sync = make_sync(0, 0, 0)
    peers = []
    for now_ms in range(0, 4 * POLL_INTERVAL_MS, POLL_INTERVAL_MS):
        request = poll(sync, 4, now_ms, awaited=4)
        assert request is not None
        peers.append(request)
        sync.on_response(request[0], False, at(now_ms))
        assert poll(sync, 4, now_ms + POLL_INTERVAL_MS - 1, awaited=4) is None
    assert peers == [(1, 4), (2, 4), (3, 4), (1, 4)]


def test_E6b_peer_that_keeps_raising_a_false_claim_does_not_attract_every_request() -> None:
    sync = make_sync(0, 0, 0)
    peers = set()
    now_ms = 0
    for claim in range(1, 7):
        sync.on_claim(2, claim)
        request = poll(sync, 0, now_ms, awaited=0)
        assert request is not None
        peers.add(request[0])
        sync.on_response(request[0], False, at(now_ms))
        now_ms += POLL_INTERVAL_MS
    assert peers == {1, 2, 3}


def test_E6b_silent_claimant_does_not_withhold_the_end_of_the_own_epoch() -> None:
    sync = make_sync(9, 0)
    assert poll(sync, 0, awaited=0) == (1, 0)
    assert poll(sync, 0, RESPONSE_TIMEOUT_MS, awaited=0) == (2, 0)


@pytest.mark.parametrize(
    ("sender", "awaited", "expected_ms"),
    [(1, None, MAX_RESPONSE_MS), (2, None, RESPONSE_TIMEOUT_MS), (1, 0, RESPONSE_TIMEOUT_MS)],
)
def test_E6b_bytes_of_the_asked_peer_postpone_the_next_request_unless_the_node_awaits_its_own_epochs_end(
    sender: int, awaited: int | None, expected_ms: int
) -> None:
    sync = make_sync(40, 40)
    requested_at = []
    for now_ms in range(0, expected_ms + 1, 100):
        sync.on_bytes(sender, 20_000, at(now_ms))
        if poll(sync, 0, now_ms, awaited) is not None:
            requested_at.append(now_ms)
    assert requested_at == [0, expected_ms]
