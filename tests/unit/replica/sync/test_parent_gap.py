"""Leaders recover when each correct validator lacks the nullification of a different old view."""

from collections.abc import Iterable

from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.host.peer_messages import PeerMessage
from tests.support.core.committee import SigningCommittee
from tests.support.core.replicas import ReplicaCluster, make_bundle

GROUP = SigningCommittee()
B, C, BYZANTINE, A = (GROUP.committee.get_leader(view) for view in range(1, 5))
PRESENT = (
    (A, B, C),
    (B, C),
    (B, C),
    (A, C),
    (A, C),
    (A, B),
    (A, B),
    (A, C),
    (A, C),
    (A, C),
    (A, C),
)
"""The validators that enter each view, starting at view 1. The third skips it by way of a later certificate."""


class SlowCluster(ReplicaCluster):
    """A cluster that holds back all messages while `is_slow` is set."""

    is_slow = False

    def __init__(self) -> None:
        self._held: list[tuple[int, int, PeerMessage]] = []
        super().__init__(GROUP.genesis, sorted((A, B, C)))

    def release_messages(self) -> None:
        self.is_slow = False
        for source, target, message in self._held:
            self._carry(source, [target], message)

    def has_nullified(self, index: int, view: int) -> bool:
        votes = [e.message for e in self.find(index, out.Broadcast)]
        return any((getattr(v, "kind", None), getattr(v, "view", None)) == (VoteKind.NULLIFY, view) for v in votes)

    def send_nullification(self, view: int, targets: Iterable[int]) -> None:
        """Add the Byzantine vote to two correct nullify votes and send the certificate to `targets` only."""
        voters = [index for index in PRESENT[view - 1] if self.has_nullified(index, view)][:2]
        certificate = GROUP.certify(VoteKind.NULLIFY, view, signers=sorted((*voters, BYZANTINE)))
        for target in targets:
            self.handle(target, events.MessageReceived(BYZANTINE, certificate))

    def _carry(self, source: int, targets: Iterable[int], message: PeerMessage) -> None:
        if self.is_slow:
            self._held.extend((source, target, message) for target in targets if target in self.replicas)
        else:
            super()._carry(source, targets, message)


def enter_and_nullify(cluster: SlowCluster, view: int, present: tuple[int, ...]) -> None:
    """Move the `present` validators into the view and run until they vote to nullify it."""
    if view > 1:
        cluster.send_nullification(view - 1, present)
    cluster.run(60_000, lambda: all(cluster.has_nullified(index, view) for index in present))


def test_I12_P1_leaders_request_missing_nullifications_and_the_chain_resumes() -> None:
    cluster = SlowCluster()
    for index in (A, B, C):
        cluster.handle(index, events.PeerConnected(BYZANTINE))
    cluster.run(20)
    cluster.is_slow = True
    for view, present in enumerate(PRESENT, 1):
        enter_and_nullify(cluster, view, present)
    cluster.send_nullification(len(PRESENT), (A, B, C))
    cluster.release_messages()
    for number, index in enumerate((A, B, C)):
        cluster.submit(index, make_bundle(GROUP.genesis, 0, payer=number))
    cluster.run(cluster.now_ms + 60_000, lambda: min(cluster.heights) > 3)
    assert min(cluster.heights) > 3
