"""Choose the items of a member's lane, but not their batches (A14h, B4, D3b, E5d, K3)."""

from collections.abc import Iterator

from sequencer_spec.evidence import Equivocation
from sequencer_spec.execution.vm import Revert
from sequencer_spec.executors.early import certify_early
from sequencer_spec.item_checks import check_item
from sequencer_spec.peer_messages import LinkReport
from sequencer_spec.replication import inbox
from sequencer_spec.replication.node import Node
from sequencer_spec.types.attestation import ExecutorCertificate
from sequencer_spec.types.batch import decode_payload
from sequencer_spec.types.block import BlockHeader
from sequencer_spec.types.extension import Extension
from sequencer_spec.types.item import CertifiedRange, EvmBundle, SignedBundle, read_item_kind
from sequencer_spec.types.primitives import Address
from sequencer_spec.types.staking import Accusation, ConsensusOffence


def may_create_batch(node: Node) -> bool:
    """Return whether the node may sign, a quorum has confirmed its lane (D3b), and no lost batch holds it up (R1).

    In this model, a lost batch returns only with a finalized block.
    """
    if not node.may_sign or not node.is_lane_confirmed:
        return False

    missing = {item for epoch, item in node.lost_items if epoch == node.epoch.number}
    for block in (*node.stored, *node.waiting):
        for batch in block.batches:
            if missing and batch.header.epoch == node.epoch.number and batch.header.lane == node.index:
                missing.difference_update(decode_payload(batch.payload))
    return not missing


def list_certificates(node: Node) -> Iterator[bytes]:
    """Yield the executor certificates that the node can form, and that neither the log nor its own lane has (A14h).

    The early ones are for the bundles in that lane (A14p).
    """
    state = node.ledger.state
    checked = (check_item(item, state.amended_genesis) for item in node.epoch.relayed)
    carried = [item for item in checked if isinstance(item, ExecutorCertificate)]

    verdicts = [verdict for certificate in carried for verdict in certificate.verdicts]
    for certificate in node.pool.certify_lists(state, verdicts):
        yield certificate.item_bytes

    attestations = [certificate.attestation for certificate in carried]
    for certificate in node.pool.certify_reports(state):
        if certificate.attestation not in attestations:
            yield certificate.item_bytes

    answered = {(verdict.bundle_id, verdict.rollup) for verdict in verdicts}
    for item in node.submitted:
        signed = check_item(item, state.amended_genesis)
        if node.pool.early and isinstance(signed, SignedBundle) and (node.epoch.number, item) in node.lane:
            for certificate in certify_early(state, node.pool.early, signed.bundle, answered):
                yield certificate.item_bytes


def list_accusations(node: Node, accuser: Address) -> Iterator[bytes]:
    """Yield an accusation against each other account that a held equivocation would slash (K3)."""
    state = node.ledger.state
    if Extension.STAKING not in state.amended_genesis.extensions:
        return

    accused = {accuser}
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

        if offender.account not in accused:
            accused.add(offender.account)
            yield accusation.item_bytes


def list_inbox_items(node: Node) -> list[bytes]:
    """Return the next INBOX item, unless there is none or the node's own lane already has one in its place (B4)."""
    executed_count, _ = node.ledger.inbox
    for item in node.epoch.relayed:
        checked = check_item(item, node.ledger.state.amended_genesis)
        if isinstance(checked, CertifiedRange) and checked.body.first_index == executed_count:
            return []

    next_item = inbox.make_item(node)
    return [] if next_item is None else [next_item]


def add_relayed_items(node: Node) -> None:
    """Add what a leader adds just before it proposes: the inbox (B4), accusations (K3) and certificates (A14h).

    This model assumes that they fit into one batch, and that no other lane of the leader's chain carries them.
    """
    if node.index is None or not may_create_batch(node):
        return

    accuser = node.committee.validators[node.index].account
    append_relayed(node, [*list_inbox_items(node), *list_accusations(node, accuser), *list_certificates(node)])


def on_link_report(node: Node, report: LinkReport) -> None:
    """Add the next INBOX item if the report's author cannot reach a member that this validator can (B4)."""
    has_closed = node.get_parent(node.newest_header).is_closing
    if has_closed or not may_create_batch(node):
        return

    if any(node.find_member(peer) in report.unreachable for peer in node.peers):
        append_relayed(node, list_inbox_items(node))


def append_relayed(node: Node, items: list[bytes]) -> None:
    """Put relayed items into the node's lane, except those that already wait there (A14h)."""
    for item in items:
        if item not in node.epoch.relayed:
            node.epoch.relayed.append(item)
            node.lane.append((node.epoch.number, item))


def add_items(node: Node) -> None:
    """Queue the clients' items, and put the queue in the lane once the node may create a batch."""
    if node.index is None or not node.may_sign:
        return

    queue_client_items(node)

    if may_create_batch(node):
        epoch = node.epoch
        node.lane += [(epoch.number, item) for item in epoch.queued[epoch.batched :]]
        epoch.batched = len(epoch.queued)


def queue_client_items(node: Node) -> None:
    """Queue each client's item once per epoch (O5b, E5d). Ethereum transactions wait while the inbox lags (B4)."""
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
