"""Directed scenarios: scripted runs for situations that random seeds rarely reach.

Each scenario drives four simulated validators through a `ScenarioHarness`, dropping or delaying chosen messages, and
returns whether the protocol reached the expected state. All checkers stay active. Tests run each scenario on the
unmodified product, and some mutants name a scenario that kills them.
"""

from __future__ import annotations

from dataclasses import replace

from sequencer.crypto.hashing import ZERO_DIGEST
from sequencer.simulation.directed import Stage
from sequencer.simulation.runtime.network import LOST
from sequencer.types.batch import Batch, BatchHeader, compute_payload_hash, encode_payload
from sequencer.types.bundle import Bundle, Leg, Operation
from sequencer.types.effects import PersistVote
from sequencer.types.evidence import SignedDigest
from sequencer.types.item import SignedBundle
from sequencer.types.outcome import Status
from sequencer.types.peer_messages import (
    MAX_SYNC_BLOCKS,
    Batches,
    GetBatches,
    GetCertificates,
    Have,
    Hello,
    PeerMessage,
    SyncRequest,
    SyncResponse,
)
from sequencer.types.primitives import Digest
from sequencer.types.recovery import RecordKind, VoteRecord
from sequencer.types.signing import SignatureKind, compute_signing_bytes
from sequencer.types.vote import Certificate, Proposal, Vote, VoteKind


def make_item(stage: Stage, sequence: int, channel: int = 0) -> bytes:
    """Return a signed transaction from the first account that sets one key."""
    workload = stage.simulation.clients.workload
    payer = workload.accounts[0]
    leg = Leg(3, payer, (), (Operation("set", (f"kv/directed{sequence}", 1)),), None)
    chain_id = stage.simulation.genesis.chain_id
    bundle = Bundle(chain_id, payer, channel, sequence, 0, 2**40, 0, (), (leg,))
    signed: SignedBundle = workload.sign_bundle(bundle)
    return signed.item_bytes


def play_forwarding_deadlock(stage: Stage) -> bool:
    """The network must progress when only one validator sees view 1 notarized and the next leader is silent (F1-F4)."""
    byzantine = stage.get_leader(2)
    proposer = stage.get_leader(1)
    late, chosen = (node for node in range(4) if node not in (byzantine, proposer))

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        if source == byzantine:
            is_first_notarize = isinstance(message, Vote) and message.kind is VoteKind.NOTARIZE and message.view == 1
            return 1_000 if is_first_notarize and target == chosen else LOST
        is_first = isinstance(message, Proposal) and message.header.view == 1
        return LOST if is_first and target == late else 1_000

    stage.advance(0.1)
    stage.intercept(intercept)
    stage.advance(40)
    return all(stage.get_height(node) >= 3 for node in (proposer, late, chosen))


def play_lost_push(stage: Stage) -> bool:
    """A batch lost with a connection must be pushed again and ordered, even with one validator down (L2b)."""
    owner, dead, victim = stage.get_leader(1), stage.get_leader(2), stage.get_leader(3)
    stage.advance(1)
    stage.crash(dead)
    is_disconnected = False

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        nonlocal is_disconnected
        if source == victim and isinstance(message, GetBatches | SyncRequest):
            return LOST  # Fetching would hide a missing resend.
        if isinstance(message, Batch) and (source, target) == (owner, victim) and not is_disconnected:
            is_disconnected = True
            stage.simulation.network.break_connection(min(owner, victim), max(owner, victim))
        # Hold back proposals, or the victim's vote would get the batch ordered.
        is_early = stage.simulation.scheduler.now_us < 2_500_000
        return LOST if is_disconnected and is_early and isinstance(message, Batch | Proposal) else None

    stage.intercept(intercept)
    stage.submit(owner, make_item(stage, 0))
    stage.advance(30)
    return is_disconnected and all(stage.get_position(node, owner) == 1 for node in range(4) if node != dead)


def play_sequence_gap(stage: Stage) -> bool:
    """Two transactions must both commit when they are submitted in reverse order to different validators (A6)."""
    stage.advance(1)
    stage.submit(0, make_item(stage, 1))
    stage.advance(4)
    stage.submit(1, make_item(stage, 0))
    stage.advance(15)
    results = [result for block in stage.simulation.execution.get_blocks() for result in block.results]
    return [result.status for result in results if result.status is not Status.INADMISSIBLE] == [Status.COMMIT] * 2


def play_gap_below_tip(stage: Stage) -> bool:
    """A validator that has a lane's second batch but not its first must not announce the second (L4)."""
    owner, victim = stage.get_leader(1), stage.get_leader(4)

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        is_first = isinstance(message, Batch) and message.header.position == 1 and (source, target) == (owner, victim)
        is_early = stage.simulation.scheduler.now_us < 3_000_000
        return LOST if is_early and (is_first or isinstance(message, Proposal)) else None

    stage.advance(1)
    stage.intercept(intercept)
    for sequence in range(2):
        stage.submit(owner, make_item(stage, sequence))
        stage.advance(0.3)
    stage.advance(10)
    return stage.get_position(victim, owner) == 2


def play_restart_with_finalize(stage: Stage) -> bool:
    """The network must recover when all validators crash after only two have logged a finalize vote (F5)."""
    finalizers, others = (0, 1), (2, 3)

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        if isinstance(message, Vote) and message.view == 1 and (target in others or message.kind is VoteKind.FINALIZE):
            return LOST
        return None

    stage.advance(0.1)
    stage.intercept(intercept)
    ready = stage.advance_until(lambda: all(stage.has_logged(n, RecordKind.FINALIZE, 1) for n in finalizers), 10)
    for node in range(4):
        stage.crash(node)
    stage.intercept(None)
    stage.advance(2)
    for node in range(4):
        stage.restart(node)
    stage.advance(30)
    return ready and all(stage.get_height(node) >= 3 for node in range(4))


def play_late_notarization(stage: Stage) -> bool:
    """A validator that restarts after voting in view 5 must not vote finalize on a notarization of view 3 (V12)."""
    digest = bytes([3]) * 32
    for node in range(4):
        stage.crash(node)
    records = (VoteRecord(RecordKind.NOTARIZE, 0, 3, digest), VoteRecord(RecordKind.NULLIFY, 0, 5, ZERO_DIGEST))
    for record in records:
        stage.nodes[0].store.append_vote(PersistVote(record))
    stage.nodes[0].store.sync()
    stage.nodes[0].boot()
    message = compute_signing_bytes(stage.simulation.genesis.chain_id, 0, SignatureKind.NOTARIZE, 3, digest)
    signers = [peer.config.signer for peer in stage.nodes[1:]]
    signatures = tuple(signer.sign(message) for signer in signers if signer is not None)
    stage.nodes[0].on_message(1, Certificate(VoteKind.NOTARIZE, 0, 3, digest, (1, 2, 3), signatures))
    stage.advance(1)
    return not stage.has_logged(0, RecordKind.FINALIZE, 3)


def play_restart_alone(stage: Stage) -> bool:
    """A validator that logs a finalize vote and restarts without peers must not nullify that view (V11)."""

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        return LOST if isinstance(message, Vote) and message.kind is VoteKind.FINALIZE else None

    stage.advance(0.1)
    stage.intercept(intercept)
    ready = stage.advance_until(lambda: stage.has_logged(0, RecordKind.FINALIZE, 1), 10)
    for node in range(4):
        stage.crash(node)
    stage.advance(1)
    stage.nodes[0].boot()
    stage.advance(20)
    return ready and not stage.has_logged(0, RecordKind.NULLIFY, 1)


def play_restart_with_own_batch(stage: Stage) -> bool:
    """A validator that crashes with an unordered batch must extend that batch after it restarts (L1)."""

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        return LOST if isinstance(message, Proposal) and stage.simulation.scheduler.now_us < 4_000_000 else None

    stage.intercept(intercept)
    stage.advance(1)
    stage.submit(0, make_item(stage, 0))
    stage.advance(0.5)
    stage.crash(0)
    stage.restart(0)
    stage.submit(0, make_item(stage, 0, channel=1))
    stage.advance(20)
    return all(stage.get_position(node, 0) == 2 for node in range(4))


def play_long_absence(stage: Stage) -> bool:
    """A validator must catch up after missing more blocks than fit in one sync response (R2)."""
    stage.advance(3)
    stage.crash(3)
    for sequence in range(10):
        stage.submit(sequence % 3, make_item(stage, sequence))
        stage.advance(8)
    gap = stage.get_height(0) - stage.get_height(3)
    stage.restart(3)
    stage.advance(10)
    return gap > MAX_SYNC_BLOCKS and stage.get_height(3) >= stage.get_height(0) - 1


def play_relayed_vote(stage: Stage) -> bool:
    """A vote that a Byzantine validator relays as its own must not complete a quorum (G4)."""
    # The Byzantine validator leads view 2, so that no proposal reveals the real certificate.
    witness, byzantine = stage.get_leader(1), stage.get_leader(2)
    victim, silent = (node for node in range(4) if node not in (witness, byzantine))
    stage.simulation.ledger.faulty.add(byzantine)

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        is_vote = isinstance(message, Vote) and message.view == 1 and message.kind is VoteKind.NOTARIZE
        if is_vote and source == witness and target == victim:
            stage.simulation.scheduler.call_after(2_000, stage.nodes[victim].on_message, byzantine, message)
        is_lost = source == byzantine or (is_vote and source == silent) or isinstance(message, Certificate | Hello)
        return LOST if is_lost else 1_000

    stage.advance(0.1)
    stage.intercept(intercept)
    stage.advance(3)
    has_finalized = stage.has_logged(victim, RecordKind.FINALIZE, 1)
    stage.intercept(None)
    stage.advance(20)
    return not has_finalized and all(stage.get_height(node) >= 3 for node in (victim, witness, silent))


def play_unreadable_evidence(stage: Stage) -> bool:
    """A malformed nullify vote that names a block must not produce evidence that fails to verify (X3)."""
    byzantine, view, digest = stage.get_leader(2), 5, bytes([7]) * 32
    stage.simulation.ledger.faulty.add(byzantine)
    signer = stage.nodes[byzantine].config.signer
    assert signer is not None
    finalize, nullify = (
        signer.sign(compute_signing_bytes(stage.simulation.genesis.chain_id, 0, kind, view, digest))
        for kind in (SignatureKind.FINALIZE, SignatureKind.NULLIFY)
    )
    stage.advance(0.1)
    others = [node for node in range(4) if node != byzantine]
    for node in others:
        stage.nodes[node].on_message(byzantine, Vote(VoteKind.FINALIZE, 0, view, digest, finalize))
        stage.nodes[node].on_message(
            byzantine, SignedDigest(SignatureKind.NULLIFY, 0, byzantine, view, digest, nullify)
        )
    stage.advance(5)
    return all(stage.get_height(node) >= 3 for node in others)


def play_skipped_view(stage: Stage) -> bool:
    """Validators must reject a proposal that skips a view without a nullification (V3)."""
    byzantine = stage.get_leader(4)
    others = [node for node in stage.nodes if node.index != byzantine]
    stage.simulation.ledger.faulty.add(byzantine)
    headers = stage.simulation.ledger.headers

    def send_forged(proposal: Proposal) -> None:
        header = proposal.header
        parent = headers[headers[header.parent_digest].parent_digest]
        forged_header = replace(
            header,
            height=parent.height + 1,
            parent_view=parent.view,
            parent_digest=parent.digest,
            cut=parent.cut,
        )
        signer = stage.nodes[byzantine].config.signer
        assert signer is not None
        message = compute_signing_bytes(
            stage.simulation.genesis.chain_id, 0, SignatureKind.PROPOSAL, forged_header.view, forged_header.digest
        )
        forged = Proposal(forged_header, proposal.justification, signer.sign(message))
        stage.simulation.observers.on_sent(stage.nodes[byzantine], None, forged)
        for node in others:
            stage.simulation.scheduler.call_after(1_000, node.on_message, byzantine, forged)

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        if isinstance(message, Vote) and message.kind is VoteKind.FINALIZE and message.view == 3:
            return LOST  # If view 3 were finalized, the proposal would be rejected for a different reason.
        if source != byzantine or not isinstance(message, Proposal) or message.header.view != 4:
            return None
        if target == others[0].index:
            send_forged(message)
        return LOST

    stage.intercept(intercept)
    stage.advance(30)
    return all(stage.get_height(node.index) >= 5 for node in others)


def play_skipped_notarization(stage: Stage) -> bool:
    """A validator must request a nullification that does not fit in a proposal's justification (P3).

    One validator sees view 1 notarized while the others see it nullified. Proposals are then dropped until more views
    have been skipped than one justification can cover. That validator must still vote for the next proposal.
    """
    view = 2 + stage.simulation.genesis.parameters.max_justification_certificates + 1
    witness = next(node for node in range(4) if node not in (stage.get_leader(1), stage.get_leader(view)))
    has_requested = False

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        nonlocal has_requested
        has_requested |= source == witness and isinstance(message, GetCertificates)
        if isinstance(message, Proposal):
            return LOST if 1 < message.header.view < view else None
        if isinstance(message, Vote) and message.view == 1:
            return LOST if (message.kind is VoteKind.NOTARIZE) != (target == witness) else None
        if isinstance(message, Vote) and message.view == view and target == witness:
            return LOST  # Keep the witness in this view until it has voted.
        certificate = message.entry_certificate if isinstance(message, Vote) else message
        is_withheld = isinstance(certificate, Certificate) and certificate.view == 1 and witness in (source, target)
        return LOST if is_withheld and not has_requested else None

    stage.advance(0.1)
    stage.intercept(intercept)
    return stage.advance_until(lambda: stage.has_logged(witness, RecordKind.NOTARIZE, view), 110)


def play_log_of_another_epoch(stage: Stage) -> bool:
    """A restarting validator must ignore vote log records from another epoch (R1)."""
    stage.advance(0.1)
    stage.crash(0)
    for kind in (RecordKind.NOTARIZE, RecordKind.FINALIZE):
        stage.nodes[0].store.append_vote(PersistVote(VoteRecord(kind, 7, 1_000, bytes([7]) * 32)))
    stage.nodes[0].store.sync()
    stage.restart(0)
    stage.advance(20)
    return all(stage.get_height(node) >= 3 for node in range(4)) and not stage.has_logged(0, RecordKind.NULLIFY, 1_000)


def play_store_behind_the_log(stage: Stage) -> bool:
    """A validator that loses its latest blocks but not its vote log must catch up without equivocating (D1)."""
    for sequence in range(4):
        stage.submit(sequence % 3, make_item(stage, sequence))
        stage.advance(4)
    stage.crash(3)
    blocks = stage.nodes[3].store.durable.blocks
    height = max(blocks)
    for lost in range(max(1, height - 3), height + 1):
        del blocks[lost]
    stage.restart(3)
    stage.advance(15)
    return height >= 4 and stage.get_height(3) >= max(height, stage.get_height(0) - 1)


def play_fork_above_finality(stage: Stage) -> bool:
    """A validator must not announce two batches at one lane position, even across a restart (L4).

    The victim holds one fork of a lane while the other is finalized, and announces a batch on top of the finalized
    fork. It crashes before the finalized block is durable, and then receives a batch that extends its original fork.
    """
    byzantine, victim, *others = (stage.get_leader(view) for view in (4, 3, 1, 2))
    stage.simulation.ledger.faulty.add(byzantine)
    is_isolated = False

    def intercept(source: int, target: int, message: PeerMessage) -> int | None:
        informs_victim = target == victim and (is_isolated or isinstance(message, Batches | SyncResponse))
        # The other validators would stop ordering the lane if they learned of the fork.
        reveals_fork = source == victim and isinstance(message, Proposal | Have | SignedDigest)
        return LOST if byzantine in (source, target) or informs_victim or reveals_fork else None

    stage.intercept(intercept)
    stage.advance(1)
    first = make_batch(stage, byzantine, 1, ZERO_DIGEST, 0)
    held, finalized = (make_batch(stage, byzantine, 2, first.digest, label) for label in (1, 2))
    push(stage, first, *others, victim)
    push(stage, held, victim)
    push(stage, finalized, *others)
    stage.advance(8)
    is_fork_finalized = [stage.get_position(node, byzantine) for node in (victim, *others)] == [1, 2, 2]
    push(stage, make_batch(stage, byzantine, 3, finalized.digest, 3), victim)
    stage.advance(1)
    is_isolated = True
    stage.crash(victim)
    stage.restart(victim)
    push(stage, make_batch(stage, byzantine, 3, held.digest, 4), victim)
    stage.advance(1)
    stage.crash(victim)
    stage.intercept(None)
    stage.restart(victim)
    stage.advance(10)
    return is_fork_finalized and stage.get_position(victim, byzantine) >= 2


def make_batch(stage: Stage, lane: int, position: int, parent: Digest, label: int) -> Batch:
    """Return a batch signed by the lane's owner. Different labels give conflicting batches."""
    config = stage.nodes[lane].config
    assert config.signer is not None
    payload = encode_payload((make_item(stage, 0, channel=label),))
    header = BatchHeader(0, lane, position, parent, compute_payload_hash(payload), len(payload), 1)
    signature = config.signer.sign(header.compute_signing_bytes(config.genesis.chain_id))
    return Batch(header, signature, payload)


def push(stage: Stage, batch: Batch, *targets: int) -> None:
    """Deliver a batch from its lane's owner to `targets`."""
    owner = stage.nodes[batch.header.lane]
    stage.simulation.observers.on_sent(owner, None, batch)
    for target in targets:
        stage.simulation.scheduler.call_after(1_000, stage.nodes[target].on_message, owner.index, batch)
