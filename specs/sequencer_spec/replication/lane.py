"""Choose the items of a member's lane, but not their batches (A14, B4, D3, E5, K3)."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from sequencer_spec.attestation.lists import is_missing
from sequencer_spec.attestation.pool import compute_subject
from sequencer_spec.consensus.inclusion import (
    HEIGHTS_PER_RANK,
    SEEN_HEIGHTS,
    Includer,
    compute_rank,
)
from sequencer_spec.evidence import Equivocation
from sequencer_spec.execution.vm import Revert
from sequencer_spec.item_checks import check_item
from sequencer_spec.replication import inbox
from sequencer_spec.replication.node import Node
from sequencer_spec.types.attestation import ExecutorCertificate
from sequencer_spec.types.batch import Batch, decode_payload
from sequencer_spec.types.block import BlockHeader
from sequencer_spec.types.item import EvmBundle, read_item_kind
from sequencer_spec.types.primitives import Address, Digest
from sequencer_spec.types.staking import Accusation, ConsensusOffence

ACCUSATION_HEIGHTS_PER_RANK = 1
INBOX_HEIGHTS_PER_RANK = 4


class Candidate(NamedTuple):
    """An item that would take effect, and that validators add to their lanes by rank (A14, B4, K3)."""

    id: bytes
    subject: Digest
    item: bytes
    heights_per_rank: int
    is_urgent: bool = False
    since: int | None = None
    """The height from which the turns count, unless it is the first in this epoch at which the item is a candidate."""


def on_batch(node: Node, batch: Batch) -> None:
    """Note the executor certificates in another validator's batch, which postpone the node's own turn (A14)."""
    for item in set(decode_payload(batch.payload)):
        checked = check_item(item, node.ledger.state.amended_genesis)
        if isinstance(checked, ExecutorCertificate):
            node.epoch.seen_heights.setdefault(compute_subject(checked.attestation), node.head.height)


def list_certificates(node: Node) -> Iterator[Candidate]:
    """Yield the executor certificates that the node can form and that the log still lacks (A14)."""
    state = node.ledger.state
    for certificate, since in node.pool.certify_lists(state):
        item = certificate.item_bytes
        missing = [verdict.bundle_id for verdict in certificate.verdicts if is_missing(state, verdict)]
        deadline = min(entry.deadline for entry in state.undecided if entry.item_id in missing)
        yield Candidate(
            id=item + since.to_bytes(8),
            subject=compute_subject(certificate.attestation),
            item=item,
            heights_per_rank=HEIGHTS_PER_RANK,
            is_urgent=deadline - state.tick < node.genesis.min_decide_within,
            since=since,
        )

    for certificate in node.pool.certify_reports(state):
        item = certificate.item_bytes
        subject = compute_subject(certificate.attestation)
        yield Candidate(id=item, subject=subject, item=item, heights_per_rank=HEIGHTS_PER_RANK)


def list_accusations(node: Node, accuser: Address) -> Iterator[Candidate]:
    """Yield an accusation for each held equivocation that would slash an account other than the accuser (K3)."""
    state = node.ledger.state
    for evidence in node.evidence:
        if not isinstance(evidence, Equivocation):
            continue

        offender = node.committees[evidence.epoch].validators[evidence.signer]
        offence = ConsensusOffence(
            key=offender.public_key,
            rule=evidence.rule,
            epoch=evidence.epoch,
            number=evidence.number,
            first=evidence.first,
            second=evidence.second,
        )
        accusation = Accusation(accuser, offence)
        try:
            state.staking.copy().slash(accusation, dict(state.fee_balances), state.block, state.system_state)
        except Revert:
            continue

        if offender.account != accuser:
            yield Candidate(
                id=offender.account,
                subject=offender.account,
                item=accusation.item_bytes,
                heights_per_rank=ACCUSATION_HEIGHTS_PER_RANK,
            )


def list_candidates(node: Node, index: int) -> list[Candidate]:
    """Return the items that a validator adds by rank: certificates (A14), accusations (K3) and the inbox (B4)."""
    accuser = node.committee.validators[index].account
    candidates = [*list_certificates(node), *list_accusations(node, accuser)]

    inbox_item = inbox.make_item(node)
    if inbox_item is not None:
        _, executed_hash = node.ledger.inbox
        candidates.append(
            Candidate(id=executed_hash, subject=executed_hash, item=inbox_item, heights_per_rank=INBOX_HEIGHTS_PER_RANK)
        )
    return candidates


def add_items(node: Node) -> None:
    """Queue the items that are due, and put the queue in the lane once a quorum has confirmed its tip (D3)."""
    if node.index is None or not node.may_sign:
        return

    queue_ranked_items(node, node.index)
    queue_client_items(node)

    if node.is_lane_confirmed:
        epoch = node.epoch
        node.lane += [(epoch.number, item) for item in epoch.queued[epoch.batched :]]
        epoch.batched = len(epoch.queued)


def queue_ranked_items(node: Node, index: int) -> None:
    """Queue the items that are urgent or due at the validator's rank, at most one per subject and height (A14)."""
    epoch = node.epoch
    height = node.head.height
    candidates = list_candidates(node, index)
    epoch.first_heights = {candidate.id: epoch.first_heights.get(candidate.id, height) for candidate in candidates}

    for candidate in candidates:
        if candidate.id in epoch.added or (candidate.subject, height) in epoch.added.values():
            continue
        if candidate.is_urgent or height >= compute_due_height(node, index, candidate):
            epoch.added[candidate.id] = (candidate.subject, height)
            epoch.queued.append(candidate.item)


def compute_due_height(node: Node, index: int, candidate: Candidate) -> int:
    """Return the height at which a validator's rank lets it add an item, which is later if another has (A14)."""
    epoch = node.epoch
    includer = Includer(validators=node.committee.size, index=index, epoch=epoch.number, min_decide_within=0)
    rank = compute_rank(includer, candidate.subject)

    first_height = epoch.first_heights[candidate.id] if candidate.since is None else candidate.since
    due_height = first_height + rank * candidate.heights_per_rank
    if rank > 0 and candidate.subject in epoch.seen_heights:
        return max(due_height, epoch.seen_heights[candidate.subject] + SEEN_HEIGHTS)
    return due_height


def queue_client_items(node: Node) -> None:
    """Queue each client's item once per epoch (O5, E5). Ethereum transactions wait while the inbox lags (B4)."""
    epoch = node.epoch
    for item in node.submitted:
        if item in epoch.queued or (epoch.number, item) in node.lane:
            continue
        if read_item_kind(item) == EvmBundle.KIND and inbox.is_lagging(node):
            continue
        epoch.queued.append(item)


def detect_unlogged_batch(node: Node, header: BlockHeader) -> None:
    """Become an observer if a final block orders a batch of this validator, which has created none (D3)."""
    if node.index is None or not node.may_sign or header.cut[node.index].position == 0:
        return

    has_created_batch = any(epoch == header.epoch for epoch, _ in node.lane)
    if not has_created_batch:
        node.is_observer = True
