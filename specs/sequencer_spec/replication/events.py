"""The entry points of the model. The caller runs `advance` after each of the others."""

from __future__ import annotations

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


def connect(node: Node, peer: int) -> None:
    """Open a new connection to a peer."""
    node.peers[peer] = None
    greet(node, peer)
    node.send(peer, *map(messages.EvidenceMessage, node.evidence[-32:]))


def restart(node: Node, loses_blocks: bool) -> None:
    """Start again from the store, or from the vote log alone (R1, D1)."""
    assert node.decryption is None, "the model cannot undo the start of a block"
    if loses_blocks:
        node.is_observer |= any(epoch == node.logged_epoch for epoch, _ in node.lane)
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
    """Greet the peers in an epoch that has not ended (E6)."""
    for peer in () if node.epoch.had_ended else node.peers:
        greet(node, peer)


def greet(node: Node, peer: int) -> None:
    """Send HELLO, and then what a member may have missed (F5, E5, H7, B4). The HELLO has no votes and no batches."""
    epoch, index, head = node.epoch, node.index, node.get_parent(node.newest_header)
    certificates = tuple(
        block.finalization for block in (*node.stored, *node.waiting) if block.header == head and block.finalization
    )
    consensus = (head.view + 1, head.height, head.view, head.digest, certificates, (), messages.Have((), (), ()))
    node.send(peer, messages.Hello(node.genesis.hash, epoch.number, *consensus, len(node.changes)))
    if node.find_member(peer) is None:
        return
    node.send(peer, *epoch.released[-shares.RESENT_BLOCKS :], *inbox.list_own_votes(node))
    node.send(
        peer, *(vote for vote in epoch.commitment_votes[-8:] if vote.height > node.certified_height and node.may_sign)
    )
    if node.certificate is not None:
        node.send(peer, node.certificate)
    if index in epoch.l1_votes:
        node.send(peer, L1Vote(epoch.number, epoch.l1_votes[index]))


def on_hello(node: Node, peer: int, hello: messages.Hello) -> None:
    """Check a HELLO, and greet a member again when it arrives in the node's epoch (messages.md, D3, E6)."""
    require(hello.genesis_hash == node.genesis.hash, "another network")
    earlier = node.peers[peer]
    node.peers[peer] = max(hello.epoch, earlier or 0)
    node.claims[peer] = max(hello.newest_epoch, node.claims.get(peer, 0))
    node.heights[peer] = max(hello.finalized_height, node.heights.get(peer, 0))
    if hello.epoch == node.epoch.number and (index := node.find_member(peer)) is not None:
        if all(owner != node.index for owner, _, _ in hello.have.entries):
            node.epoch.confirmations.add(index)
        if earlier is not None and earlier < hello.epoch:
            greet(node, peer)


def on_finalized(node: Node, blocks: Iterable[FinalizedBlock]) -> None:
    """Queue consecutive final blocks, which may lack their batches."""
    for block in blocks:
        node.batches |= {batch.digest: batch for batch in block.batches}
        for batch in block.batches:
            lane.on_batch(node, batch)
        if block.header.height > node.newest_header.height and not block.header.is_suffix:
            node.waiting.append(block)
            lane.check_finalized(node, block.header)
        if block.finalization is not None:
            node.record_heights(decode_signers(block.finalization.signer_bitmap), block.header.height)


def on_sync_response(node: Node, peer: int, response: messages.SyncResponse) -> None:
    """Take the blocks of a response, and its shares, certificate and epoch change, which prove themselves (R2, H10)."""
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
    for batch in (batch for block in blocks for batch in block.batches):
        fields = batch.header.epoch, batch.header.lane, batch.header.position, batch.digest, batch.signature
        evidence.compare(node, SignedDigest(SignatureKind.BATCH_HEADER, *fields))
    on_finalized(node, blocks)


def on_head_proof(node: Node, peer: int, proof: messages.HeadProof) -> None:
    """Learn how far the chain has come. A block of an unknown epoch only shows whom to ask for epoch changes (R2)."""
    epochs.store_changes(node, proof.changes)
    is_higher = proof.header.height > node.proven_height and not proof.header.is_suffix
    if proof.header.epoch == len(node.changes) and is_higher:
        proof.finalization.verify(node.genesis.hash, node.committees[-1])
        node.proven_height = proof.header.height
    node.claims[peer] = max(node.claims.get(peer, 0), proof.header.epoch)


def receive(node: Node, peer: int, message: messages.Message) -> None:
    """Handle a message. One of another epoch is dropped, and an invalid one bans its sender (E6, G5)."""
    if node.deferred is not None:
        node.deferred += 1
        if node.deferred > MAX_DEFERRED_MESSAGES:
            return
    try:
        _dispatch(node, peer, message)
        if messages.get_epoch(message) == node.epoch.number and (index := node.find_member(peer)) is not None:
            _dispatch_from_member(node, peer, index, message)
    except InvalidError:
        node.ban(peer)


def _dispatch(node: Node, peer: int, message: messages.Message) -> None:
    match message:
        case messages.Hello():
            on_hello(node, peer, message)
        case messages.EvidenceMessage(Equivocation() as equivocation):
            evidence.store(node, equivocation)
        case messages.EvidenceMessage(InvalidBatch() as invalid):
            evidence.store_invalid(node, invalid)
        case CommitmentCertificate() if message.epoch == node.epoch.number:
            commitments.on_certificate(node, message)
        case messages.SyncRequest():
            serving.serve_blocks(node, peer, message)
        case messages.GetBatches():
            serving.serve_batches(node, peer, message)
        case messages.Batches():
            node.batches |= {batch.digest: batch for batch in message.batches}
        case messages.SyncResponse():
            on_sync_response(node, peer, message)
        case messages.SnapshotOffer():
            state_sync.on_offer(node, peer, message)
        case messages.SnapshotChunk():
            state_sync.on_chunk(node, peer, message)
        case messages.StateNodes():
            state_sync.on_nodes(node, peer, message)
        case messages.GetEpochChanges(first):
            node.send(peer, messages.EpochChanges(tuple(node.changes[first:][:32])))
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
    match message:
        case CommitmentVote():
            commitments.on_vote(node, index, message)
        case Certificate(VoteKind.FINALIZE) if message.view > node.get_parent(node.newest_header).view:
            message.verify(node.genesis.hash, node.committee)
            node.waiting_since_ms = node.waiting_since_ms or node.now_ms  # The block lacks its header.
        case SignedDigest():
            evidence.compare(node, message)
        case Batch(header, signature):
            node.batches[header.digest] = message
            lane.on_batch(node, message)
            fields = header.epoch, index, header.position, header.digest, signature
            evidence.observe(node, SignedDigest(SignatureKind.BATCH_HEADER, *fields))
        case L1Vote():
            node.epoch.l1_votes.setdefault(index, message.signature)
        case messages.DecryptionShares() if shares.reserve_room(node, index, message):
            shares.add_shares(node, peer, message.height, [ValidatorShares(index, message.shares)])
        case RangeVote():
            inbox.on_vote(node, index, message)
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
            | messages.DecryptionShares()
            | messages.LinkReport()
            | messages.ForwardedProposal()
            | messages.GetBatches()
            | messages.Batches()
            | messages.SyncRequest()
            | messages.SyncResponse()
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
    """Return the batches of the next block, or None if one is missing (O2)."""
    digests, batches = [tip.digest for tip in header.cut], []
    for owner, _ in reversed(order_positions(node.committee.seed, header, node.get_parent(node.head))):
        if digests[owner] not in node.batches:
            return None
        batches.append(node.batches[digests[owner]])
        digests[owner] = batches[-1].header.parent
    return tuple(reversed(batches))


def execute_next_block(node: Node) -> bool:
    """Execute and store the next finalized block unless it lacks data, and return whether that happened (O1, H7)."""
    if not node.waiting:
        return False
    node.waiting_since_ms = node.waiting_since_ms or node.now_ms
    if (batches := find_batches(node, node.waiting[0].header)) is None:
        return False
    block, parent = replace(node.waiting[0], batches=batches), node.get_parent(node.head)
    if node.decryption is None:
        node.decryption, node.waiting_since_ms = node.ledger.begin(block), node.now_ms
        shares.release_shares(node, node.decryption)
    if (collected := shares.collect_shares(node, node.decryption)) is None:
        return False
    node.head, node.commitment = block.header, node.ledger.finish(node.decryption, collected)
    node.waiting, node.decryption, node.waiting_since_ms = node.waiting[1:], None, None
    node.stored.append(replace(block, shares=tuple(collected)))
    state = node.ledger.state
    node.submitted = [item for item in node.submitted if item not in dict(state.items)]
    inbox.drop_executed(node)
    commitments.compare_results(node)
    if is_signed_height(node.head, parent, bool(state.decisions), state.parameters.commitment_interval_ms):
        node.signed_commitments.append(node.commitment)
        commitments.sign_commitment(node, node.commitment)
    if node.attester is not None:
        node.attester.on_executed(state, parent.time_ms)
    return True


def advance(node: Node) -> None:
    """Do everything that the node's state now calls for."""
    while execute_next_block(node):
        pass
    commitments.compare_results(node)
    epochs.assemble_change(node)
    if epochs.enter_next_epoch(node):
        greet_all(node)
    node.is_paused &= not node.is_lane_confirmed
    inbox.sign_ranges(node)
    inbox.verify_votes(node)
    node.pool.follow_log(node.ledger.state)
    lane.add_items(node)
    if node.attester is not None and not node.has_alarm:
        closed_height = node.changes[-1].commitment.height if node.changes else 0
        lag = (
            max(node.newest_header.height, node.certified_height, node.proven_height, closed_height) - node.head.height
        )
        if node.is_lag_known:
            node.published += node.attester.sign_votes(node.ledger.state, node.pool, lag)
        node.published += node.attester.watcher.publish(node.head.height, lag)
    send_requests(node)


def wait(node: Node, duration_ms: int) -> None:
    """Let time pass."""
    end_ms = node.now_ms + duration_ms
    while due := [each for each in node.deadlines if node.now_ms < each <= end_ms]:
        node.now_ms = min(due)
        send_requests(node)
    node.now_ms = end_ms


def send_requests(node: Node) -> None:
    """Send the requests that are due. Nothing else depends on the time."""
    state_sync.verify_offers(node)
    epochs.request_changes(node)
    state_sync.request_offers(node)
    state_sync.choose_offer(node)
    state_sync.continue_download(node)
    block_sync.request_blocks(node)
