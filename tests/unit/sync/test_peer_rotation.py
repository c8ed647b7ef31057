"""A full node asks one validator after the other: the failure of one costs one request. # R2"""

from __future__ import annotations

from sequencer.sync.block_sync import MIN_BLOCKED_MS, RESPONSE_TIMEOUT_MS, BlockSync
from sequencer.sync.peer_rotation import MIN_REQUEST_INTERVAL_MS, ROTATION_INTERVAL_MS, PeerRotation
from sequencer.types.effects import Send
from sequencer.types.peer_messages import MAX_SYNC_BLOCKS, SyncRequest, SyncResponse
from tests.support.committee import VERIFY, SigningCommittee, at
from tests.unit.sync.test_block_sync import BLOCKS

GROUP = SigningCommittee()


def make_follower(*peers: int) -> BlockSync:
    """Return a full node that is connected with these validators."""
    catch_up = BlockSync(GROUP.chain_id, GROUP.committee, VERIFY, PeerRotation())
    for peer in peers:
        catch_up.on_connected(peer)
    return catch_up


def ask(catch_up: BlockSync, now_ms: int, delivered: int = 0, finalized: int = 0, blocked: int | None = None) -> int:
    """Return whom is asked now; -1 for nobody."""
    send = catch_up.poll(delivered, blocked, at(now_ms), finalized)
    return -1 if send is None else send.peer


def test_R2_full_node_asks_as_soon_as_somebody_is_there() -> None:
    """Nobody has told it a height."""
    assert make_follower().poll(5, None, at(0), 5) is None
    assert make_follower(2).poll(5, None, at(0), 5) == Send(2, SyncRequest(6, MAX_SYNC_BLOCKS))


def test_R2_good_validator_is_followed_on() -> None:
    """One request after the other, at the pace that the channel takes."""
    catch_up = make_follower(0, 1, 2, 3)
    asked = []
    for now_ms in range(0, 10 * MIN_REQUEST_INTERVAL_MS, 10):
        asked.append(ask(catch_up, now_ms))
        catch_up.verify_response(0, SyncResponse(tuple(BLOCKS), None), GROUP.root)
    assert [peer for peer in asked if peer >= 0] == [0] * 10


def test_R2_empty_answer_sends_it_to_the_next() -> None:
    """Whoever has nothing, or holds it back, is not asked twice."""
    catch_up = make_follower(0, 1, 2, 3)
    assert ask(catch_up, 0) == 0
    catch_up.verify_response(0, SyncResponse((), None), GROUP.root)
    assert ask(catch_up, MIN_REQUEST_INTERVAL_MS) == 1


def test_R2_silent_validator_is_left_after_two_seconds() -> None:
    """And the turn goes round for ever."""
    catch_up = make_follower(0, 1, 2)
    assert [ask(catch_up, n * RESPONSE_TIMEOUT_MS) for n in range(5)] == [0, 1, 2, 0, 1]


def test_R2_validator_that_goes_away_is_left_at_once() -> None:
    """Whether it died or was banned for a lie."""
    catch_up = make_follower(0, 1)
    assert ask(catch_up, 0) == 0
    catch_up.on_disconnected(0)
    assert ask(catch_up, MIN_REQUEST_INTERVAL_MS) == 1


def test_R2_even_a_good_validator_is_left_in_time() -> None:
    """One that tells everything late is not noticed otherwise."""
    following = PeerRotation()
    for peer in (0, 1):
        following.on_connected(peer)
    asked = [following.choose(at(now_ms)) for now_ms in range(0, 3 * ROTATION_INTERVAL_MS, ROTATION_INTERVAL_MS // 2)]
    assert asked == [0, 0, 1, 1, 0, 0]


def test_R2_full_node_does_not_ask_on_while_blocks_wait() -> None:
    """What was fetched is executed first, and nothing is fetched twice; when it waits too long it asks."""
    catch_up = make_follower(0)
    assert ask(catch_up, 0, delivered=3, finalized=9, blocked=0) == -1
    assert catch_up.get_timer(0) == MIN_BLOCKED_MS
    assert ask(catch_up, MIN_BLOCKED_MS, delivered=3, finalized=9, blocked=0) == 0


def test_timers_of_a_full_node_always_move_forward() -> None:
    """With validators or without, waiting or not: no timer is due twice."""
    for peers in ((), (0,), (0, 1)):
        for blocked in (None, 0):
            catch_up, now_ms = make_follower(*peers), 0
            for _ in range(20):
                ask(catch_up, now_ms, finalized=0 if blocked is None else 4, blocked=blocked)
                timer = catch_up.get_timer(blocked)
                if timer is None:
                    break
                assert timer > now_ms
                now_ms = timer
