"""Peer state and certificates are carried over correctly when a snapshot is installed."""

from dataclasses import replace

from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.host.effects import BanPeer, Effect, Send
from sequencer.protocol.host.events import MessageReceived, SnapshotInstalled, TimerFired
from sequencer.protocol.host.peer_messages import Have, Hello
from sequencer.protocol.host.recovery import EMPTY_RECOVERY
from tests.support.core.committee import SigningCommittee
from tests.support.core.replicas import ReplicaCluster
from tests.unit.replica.sync.test_snapshot_installer import GENESIS, make_fetched

GROUP = SigningCommittee(GENESIS)
LATE = 3


def make_late() -> ReplicaCluster:
    """Return a cluster in which validator `LATE` is at the genesis and has one peer."""
    return ReplicaCluster(indices=(2, LATE))


def install_snapshot(late: ReplicaCluster) -> tuple[Effect, ...]:
    """Install a snapshot from a more advanced cluster on validator `LATE`."""
    ahead = ReplicaCluster(indices=(0, 1, 2))
    ahead.run(5_000, lambda: ahead.heights[0] >= 2)
    fetched = make_fetched(ahead.replicas[0].engine)
    late.replicas[LATE]._services.state_sync.output.fetched.append(fetched)
    late.handle(LATE, TimerFired())
    header = fetched.manifest.header
    certificate = fetched.manifest.chain.certificate
    recovery = replace(
        EMPTY_RECOVERY,
        snapshot=fetched.data,
        snapshot_header=header,
        finalized_header=header,
        commitment=certificate,
    )
    effects = late.handle(LATE, SnapshotInstalled(recovery))
    assert late.replicas[LATE].engine.state.height == header.height
    return effects


def test_R2g_invalid_have_in_a_hello_does_not_break_snapshot_installation() -> None:
    """The sender is banned, but its disconnection may be reported only after the installation."""
    late = make_late()
    hello = next(e.message for e in late.find(2, Send) if isinstance(e.message, Hello))
    effects = late.handle(LATE, MessageReceived(2, replace(hello, have=Have((), (0,)))))
    assert any(isinstance(effect, BanPeer) for effect in effects)
    install_snapshot(late)


def test_F4_certificate_is_still_forwarded_after_snapshot_installation() -> None:
    """This validator may be its only holder and no longer votes in that view, so losing it would stall the chain."""
    late = make_late()
    nullification = GROUP.certify(VoteKind.NULLIFY, 9)
    late.handle(LATE, MessageReceived(2, nullification))
    install_snapshot(late)
    stuck = replace(GROUP.vote(1, VoteKind.NULLIFY, 9), is_resend=True)
    assert Send(1, nullification) in late.handle(LATE, MessageReceived(1, stuck))
