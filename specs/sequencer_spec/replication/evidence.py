"""Find, store and spread evidence of equivocation (evidence.md, "Handling evidence")."""

from sequencer_spec.encoding import require
from sequencer_spec.evidence import LANE_FORK, Equivocation, InvalidBatch, SignedDigest
from sequencer_spec.peer_messages import EvidenceMessage
from sequencer_spec.replication.node import Node
from sequencer_spec.signatures import EQUIVOCATIONS, compute_signing_bytes, verify

MAX_PER_RULE = 4
MAX_SHARED_PER_SIGNER = 4
SHARING_WINDOW_MS = 10_000


def is_authentic(node: Node, signed: SignedDigest) -> bool:
    """Return whether a SignedDigest is valid under its signer's key in its epoch (objects.md, "Evidence")."""
    validators = node.committees[signed.epoch].validators
    message = compute_signing_bytes(
        genesis_hash=node.genesis.hash,
        epoch=signed.epoch,
        kind=signed.kind,
        number=signed.number,
        digest=signed.digest,
    )
    return signed.signer < len(validators) and verify(validators[signed.signer].public_key, message, signed.signature)


def observe(node: Node, signed: SignedDigest) -> bool:
    """Keep a signer's first signature of a kind and number, to detect a conflicting one (X5, X6).

    Return whether this is the first.
    """
    subject = (signed.kind, signed.signer, signed.number)
    is_first = subject not in node.epoch.signed
    if is_first:
        node.epoch.signed[subject] = signed
    compare(node, signed)
    return is_first


def compare(node: Node, signed: SignedDigest) -> None:
    """Form evidence if the node holds a signature on a batch or commitment that conflicts with this one (X5, X6)."""
    earlier = node.epoch.signed.get((signed.kind, signed.signer, signed.number))
    if earlier is None or earlier.digest == signed.digest:
        return

    rule = next(rule for rule, kinds in EQUIVOCATIONS.items() if kinds == (signed.kind, signed.kind))
    first, second = sorted([(signed.digest, signed.signature), (earlier.digest, earlier.signature)])
    evidence = Equivocation(
        rule=rule,
        epoch=signed.epoch,
        signer=signed.signer,
        number=signed.number,
        first=first,
        second=second,
    )
    store(node, evidence)


def share(node: Node, signed: SignedDigest) -> None:
    """Broadcast a signature that disagrees with the node's data, within its signer's limit ("Sharing one half").

    The signature is verified first. An invalid one raises `InvalidError`, which bans its sender.
    """
    times = node.epoch.sharing_times_ms.setdefault(signed.signer, [])
    recent = [time_ms for time_ms in times if node.now_ms < time_ms + SHARING_WINDOW_MS]
    if len(recent) < MAX_SHARED_PER_SIGNER:
        require(is_authentic(node, signed), "invalid signature")
        times.append(node.now_ms)
        node.broadcast(signed)


def store_invalid(node: Node, evidence: InvalidBatch) -> None:
    """Verify, store and broadcast a signer's first invalid batch (X7). The model has only small ones of epoch 0."""
    if not any(isinstance(held, InvalidBatch) and held.signer == evidence.signer for held in node.evidence):
        evidence.verify(node.genesis)
        node.evidence.append(evidence)
        node.broadcast(EvidenceMessage(evidence))


def store(node: Node, evidence: Equivocation) -> None:
    """Verify, store and broadcast a new equivocation of a known epoch, if there is room ("Handling evidence")."""
    if evidence.epoch >= len(node.committees) or not has_capacity(node, evidence):
        return

    for signed in evidence.list_signed_digests():
        require(is_authentic(node, signed), "invalid signature")
    node.evidence.append(evidence)
    node.broadcast(EvidenceMessage(evidence))


def has_capacity(node: Node, evidence: Equivocation) -> bool:
    """Return whether an equivocation is new and within the limit for its signer and kind ("Handling evidence").

    The first fork of a lane in the current epoch is stored beyond that limit.
    """
    equivocations = [held for held in node.evidence if isinstance(held, Equivocation)]
    similar = [held for held in equivocations if held.rule == evidence.rule and held.signer == evidence.signer]
    numbers_in_epoch = [held.number for held in similar if held.epoch == evidence.epoch]
    if evidence.number in numbers_in_epoch:
        return False

    is_first_fork = evidence.rule == LANE_FORK and evidence.epoch == node.epoch.number and not numbers_in_epoch
    return len(similar) < MAX_PER_RULE or is_first_fork
