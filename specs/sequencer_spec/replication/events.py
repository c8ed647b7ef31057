"""The entry points of the model. The caller runs `advance` after each of the others."""

from collections.abc import Iterable
from dataclasses import replace

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus.ordering import order_positions
from sequencer_spec.consensus.signed_heights import is_signed_height
from sequencer_spec.encoding import InvalidError, require
from sequencer_spec.evidence import Equivocation, InvalidBatch, SignedDigest
from sequencer_spec.replication import (
    block_sync,
    commitments,
    epochs,
    evidence,
    inbox,
    lane,
    serving,
    shares,
    state_sync,
)
from sequencer_spec.replication.node import Node, Settings
from sequencer_spec.signatures import SignatureKind, decode_signers
from sequencer_spec.types.batch import Batch
from sequencer_spec.types.block import BlockHeader, FinalizedBlock, Proposal
from sequencer_spec.types.commitment import CommitmentCertificate, CommitmentVote
from sequencer_spec.types.encryption import ValidatorShares
from sequencer_spec.types.inbox import RangeVote
from sequencer_spec.types.l1 import L1Vote
from sequencer_spec.types.vote import Certificate, Vote, VoteKind

MAX_DEFERRED_MESSAGES = 1_024
RESENT_EVIDENCE = 32
RESENT_COMMITMENT_VOTES = 8


def connect(node: Node, peer: int) -> None:
    """Send a newly connected peer a HELLO (F5) and the newest evidence ("Handling evidence")."""
    node.peers[peer] = None
    greet(node, peer)
    for piece in node.evidence[-RESENT_EVIDENCE:]:
        node.send(peer, messages.EvidenceMessage(piece))


def restart(node: Node, loses_blocks: bool) -> None:
    """Restart the node from its store, or from the vote log alone if it loses its blocks (R1, D1)."""
    assert node.decryption is None, "the model cannot undo the start of a block"
    if loses_blocks:
        node.lost_items = list(node.lane)
        node.clear_store()

    node.clear_memory()
    for commitment in node.signed_commitments:
        if commitment.height > node.certified_height:
            commitments.sign_commitment(node, commitment)
    advance(node)


def add_keys(node: Node, settings: Settings) -> None:
    """Take the seat that the current committee has for a new key (K2)."""
    node.settings = settings
    if node.index is None and len(node.changes) == node.epoch.number and not node.has_alarm:
        node.take_seat(node.epoch.number)
        greet_all(node)
        if node.decryption is not None:
            shares.release_shares(node, node.decryption)


def greet_all(node: Node) -> None:
    """Send HELLO to all peers on entering an epoch that the node does not know to have ended (E6)."""
    if not node.epoch.had_ended:
        for peer in node.peers:
            greet(node, peer)


def greet(node: Node, peer: int) -> None:
    """Send a peer a HELLO and, if both nodes are members, the messages that it may have missed (F5)."""
    node.send(peer, make_hello(node))
    if node.find_member(peer) is not None:
        resend_to_member(node, peer)


def make_hello(node: Node) -> messages.Hello:
    """Return a HELLO for the newest finalized block (F5). In this model it has no votes and announces no batches."""
    head = node.get_parent(node.newest_header)
    certificates = []
    for block in (*node.stored, *node.waiting):
        if block.header == head and block.finalization is not None:
            certificates.append(block.finalization)

    return messages.Hello(
        genesis_hash=node.genesis.hash,
        epoch=node.epoch.number,
        view=head.view + 1,
        finalized_height=head.height,
        finalized_view=head.view,
        finalized_digest=head.digest,
        certificates=tuple(certificates),
        votes=(),
        have=messages.Have(entries=(), delivered=(), late=()),
        newest_epoch=len(node.changes),
    )


def resend_to_member(node: Node, peer: int) -> None:
    """Follow a HELLO with recent shares (H7), and votes on ranges (B4), commitments (E2e) and the checkpoint (E5e)."""
    epoch = node.epoch
    node.send(peer, *epoch.released[-shares.RESENT_BLOCKS :])
    node.send(peer, *inbox.list_own_votes(node))

    for vote in epoch.commitment_votes[-RESENT_COMMITMENT_VOTES:]:
        if vote.height > node.certified_height and node.may_sign:
            node.send(peer, vote)
    if node.certificate is not None:
        node.send(peer, node.certificate)

    if node.index in epoch.l1_votes:
        node.send(peer, L1Vote(epoch.number, epoch.l1_votes[node.index]))


def on_hello(node: Node, peer: int, hello: messages.Hello) -> None:
    """Learn a peer's progress from its HELLO, and greet a member again when it arrives in the node's epoch (E6).

    A HELLO of another network raises `InvalidError`, which bans the peer.
    """
    require(hello.genesis_hash == node.genesis.hash, "another network")
    previous_epoch = node.peers[peer]
    node.peers[peer] = max(hello.epoch, previous_epoch or 0)
    node.newest_epochs[peer] = max(hello.newest_epoch, node.newest_epochs.get(peer, 0))
    node.heights[peer] = max(hello.finalized_height, node.heights.get(peer, 0))

    index = node.find_member(peer)
    if hello.epoch != node.epoch.number or index is None:
        return

    # A member that holds no batch of the node's lane confirms that the node has forgotten none (D3b).
    if all(owner != node.index for owner, _, _ in hello.have.entries):
        node.epoch.confirmations.add(index)
    if previous_epoch is not None and previous_epoch < hello.epoch:
        greet(node, peer)


def on_finalized(node: Node, blocks: Iterable[FinalizedBlock]) -> None:
    """Queue consecutive finalized blocks for delivery in order of height, even if they lack their batches (O1)."""
    for block in blocks:
        node.batches |= {batch.digest: batch for batch in block.batches}
        if block.header.height > node.newest_header.height and not block.header.is_suffix:
            node.waiting.append(block)
            lane.detect_unlogged_batch(node, block.header)
        if block.finalization is not None:
            node.record_heights(decode_signers(block.finalization.signer_bitmap), block.header.height)


def on_sync_response(node: Node, peer: int, response: messages.SyncResponse) -> None:
    """Take the blocks of a sync response, and the shares, certificate and proofs that come with them (R2b, H10)."""
    blocks = block_sync.verify_response(node, peer, response)
    for block in response.blocks:
        shares.add_shares(node, peer, block.header.height, block.shares)

    if response.first_shares is not None:
        shares.add_shares(node, peer, response.first_shares.height, response.first_shares.shares)
    if response.commitment is not None and response.commitment.epoch == node.epoch.number:
        commitments.on_certificate(node, response.commitment)
    if response.epoch_change is not None:
        epochs.store_changes(node, [response.epoch_change])
    if response.head is not None:
        on_head_proof(node, peer, response.head)
    if blocks or response.newest <= node.head.height:
        node.is_lag_known = True

    for block in blocks:
        for batch in block.batches:
            evidence.compare(node, _make_signed_digest(batch, signer=batch.header.lane))
    on_finalized(node, blocks)


def _make_signed_digest(batch: Batch, signer: int) -> SignedDigest:
    """Return a batch's signature in the form in which it is compared to detect a fork of the lane (X5)."""
    return SignedDigest(
        kind=SignatureKind.BATCH_HEADER,
        epoch=batch.header.epoch,
        signer=signer,
        number=batch.header.position,
        digest=batch.digest,
        signature=batch.signature,
    )


def on_head_proof(node: Node, peer: int, proof: messages.HeadProof) -> None:
    """Learn from a head proof how far the chain has come (R2, and messages.md, "HeadProof").

    A block of an unknown epoch only shows whom to ask for epoch changes.
    """
    epochs.store_changes(node, proof.changes)
    is_higher = proof.header.height > node.proven_height and not proof.header.is_suffix
    if proof.header.epoch == len(node.changes) and is_higher:
        proof.finalization.verify(node.genesis.hash, node.committees[-1])
        node.proven_height = proof.header.height
    node.newest_epochs[peer] = max(node.newest_epochs.get(peer, 0), proof.header.epoch)


def receive(node: Node, peer: int, message: messages.Message) -> None:
    """Handle a message. One of another epoch is dropped, and an invalid one bans its sender (E6, R2, C2)."""
    if node.deferred is not None:
        node.deferred += 1
        if node.deferred > MAX_DEFERRED_MESSAGES:
            return

    try:
        _dispatch(node, peer, message)
        if messages.get_epoch(message) == node.epoch.number:
            index = node.find_member(peer)
            if index is not None:
                _dispatch_from_member(node, peer, index, message)
    except InvalidError:
        node.ban(peer)


def _dispatch(node: Node, peer: int, message: messages.Message) -> None:
    """Handle the messages that count whether or not their sender is a member of the node's epoch (E6)."""
    match message:
        case messages.Hello():
            on_hello(node, peer, message)
        case messages.EvidenceMessage(Equivocation() as equivocation):
            evidence.store(node, equivocation)
        case messages.EvidenceMessage(InvalidBatch() as invalid):
            evidence.store_invalid(node, invalid)
        case CommitmentCertificate() if message.epoch == node.epoch.number:
            commitments.on_certificate(node, message)
        case CommitmentVote() if message.epoch == node.epoch.number and node.index is None:
            commitments.on_vote_as_follower(node, peer, message)
        case messages.SyncRequest():
            serving.serve_blocks(node, peer, message)
        case messages.GetBatches():
            serving.serve_batches(node, peer, message)
        case messages.Batches():
            node.batches |= {batch.digest: batch for batch in message.batches}
        case messages.SyncResponse():
            on_sync_response(node, peer, message)
        case messages.BlockShares():
            shares.add_shares(node, peer, message.height, message.shares)
        case messages.SnapshotOffer():
            state_sync.on_offer(node, peer, message)
        case messages.SnapshotChunk():
            state_sync.on_chunk(node, peer, message)
        case messages.StateNodes():
            state_sync.on_nodes(node, peer, message)
        case messages.GetEpochChanges(first):
            changes = node.changes[first : first + serving.MAX_EPOCH_CHANGES]
            node.send(peer, messages.EpochChanges(tuple(changes)))
        case messages.EpochChanges():
            epochs.on_changes(node, peer, message)
        case (
            messages.Have()
            | Proposal()
            | Vote()
            | Certificate()
            | messages.GetBlockHeaders()
            | messages.BlockHeaders()
            | CommitmentVote()
            | CommitmentCertificate()
            | SignedDigest()
            | messages.GetCertificates()
            | L1Vote()
            | RangeVote()
            | messages.DecryptionShares()
            | messages.LinkReport()
            | messages.ForwardedProposal()
            | Batch()
            | messages.GetSnapshot()
            | messages.GetSnapshotChunk()
            | messages.EvidenceMessage()
            | messages.GetStateNodes()
        ):
            pass


def _dispatch_from_member(node: Node, peer: int, index: int, message: messages.Message) -> None:
    """Handle the messages that count only between two members of the epoch that they name (E6)."""
    match message:
        case CommitmentVote():
            commitments.on_vote(node, index, message)
        case Certificate(VoteKind.FINALIZE) if message.view > node.get_parent(node.newest_header).view:
            message.verify(node.genesis.hash, node.committee)
            node.waiting_since_ms = node.waiting_since_ms or node.now_ms  # The block lacks its header.
        case Certificate(VoteKind.NOTARIZE):
            message.verify(node.genesis.hash, node.committee)
            node.epoch.notarized.add(message.view)
        case SignedDigest():
            evidence.compare(node, message)
        case Batch():
            node.batches[message.digest] = message
            evidence.observe(node, _make_signed_digest(message, signer=index))
        case L1Vote():
            node.epoch.l1_votes.setdefault(index, message.signature)
        case messages.DecryptionShares():
            has_room = shares.reserve_room(node, index, message)
            if has_room:
                shares.add_shares(node, peer, message.height, [ValidatorShares(index, message.shares)])
        case RangeVote():
            inbox.on_vote(node, index, message)
        case messages.LinkReport() if message.author == index:
            node.epoch.link_reports[peer] = message
            lane.on_link_report(node, message)
        case (
            messages.Hello()
            | messages.Have()
            | Proposal()
            | Vote()
            | Certificate()
            | messages.GetBlockHeaders()
            | messages.BlockHeaders()
            | CommitmentCertificate()
            | messages.GetCertificates()
            | messages.LinkReport()
            | messages.ForwardedProposal()
            | messages.GetBatches()
            | messages.Batches()
            | messages.SyncRequest()
            | messages.SyncResponse()
            | messages.BlockShares()
            | messages.GetSnapshot()
            | messages.SnapshotOffer()
            | messages.GetSnapshotChunk()
            | messages.SnapshotChunk()
            | messages.EvidenceMessage()
            | messages.GetEpochChanges()
            | messages.EpochChanges()
            | messages.GetStateNodes()
            | messages.StateNodes()
        ):
            pass


def find_batches(node: Node, header: BlockHeader) -> tuple[Batch, ...] | None:
    """Return the next block's batches by following parent digests from its tips, or None if one is missing (O2)."""
    next_digests = [tip.digest for tip in header.cut]
    positions = order_positions(node.committee.seed, header, node.get_parent(node.head))

    batches = []
    for owner, _ in reversed(positions):
        batch = node.batches.get(next_digests[owner])
        if batch is None:
            return None
        batches.append(batch)
        next_digests[owner] = batch.header.parent
    return tuple(reversed(batches))


def execute_next_block(node: Node) -> bool:
    """Deliver the next finalized block unless it lacks batches or shares, and return whether it ran (O1, H7)."""
    if not node.waiting:
        return False

    node.waiting_since_ms = node.waiting_since_ms or node.now_ms
    batches = find_batches(node, node.waiting[0].header)
    if batches is None:
        return False
    block = replace(node.waiting[0], batches=batches)

    if node.decryption is None:
        node.decryption = node.ledger.begin(block)
        node.waiting_since_ms = node.now_ms
        shares.release_shares(node, node.decryption)

    collected = shares.collect_shares(node, node.decryption)
    if collected is None:
        return False

    parent = node.get_parent(node.head)
    node.commitment = node.ledger.finish(node.decryption, collected)
    node.head = block.header
    node.stored.append(replace(block, shares=tuple(collected)))
    shares.forward_shares(node, collected)

    node.waiting = node.waiting[1:]
    node.decryption = None
    node.waiting_since_ms = None
    on_executed(node, parent)
    return True


def on_executed(node: Node, parent: BlockHeader) -> None:
    """Forget the items that the new head has ordered, and sign its commitment if it is at a signed height (E2).

    The node also compares its result with the certified ones, and an executor notes which attestations are due (A13f).
    """
    state = node.ledger.state
    ordered = {item for item, _ in state.items}
    node.submitted = [item for item in node.submitted if item not in ordered]
    node.epoch.relayed = [item for item in node.epoch.relayed if item not in ordered]
    inbox.drop_executed(node)

    commitments.compare_results(node)
    has_outcomes = bool(state.decisions)
    if is_signed_height(node.head, parent, has_outcomes, state.parameters.commitment_interval_ms):
        node.signed_commitments.append(node.commitment)
        commitments.sign_commitment(node, node.commitment)

    if node.attester is not None:
        node.attester.on_executed(state, parent.time_ms)


def advance(node: Node) -> None:
    """Perform, in order, all effects that the rules require after an event (G5)."""
    while execute_next_block(node):
        pass
    commitments.compare_results(node)

    epochs.assemble_change(node)
    has_entered = epochs.enter_next_epoch(node)
    if has_entered:
        greet_all(node)
    if node.is_paused and node.is_lane_confirmed:
        node.resume()

    inbox.sign_ranges(node)
    inbox.verify_votes(node)
    node.pool.follow_log(node.ledger.state)
    lane.add_items(node)

    publish_as_executor(node)
    send_requests(node)


def publish_as_executor(node: Node) -> None:
    """Publish an executor's votes once it knows how far it lags (A13e), and its uploads as a watcher (W13)."""
    heard = node.heard
    node.heard = []
    if node.attester is None or node.has_alarm:
        return

    closed_height = node.changes[-1].commitment.height if node.changes else 0
    chain_height = max(node.newest_header.height, node.certified_height, node.proven_height, closed_height)
    lag = chain_height - node.head.height

    if node.is_lag_known:
        node.published += node.attester.sign_votes(node.ledger.state, node.pool, lag, heard)
    node.published += node.attester.watcher.publish(node.head.height, lag)


def wait(node: Node, duration_ms: int) -> None:
    """Advance the clock, and let the node act at each timer that expires on the way (G5c)."""
    end_ms = node.now_ms + duration_ms
    while True:
        due = [deadline_ms for deadline_ms in node.deadlines if node.now_ms < deadline_ms <= end_ms]
        if not due:
            break
        node.now_ms = min(due)
        send_requests(node)
    node.now_ms = end_ms


def send_requests(node: Node) -> None:
    """Send the due requests for epoch changes, snapshots and blocks (E6b, R2). Nothing else depends on the time."""
    state_sync.verify_offers(node)
    epochs.request_changes(node)
    state_sync.request_offers(node)
    state_sync.choose_offer(node)
    state_sync.continue_download(node)
    block_sync.request_blocks(node)
