"""The entry points of the model. The caller runs `advance` after each of the others."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from sequencer_spec import peer_messages as messages
from sequencer_spec.consensus.signed_heights import is_signed_height
from sequencer_spec.encoding import InvalidError, require
from sequencer_spec.evidence import compute_evidence_id
from sequencer_spec.peer_messages import PROTOCOL_VERSION
from sequencer_spec.replication import block_sync, epochs, inbox, shares, state_sync
from sequencer_spec.replication.node import Node
from sequencer_spec.signatures import SignatureKind, compute_signing_bytes, sign
from sequencer_spec.types.block import BlockHeader, make_base_header
from sequencer_spec.types.commitment import CommitmentCertificate, CommitmentVote
from sequencer_spec.types.encryption import ValidatorShares
from sequencer_spec.types.inbox import RangeVote
from sequencer_spec.types.l1 import L1Vote


def connect(node: Node, peer: int) -> None:
    """Open a new connection to a peer."""
    node.peers[peer] = None
    greet(node, peer)


def greet(node: Node, peer: int) -> None:
    """Send HELLO, and then what the peer may have missed (F5, E5, H7, B4). Only the HELLO's epochs are modelled."""
    epoch, index = node.epoch, node.settings.index
    if index is None:
        return
    consensus = (0, 0, 0, node.genesis.header.digest, (), (), messages.Have((), (), ()))
    node.send(peer, messages.Hello(PROTOCOL_VERSION, node.genesis.hash, epoch.number, *consensus, len(node.changes)))
    node.send(peer, *epoch.released[-shares.RESENT_BLOCKS :], *inbox.list_own_votes(node))
    certified_height = node.certificate.height if node.certificate else 0
    node.send(peer, *(vote for vote in epoch.commitment_votes if vote.height > certified_height))
    if node.certificate is not None:
        node.send(peer, node.certificate)
    if index in epoch.l1_votes:
        node.send(peer, L1Vote(epoch.number, epoch.l1_votes[index]))


def on_hello(node: Node, peer: int, hello: messages.Hello) -> None:
    """Check a HELLO, and greet a member again when it arrives in the node's epoch (messages.md, E6)."""
    require((hello.version, hello.genesis_hash) == (PROTOCOL_VERSION, node.genesis.hash), "another version or network")
    earlier = node.peers[peer]
    node.peers[peer] = max(hello.epoch, earlier or 0)
    node.claims[peer] = max(hello.newest_epoch, node.claims.get(peer, 0))
    if earlier is not None and earlier < hello.epoch == node.epoch.number:
        greet(node, peer)


def on_sync_response(node: Node, peer: int, response: messages.SyncResponse) -> None:
    """Take the blocks, shares, certificate and epoch change of a requested response (R2, H10, E6)."""
    if not block_sync.accept_response(node, peer, response):
        return
    for block in response.blocks:
        shares.add_shares(node, peer, block.header.height, block.shares)
    if response.first_shares is not None:
        shares.add_shares(node, peer, response.first_shares.height, response.first_shares.shares)
    if response.commitment is not None and response.commitment.epoch == node.epoch.number:
        epochs.on_certificate(node, response.commitment)
    if response.epoch_change is not None:
        epochs.store_changes(node, [response.epoch_change])


def receive(node: Node, peer: int, message: Any) -> None:
    """Handle a message. One of another epoch is dropped, and an invalid one bans its sender (E6, G5)."""
    try:
        if messages.get_epoch(message) in (None, node.epoch.number):
            _dispatch(node, peer, message)
    except InvalidError:
        node.ban(peer)


def _dispatch(node: Node, peer: int, message: Any) -> None:
    match message:
        case messages.Hello():
            on_hello(node, peer, message)
        case messages.EvidenceMessage(evidence):
            evidence.verify(node.genesis)
            node.evidence.append(compute_evidence_id(evidence))
        case messages.SyncRequest():
            block_sync.serve_blocks(node, peer, message)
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
        case CommitmentCertificate():
            epochs.on_certificate(node, message)
        case L1Vote():
            node.epoch.l1_votes.setdefault(peer, message.signature)
        case messages.DecryptionShares():
            shares.add_shares(node, peer, message.height, [ValidatorShares(peer, message.shares)])
        case RangeVote():
            inbox.on_vote(node, peer, message)


def execute_next_block(node: Node) -> bool:
    """Execute and store the next finalized block unless it lacks shares, and return whether that happened (H7)."""
    if not node.waiting:
        return False
    if node.decryption is None:
        node.decryption, node.waiting_since_ms = node.ledger.begin(node.waiting[0]), node.now_ms
        shares.release_shares(node, node.decryption)
    if (collected := shares.collect_shares(node, node.decryption)) is None:
        return False
    block, parent = node.waiting.pop(0), node.head
    node.head, node.commitment, node.decryption = block.header, node.ledger.finish(node.decryption, collected), None
    node.stored.append(replace(block, shares=tuple(collected)))
    inbox.drop_executed(node)
    epochs.compare_results(node)
    sign_commitment(node, make_base_header(parent, node.committee.size) if parent.is_closing else parent)
    return True


def sign_commitment(node: Node, parent: BlockHeader) -> None:
    """Broadcast a vote on the head's commitment if it is a signed height (E2)."""
    head, digest, interval_ms = node.head, node.commitment.digest, node.genesis.parameters.commitment_interval_ms
    if node.may_sign and is_signed_height(head, parent, bool(node.ledger.outcomes[-1]), interval_ms):
        message = compute_signing_bytes(node.genesis.hash, head.epoch, SignatureKind.COMMITMENT, head.height, digest)
        vote = CommitmentVote(head.epoch, head.height, digest, sign(node.settings.secret_key, message))
        node.epoch.commitment_votes.append(vote)
        node.broadcast(vote)


def advance(node: Node) -> None:
    """Do everything that the node's state now calls for."""
    while execute_next_block(node):
        pass
    epochs.compare_results(node)
    epochs.assemble_change(node)
    if epochs.enter_next_epoch(node) and not node.epoch.had_ended:
        for peer in node.peers:
            greet(node, peer)
    inbox.sign_ranges(node)
    inbox.verify_votes(node)
    send_requests(node)


def send_requests(node: Node) -> None:
    """Send the requests that are due. Nothing else depends on the time."""
    state_sync.verify_offers(node)
    epochs.request_changes(node)
    state_sync.request_offers(node)
    state_sync.choose_offer(node)
    block_sync.request_blocks(node)
