"""End an epoch, and fetch the ends of others (E2, E5, E6b, E13, U1)."""

from collections.abc import Iterable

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
    """Form the epoch change once the node's own closing commitment is certified (E5).

    With an L1, a member first signs the checkpoint, and the change waits for a quorum of such signatures.
    """
    certificate = node.certificate
    l1 = node.genesis.l1
    epoch = node.epoch
    if not node.is_closed or node.has_alarm or len(node.changes) > epoch.number:
        return
    if certificate is None or certificate.digest != node.commitment.digest:
        return

    validators = node.ledger.get_committee(epoch.number + 1).validators
    l1_certificate = None
    if l1 is not None:
        if epoch.l1_digest is None:
            epoch.l1_digest = compute_l1_checkpoint_digest(l1, node.commitment, node.ledger.bridge, validators)
            sign_l1_checkpoint(node, epoch.l1_digest)
        l1_certificate = collect_l1_votes(node, epoch.l1_digest)
        if l1_certificate is None:
            return
    store_changes(node, [EpochChange(node.commitment, certificate, validators, l1_certificate)])


def sign_l1_checkpoint(node: Node, digest: Digest) -> None:
    """Sign an epoch's L1 checkpoint, and broadcast the vote with the closing commitment's certificate (E5e)."""
    if node.may_sign and node.index is not None:
        signature = sign_l1_digest(node.settings.l1_key, digest)
        node.epoch.l1_votes[node.index] = signature
        node.broadcast(node.certificate)
        node.broadcast(L1Vote(node.epoch.number, signature))


def collect_l1_votes(node: Node, digest: Digest) -> L1Certificate | None:
    """Ban the senders of invalid L1 votes, and return the certificate if the others are a quorum (E5e)."""
    votes = node.epoch.l1_votes
    for signer in sorted(votes):
        validator = node.committee.validators[signer]
        try:
            is_valid = recover_l1_signer(digest, votes[signer]) == validator.l1_address
        except InvalidError:
            is_valid = False
        if not is_valid:
            del votes[signer]
            node.ban(validator.id)

    if not node.committee.is_quorum(votes):
        return None
    return L1Certificate(node.ledger.bridge, encode_signers(votes), tuple(votes[signer] for signer in sorted(votes)))


def enter_next_epoch(node: Node) -> bool:
    """Enter the next epoch once an epoch change has the node's own closing commitment (E5b).

    The node stays in the last epoch that its operator has set (U1). Return whether it has entered a new one.
    """
    number = node.epoch.number
    is_proven = len(node.changes) > number and node.changes[number].commitment == node.commitment
    if not is_proven or node.has_alarm or number == node.settings.last_epoch:
        return False
    on_certificate(node, node.changes[number].certificate)
    node.enter(number + 1)
    return True


def request_changes(node: Node) -> None:
    """Ask the peers in turn for the end of the oldest epoch whose end the node lacks and needs (E6b, E13)."""
    sync = node.epoch_sync
    first_missing = len(node.changes)
    is_awaited = node.is_before_trust or (node.is_closed and first_missing == node.epoch.number)
    peers = [peer for peer in node.peers if is_awaited or node.newest_epochs.get(peer, 0) > first_missing]
    if peers and node.has_passed(sync.deadline_ms or 0):
        sync.advance(peers)
        sync.deadline_ms = node.now_ms + TIMEOUT_MS
        node.deadlines.add(sync.deadline_ms)
        node.send(sync.last, GetEpochChanges(first_missing))


def store_changes(node: Node, changes: Iterable[EpochChange]) -> None:
    """Verify and store in order the epoch changes that continue the known ones (E6b, E13)."""
    for change in changes:
        commitment = change.commitment
        if commitment.epoch != len(node.changes):
            continue

        if node.settings.trust is not None:
            trusted_epoch, trusted_digest = node.settings.trust
            require(commitment.epoch != trusted_epoch or commitment.digest == trusted_digest, "not the trusted one")

        next_committee = change.verify(node.genesis.hash, node.genesis.l1, node.committees[-1])
        node.committees.append(next_committee)
        node.changes.append(change)


def on_changes(node: Node, peer: int, response: EpochChanges) -> None:
    """Store the fetched epoch changes, and allow the next request at once if there were new ones (E6b)."""
    known = len(node.changes)
    store_changes(node, response.changes)
    if peer == node.epoch_sync.last and len(node.changes) > known:
        node.epoch_sync.deadline_ms = None


def list_connections(node: Node) -> list[int]:
    """Return the ids of the validators to which a node stays connected (E6, and p2p.md, "Membership").

    They are the members of the previous, the current, the next and the newest verified committee.
    """
    peers = {validator.id for validator in node.committees[-1].validators}
    previous_epoch = max(node.epoch.number - 1, 0)
    for epoch in (previous_epoch, node.epoch.number, node.epoch.number + 1):
        peers.update(validator.id for validator in node.ledger.get_committee(epoch).validators)
    return sorted(peers)
