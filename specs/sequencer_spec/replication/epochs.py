"""End an epoch, and fetch the ends of others (E2, E5, E6, E13, U1)."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from sequencer_spec.encoding import InvalidError, require
from sequencer_spec.peer_messages import EpochChanges, GetEpochChanges
from sequencer_spec.replication.commitments import on_certificate
from sequencer_spec.replication.node import Node
from sequencer_spec.signatures import encode_signers
from sequencer_spec.types.epoch_change import EpochChange, L1Certificate
from sequencer_spec.types.l1 import L1Vote, compute_l1_checkpoint_digest, recover_l1_signer, sign_l1_digest
from sequencer_spec.types.primitives import Digest

TIMEOUT_MS = 500


def assemble_change(node: Node) -> None:
    """Form the epoch change once the node's own closing commitment is certified (E5)."""
    certificate, l1, epoch = node.certificate, node.genesis.l1, node.epoch
    if not node.is_closed or node.has_alarm or len(node.changes) > epoch.number:
        return
    if certificate is None or certificate.digest != node.commitment.digest:
        return
    validators, l1_certificate = node.ledger.get_committee(epoch.number + 1).validators, None
    if l1 is not None:
        if epoch.l1_digest is None:
            epoch.l1_digest = compute_l1_checkpoint_digest(l1, node.commitment, node.ledger.bridge, validators)
            sign_l1_checkpoint(node, epoch.l1_digest)
        if (l1_certificate := collect_l1_votes(node, epoch.l1_digest)) is None:
            return
    store_changes(node, [EpochChange(node.commitment, certificate, validators, l1_certificate)])


def sign_l1_checkpoint(node: Node, digest: Digest) -> None:
    """Broadcast the closing certificate and the node's L1 vote (E5)."""
    if node.may_sign and node.index is not None:
        signature = node.epoch.l1_votes[node.index] = sign_l1_digest(node.settings.l1_key, digest)
        node.broadcast(node.certificate)
        node.broadcast(L1Vote(node.epoch.number, signature))


def collect_l1_votes(node: Node, digest: Digest) -> L1Certificate | None:
    """Ban the senders of invalid L1 votes, and return the certificate if the others are a quorum (E5)."""
    votes = node.epoch.l1_votes
    for signer in sorted(votes):
        with suppress(InvalidError):
            if recover_l1_signer(digest, votes[signer]) == node.committee.validators[signer].l1_address:
                continue
        del votes[signer]
        node.ban(node.committee.validators[signer].id)
    if not node.committee.is_quorum(votes):
        return None
    return L1Certificate(node.ledger.bridge, encode_signers(votes), tuple(votes[each] for each in sorted(votes)))


def enter_next_epoch(node: Node) -> bool:
    """Enter the next epoch if the node may, and return whether it did (E5, U1)."""
    number = node.epoch.number
    is_proven = len(node.changes) > number and node.changes[number].commitment == node.commitment
    if not is_proven or node.has_alarm or number == node.settings.last_epoch:
        return False
    on_certificate(node, node.changes[number].certificate)
    node.enter(number + 1)
    return True


def request_changes(node: Node) -> None:
    """Ask the peers in turn for the end of the oldest epoch whose end the node lacks and needs (E6, E13)."""
    sync, first = node.epoch_sync, len(node.changes)
    is_awaited = node.is_before_trust or (node.is_closed and first == node.epoch.number)
    peers = [peer for peer in node.peers if is_awaited or node.claims.get(peer, 0) > first]
    if peers and node.has_passed(sync.deadline_ms or 0):
        sync.advance(peers)
        sync.deadline_ms = node.now_ms + TIMEOUT_MS
        node.deadlines.add(sync.deadline_ms)
        node.send(sync.last, GetEpochChanges(first))


def store_changes(node: Node, changes: Iterable[EpochChange]) -> None:
    """Verify and store in order the changes that continue the known ones (E6, E13)."""
    trust = node.settings.trust
    for change in changes:
        if (epoch := change.commitment.epoch) == len(node.changes):
            require(trust is None or epoch != trust[0] or change.commitment.digest == trust[1], "not the trusted one")
            node.committees.append(change.verify(node.genesis.hash, node.genesis.l1, node.committees[-1]))
            node.changes.append(change)


def on_changes(node: Node, peer: int, response: EpochChanges) -> None:
    """Store the changes of a response, and allow the next request if there were new ones (E6)."""
    known = len(node.changes)
    store_changes(node, response.changes)
    if peer == node.epoch_sync.last and len(node.changes) > known:
        node.epoch_sync.deadline_ms = None


def list_connections(node: Node) -> list[int]:
    """Return the ids of the members of the previous, current, next and newest verified committees (p2p.md)."""
    epochs = range(max(node.epoch.number - 1, 0), node.epoch.number + 2)
    committees = [*map(node.ledger.get_committee, epochs), node.committees[-1]]
    return sorted({each.id for committee in committees for each in committee.validators})
