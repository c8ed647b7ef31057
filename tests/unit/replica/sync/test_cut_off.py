"""A validator that is cut off keeps asking its peers for blocks (F9)."""

from sequencer.protocol.host.effects import Send
from sequencer.protocol.host.events import MessageReceived, PeerConnected
from sequencer.protocol.host.peer_messages import GetSnapshot, SnapshotOffer, SyncRequest, SyncResponse
from sequencer.replica.sync.state_sync import MAX_BLOCK_SYNC_PAUSE_MS
from tests.support.core.replicas import ReplicaCluster
from tests.unit.replica.sync.test_snapshot_installer import make_fetched

VALIDATOR = 3
FOLLOWER = 99


def test_F9_slow_snapshot_of_a_peer_that_claims_to_have_pruned_pauses_block_requests_only_briefly() -> None:
    ahead = ReplicaCluster(indices=(0, 1, 2))
    ahead.run(5_000, lambda: ahead.heights[0] >= 2)
    alone = ReplicaCluster(indices=(VALIDATOR,))

    def run_until_sent(kind: type, limit_ms: int) -> None:
        def is_sent() -> bool:
            return any(isinstance(send.message, kind) for send in alone.find(VALIDATOR, Send))

        alone.steps.clear()
        alone.run(alone.now_ms + limit_ms, is_sent)
        assert is_sent()

    alone.handle(VALIDATOR, PeerConnected(FOLLOWER))
    run_until_sent(SyncRequest, 60_000)
    alone.handle(VALIDATOR, MessageReceived(FOLLOWER, SyncResponse((), None, oldest=1_000)))
    run_until_sent(GetSnapshot, 5_000)
    offer = SnapshotOffer(1_000, 1_000, make_fetched(ahead.replicas[0].engine).manifest)
    alone.handle(VALIDATOR, MessageReceived(FOLLOWER, offer))
    run_until_sent(SyncRequest, MAX_BLOCK_SYNC_PAUSE_MS + 1_000)
