"""Choose the items of a member's lane, but not their batches (A14, B4, D3, E5, K3)."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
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
from sequencer_spec.types.primitives import Address, Digest
from sequencer_spec.types.staking import Accusation, ConsensusOffence

ETHEREUM_KIND = 7


class Candidate(NamedTuple):
    """An item that would take effect, and that validators add by rank."""

    id: bytes
    subject: Digest
    item: bytes
    heights_per_rank: int
    is_urgent: bool = False
    since: int | None = None
    """The height from which the turns count, unless it is the first in this epoch at which the item is a candidate."""


def on_batch(node: Node, batch: Batch) -> None:
    """Note the certificates in another validator's batch (A14)."""
    for item in set(decode_payload(batch.payload)):
        if isinstance(checked := check_item(item, node.ledger.state.genesis), ExecutorCertificate):
            node.epoch.seen_heights.setdefault(compute_subject(checked.attestation), node.head.height)


def list_certificates(node: Node) -> Iterator[Candidate]:
    """Yield the executor certificates (A14)."""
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
        yield Candidate(item, compute_subject(certificate.attestation), item, HEIGHTS_PER_RANK)


def list_accusations(node: Node, accuser: Address) -> Iterator[Candidate]:
    """Yield an accusation of each other account that one would slash, with the first evidence against it (K3)."""
    state = node.ledger.state
    for each in (each for each in node.evidence if isinstance(each, Equivocation)):
        offender = node.committees[each.epoch].validators[each.signer]
        offence = ConsensusOffence(offender.public_key, each.rule, each.epoch, each.number, each.first, each.second)
        accusation = Accusation(accuser, offence)
        with suppress(Revert):
            state.staking.copy().slash(accusation, dict(state.fee_balances), state.block, state.system_state)
            if offender.account != accuser:
                yield Candidate(offender.account, offender.account, accusation.item_bytes, 1)


def add_items(node: Node) -> None:
    """Queue the items that are due, and put the queue in the lane once a quorum has confirmed its tip (D3)."""
    epoch, index, height = node.epoch, node.index, node.head.height
    if index is None or not node.may_sign:
        return
    candidates = [*list_certificates(node), *list_accusations(node, node.committee.validators[index].account)]
    if item := inbox.make_item(node):
        candidates.append(Candidate(node.ledger.inbox[1], node.ledger.inbox[1], item, 4))
    epoch.first_heights = {each.id: epoch.first_heights.get(each.id, height) for each in candidates}
    for each in candidates:
        rank = compute_rank(Includer(node.committee.size, index, epoch.number, 0), each.subject)
        since = epoch.first_heights[each.id] if each.since is None else each.since
        due = since + rank * each.heights_per_rank
        if rank > 0 and each.subject in epoch.seen_heights:
            due = max(due, epoch.seen_heights[each.subject] + SEEN_HEIGHTS)
        is_new = each.id not in epoch.added and (each.subject, height) not in epoch.added.values()
        if is_new and (each.is_urgent or height >= due):
            epoch.added[each.id] = each.subject, height
            epoch.queued.append(each.item)
    for item in node.submitted:
        is_new = item not in epoch.queued and (epoch.number, item) not in node.lane  # O5
        if is_new and not (item[1] == ETHEREUM_KIND and inbox.is_lagging(node)):
            epoch.queued.append(item)
    if node.is_lane_confirmed:
        node.lane += [(epoch.number, item) for item in epoch.queued[epoch.batched :]]
        epoch.batched = len(epoch.queued)


def check_finalized(node: Node, header: BlockHeader) -> None:
    """Become an observer if a final block orders a batch of this validator, which has created none (D3)."""
    if node.index is not None and node.may_sign and header.cut[node.index].position > 0:
        node.is_observer |= all(epoch != header.epoch for epoch, _ in node.lane)
