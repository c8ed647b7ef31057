"""Every validator lacks the certificate of another old view: leaders ask for what keeps them from a parent. # P1 I12"""

from __future__ import annotations

from collections.abc import Iterable

from sequencer.types import effects as out
from sequencer.types import events
from sequencer.types.peer_messages import PeerMessage
from sequencer.types.vote import VoteKind
from tests.support.committee import SigningCommittee
from tests.support.replicas import ReplicaCluster, make_bundle

GROUP = SigningCommittee()
B, C, LIAR, A = (GROUP.committee.get_leader(view) for view in range(1, 5))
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
"""Who sees each view from 1 on; the third is shown a later certificate, and jumps."""


class SlowCluster(ReplicaCluster):
    """Messages between replicas wait while `is_slow`."""

    is_slow = False

    def __init__(self) -> None:
        self._held: list[tuple[int, int, PeerMessage]] = []
        super().__init__(GROUP.genesis, sorted((A, B, C)))

    def end_slowness(self) -> None:
        self.is_slow = False
        for source, target, message in self._held:
            self._carry(source, [target], message)

    def has_given_up(self, index: int, view: int) -> bool:
        votes = [e.message for e in self.find(index, out.Broadcast)]
        return any((getattr(v, "kind", None), getattr(v, "view", None)) == (VoteKind.NULLIFY, view) for v in votes)

    def show_nullification(self, view: int, targets: Iterable[int]) -> None:
        """The liar adds its vote to those of two who gave up, and shows the certificate to whom it likes."""
        voters = [index for index in PRESENT[view - 1] if self.has_given_up(index, view)][:2]
        certificate = GROUP.certify(VoteKind.NULLIFY, view, signers=sorted((*voters, LIAR)))
        for target in targets:
            self.handle(target, events.MessageReceived(LIAR, certificate))

    def _carry(self, source: int, targets: Iterable[int], message: PeerMessage) -> None:
        if self.is_slow:
            self._held.extend((source, target, message) for target in targets if target in self.replicas)
        else:
            super()._carry(source, targets, message)


def go_past_other_certificates(cluster: SlowCluster, view: int, present: tuple[int, ...]) -> None:
    """All who are present enter a view by the certificate of the one before, and give it up."""
    if view > 1:
        cluster.show_nullification(view - 1, present)
    cluster.run(60_000, lambda: all(cluster.has_given_up(index, view) for index in present))


def test_I12_certificates_that_each_leader_lacks_are_asked_for_and_blocks_go_on() -> None:
    """Before the network is quick, a liar leads three validators over eleven views, each past other certificates."""
    cluster = SlowCluster()
    for index in (A, B, C):
        cluster.handle(index, events.PeerConnected(LIAR))
    cluster.run(20)
    cluster.is_slow = True
    for view, present in enumerate(PRESENT, 1):
        go_past_other_certificates(cluster, view, present)
    cluster.show_nullification(len(PRESENT), (A, B, C))
    cluster.end_slowness()
    for number, index in enumerate((A, B, C)):
        cluster.submit(index, make_bundle(GROUP.genesis, 0, payer=number))
    cluster.run(cluster.now_ms + 60_000, lambda: min(cluster.heights) > 3)
    assert min(cluster.heights) > 3
