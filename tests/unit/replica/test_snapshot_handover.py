"""A jump to a snapshot loses nothing that others wait for, and nobody can make it fail. # R2"""

from __future__ import annotations

from dataclasses import replace

from sequencer.types.effects import BanPeer, Effect, Send
from sequencer.types.events import MessageReceived, SnapshotInstalled, TimerFired
from sequencer.types.peer_messages import Have, Hello
from sequencer.types.recovery import EMPTY_RECOVERY
from sequencer.types.vote import VoteKind
from tests.support.committee import SigningCommittee
from tests.support.replicas import ReplicaCluster
from tests.unit.replica.test_snapshot_installer import GENESIS, make_fetched

GROUP = SigningCommittee(GENESIS)
LATE = 3


def make_late() -> ReplicaCluster:
    """Return a new validator that is connected to another one."""
    return ReplicaCluster(indices=(2, LATE))


def jump(late: ReplicaCluster) -> tuple[Effect, ...]:
    """Let the late validator stand on a snapshot of some height."""
    ahead = ReplicaCluster(indices=(0, 1, 2))
    ahead.run(5_000, lambda: ahead.heights[0] >= 2)
    fetched = make_fetched(ahead.replicas[0].engine)
    late.replicas[LATE]._components.state_sync.output.fetched.append(fetched)
    late.handle(LATE, TimerFired())
    header, certificate = fetched.manifest.header, fetched.manifest.chain.certificate
    recovery = replace(
        EMPTY_RECOVERY,
        snapshot=fetched.data,
        snapshot_header=header,
        finalized_header=header,
        commitment=certificate,
    )
    effects = late.handle(LATE, SnapshotInstalled(recovery))
    assert late.replicas[LATE].engine.height == header.height
    return effects


def test_R2_hello_with_a_false_have_cannot_stop_a_node_that_jumps() -> None:
    """Its sender is banned at once, but the end of its connection is heard only after the jump."""
    late = make_late()
    hello = next(e.message for e in late.find(2, Send) if isinstance(e.message, Hello))
    effects = late.handle(LATE, MessageReceived(2, replace(hello, have=Have((), (0,)))))
    assert any(isinstance(effect, BanPeer) for effect in effects)
    jump(late)


def test_F4_who_jumped_still_shows_the_way_out_of_the_view_that_it_left() -> None:
    """One validator alone was given Z and went on. It signs nothing below its view, so without Z all stand still."""
    late, nullification = make_late(), GROUP.certify(VoteKind.NULLIFY, 9)
    late.handle(LATE, MessageReceived(2, nullification))
    jump(late)
    stuck = replace(GROUP.vote(1, VoteKind.NULLIFY, 9), is_resend=True)
    assert Send(1, nullification) in late.handle(LATE, MessageReceived(1, stuck))
