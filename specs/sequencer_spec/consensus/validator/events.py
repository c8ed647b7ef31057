"""The entry points. Every input updates what the validator knows, and `act` then does what the rules require."""

from collections.abc import Callable

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus import timeouts
from sequencer_spec.consensus.host import EPOCH, Host
from sequencer_spec.consensus.validator.certificates import (
    apply_certificate,
    count_vote,
    enter_view,
    extend_chain,
    on_certificate,
    on_vote,
    stop_if_closed,
)
from sequencer_spec.consensus.validator.delivery import deliver, execute
from sequencer_spec.consensus.validator.forwarding import forward_entry_certificate, on_get_certificates, on_get_headers
from sequencer_spec.consensus.validator.links import forward_new, on_link_report, report_links
from sequencer_spec.consensus.validator.proposals import choose_parent, propose
from sequencer_spec.consensus.validator.state import ExecutionResult, ValidatorState
from sequencer_spec.consensus.validator.timers import start_timers
from sequencer_spec.consensus.validator.votes import notarize, nullify, on_forwarded_proposal, on_proposal
from sequencer_spec.consensus.voting import NULLIFY
from sequencer_spec.encoding import InvalidError, require
from sequencer_spec.evidence import SignedDigest
from sequencer_spec.types.batch import Batch
from sequencer_spec.types.block import FinalizedBlock, Proposal
from sequencer_spec.types.commitment import CommitmentCertificate, CommitmentVote
from sequencer_spec.types.inbox import RangeVote
from sequencer_spec.types.l1 import L1Vote
from sequencer_spec.types.vote import Certificate, Vote


def start(host: Host, execute_block: Callable[[FinalizedBlock], ExecutionResult]) -> ValidatorState:
    """Start or restart a validator from its stored blocks, certificates and votes (R1)."""
    state = ValidatorState(host, execute_block)
    for block in host.disk.blocks:
        execute(state, block)

    enter_view(state, max(state.finalized_view + 1, state.highest_stored_view), entry_certificate=None)
    if (NULLIFY, state.view.number) in state.signed:
        state.view.resend_ms = host.now_ms + timeouts.RETRY_TIMEOUTS * state.view.timeout_ms

    for certificate in list(host.disk.certificates.values()):
        if certificate.view > state.finalized_view:
            apply_certificate(state, certificate)
    for vote in state.list_logged_votes():
        count_vote(state, host.index, vote)
    return state


def on_message(state: ValidatorState, peer: int, message: messages.Message) -> None:
    """Process a message, and ban its sender if it is invalid (L3b, V2, C1, C2, F7).

    The earlier valid parts of such a message stay in effect (G5b).
    """
    if messages.get_epoch(message) not in (EPOCH, None):  # Messages of other epochs are dropped (E6).
        return

    try:
        match message:
            case messages.Hello():
                on_hello(state, peer, message)
            case Proposal():
                on_proposal(state, peer, message)
            case messages.ForwardedProposal():
                on_forwarded_proposal(state, peer, message)
            case messages.LinkReport():
                on_link_report(state, peer, message)
            case Vote():
                on_vote(state, peer, message)
            case Certificate():
                on_certificate(state, message)
            case messages.GetCertificates():
                on_get_certificates(state, peer, message)
            case messages.GetBlockHeaders():
                on_get_headers(state, peer, message)
            case messages.BlockHeaders():  # A header is only ever looked up by its digest.
                state.headers |= {header.digest: header for header in message.headers}
            case Batch():
                state.lanes.on_batch(peer, message)
            case messages.Have():
                state.lanes.on_have(peer, message)
            case messages.GetBatches():
                state.lanes.on_get_batches(peer, message)
            case messages.Batches():
                state.lanes.on_batches(message)
            case SignedDigest():
                state.detector.compare(message)
            case messages.EvidenceMessage():
                state.detector.publish(message.evidence)
            case CommitmentVote():
                state.certifier.on_vote(peer, message)
            case CommitmentCertificate():
                state.certifier.on_certificate(message)
            case (
                L1Vote()
                | RangeVote()
                | messages.DecryptionShares()
                | messages.BlockShares()
                | messages.SyncRequest()
                | messages.SyncResponse()
                | messages.GetSnapshot()
                | messages.SnapshotOffer()
                | messages.GetSnapshotChunk()
                | messages.SnapshotChunk()
                | messages.GetEpochChanges()
                | messages.EpochChanges()
                | messages.GetStateNodes()
                | messages.StateNodes()
            ):
                pass  # These belong to replication.
    except InvalidError:
        state.host.ban(peer)


def on_hello(state: ValidatorState, peer: int, hello: messages.Hello) -> None:
    """Process the certificates, votes and HAVE of a HELLO as if they had arrived separately (F5)."""
    require(hello.genesis_hash == state.host.genesis.hash, "a peer belongs to this network")
    if hello.epoch != EPOCH:  # Its parts count only between members of the same epoch (E6).
        return

    for certificate in hello.certificates:
        on_certificate(state, certificate)
    for vote in hello.votes:
        on_vote(state, peer, vote)
    state.lanes.on_have(peer, hello.have, is_hello=True)
    state.note_quorum()


def act(state: ValidatorState) -> None:
    """Perform all effects that the rules require after an event, until none enables a further one (G5)."""
    while True:
        progress = measure_progress(state)

        extend_chain(state)
        stop_if_closed(state)
        deliver(state)
        state.lanes.act()

        propose(state)
        _, parent = choose_parent(state)
        start_timers(state, parent)
        notarize(state)
        nullify(state)
        forward_entry_certificate(state)

        if measure_progress(state) == progress:
            break

    state.lanes.act()
    report_links(state)
    forward_new(state)


def measure_progress(state: ValidatorState) -> tuple[int, int, int]:
    """Return a value that changes with each new view, certificate or signature, which can cause more effects (G5)."""
    return state.view.number, len(state.certificates), len(state.host.disk.log)
