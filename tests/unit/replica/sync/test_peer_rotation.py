"""A full node follows one validator at a time and switches when it fails."""

from __future__ import annotations

from sequencer.protocol.host.effects import Send
from sequencer.protocol.host.peer_messages import MAX_SYNC_BLOCKS, SyncRequest, SyncResponse
from sequencer.replica.sync.block_sync import MIN_BLOCKED_MS, RESPONSE_TIMEOUT_MS, BlockSync
from sequencer.replica.sync.peer_rotation import MIN_REQUEST_INTERVAL_MS, ROTATION_INTERVAL_MS, PeerRotation
from tests.support.core.committee import VERIFY, SigningCommittee, at
from tests.unit.replica.sync.test_block_sync import BLOCKS

GROUP = SigningCommittee()


def make_follower(*peers: int) -> BlockSync:
    """Return the block sync of a full node that is connected to `peers`."""
    sync = BlockSync(GROUP.network_id, GROUP.committee, VERIFY, PeerRotation())
    for peer in peers:
        sync.on_connected(peer)
    return sync


def poll(sync: BlockSync, now_ms: int, delivered: int = 0, finalized: int = 0, blocked: int | None = None) -> int:
    """Poll and return the peer to which a request is sent, or -1 if there is none."""
    send = sync.poll(delivered, blocked, at(now_ms), finalized)
    return -1 if send is None else send.peer


def test_R2_full_node_requests_blocks_as_soon_as_a_peer_connects() -> None:
    assert make_follower().poll(5, None, at(0), 5) is None
    assert make_follower(2).poll(5, None, at(0), 5) == Send(2, SyncRequest(6, MAX_SYNC_BLOCKS))


def test_R2_responsive_validator_is_polled_at_the_rate_limit() -> None:
    sync = make_follower(0, 1, 2, 3)
    requested = []
    for now_ms in range(0, 10 * MIN_REQUEST_INTERVAL_MS, 10):
        requested.append(poll(sync, now_ms))
        sync.verify_response(0, SyncResponse(tuple(BLOCKS), None), GROUP.root)
    assert [peer for peer in requested if peer >= 0] == [0] * 10


def test_R2_empty_response_switches_validators() -> None:
    sync = make_follower(0, 1, 2, 3)
    assert poll(sync, 0) == 0
    sync.verify_response(0, SyncResponse((), None), GROUP.root)
    assert poll(sync, MIN_REQUEST_INTERVAL_MS) == 1


def test_I14_follower_slows_down_while_no_validator_has_blocks() -> None:
    sync = make_follower(0, 1, 2, 3)
    requests = 0
    for now_ms in range(0, 10_000, 10):
        if (peer := poll(sync, now_ms)) >= 0:
            requests += 1
            sync.verify_response(peer, SyncResponse((), None), GROUP.root)
    assert 50 <= requests <= 55


def test_R2_timeout_switches_validators() -> None:
    sync = make_follower(0, 1, 2)
    assert [poll(sync, n * RESPONSE_TIMEOUT_MS) for n in range(5)] == [0, 1, 2, 0, 1]


def test_R2_disconnection_switches_validators() -> None:
    sync = make_follower(0, 1)
    assert poll(sync, 0) == 0
    sync.on_disconnected(0)
    assert poll(sync, MIN_REQUEST_INTERVAL_MS) == 1


def test_R2_responsive_validator_is_replaced_after_the_rotation_interval() -> None:
    """A validator that delays every block would otherwise go unnoticed."""
    rotation = PeerRotation()
    for peer in (0, 1):
        rotation.on_connected(peer)
    requested = [
        rotation.choose(at(now_ms)) for now_ms in range(0, 3 * ROTATION_INTERVAL_MS, ROTATION_INTERVAL_MS // 2)
    ]
    assert requested == [0, 0, 1, 1, 0, 0]


def test_R2_full_node_pauses_requests_while_blocks_await_delivery() -> None:
    sync = make_follower(0)
    assert poll(sync, 0, delivered=3, finalized=9, blocked=0) == -1
    assert sync.get_timer(0) == MIN_BLOCKED_MS
    assert poll(sync, MIN_BLOCKED_MS, delivered=3, finalized=9, blocked=0) == 0


def test_full_node_timer_always_advances_after_a_poll() -> None:
    for peers in ((), (0,), (0, 1)):
        for blocked in (None, 0):
            sync = make_follower(*peers)
            now_ms = 0
            for _ in range(20):
                poll(sync, now_ms, finalized=0 if blocked is None else 4, blocked=blocked)
                timer = sync.get_timer(blocked)
                if timer is None:
                    break
                assert timer > now_ms
                now_ms = timer


def test_I14_follower_switches_after_an_invalid_message_of_its_peer_but_not_of_another() -> None:
    sync = make_follower(0, 1)
    assert sync.rotation is not None
    assert sync.rotation.choose(at(0)) == 0
    sync.on_faulty(1)
    assert sync.rotation.choose(at(MIN_REQUEST_INTERVAL_MS)) == 0
    sync.on_faulty(0)
    assert sync.rotation.choose(at(2 * MIN_REQUEST_INTERVAL_MS)) == 1


def test_R2_executor_that_stops_being_idle_repeats_its_request_once() -> None:
    sync = make_follower(2)
    sync.idle_rollup = 7
    assert sync.poll(5, None, at(0), 5) == Send(2, SyncRequest(6, MAX_SYNC_BLOCKS, idle_rollup=7))
    assert sync.poll(5, None, at(20), 5) is None
    sync.idle_rollup = 0
    assert sync.poll(5, None, at(40), 5) == Send(2, SyncRequest(6, MAX_SYNC_BLOCKS))
    assert sync.poll(5, None, at(60), 5) is None
