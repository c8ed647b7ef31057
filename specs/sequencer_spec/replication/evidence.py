"""Find, store and spread evidence of equivocation (ordering.md, "Handling evidence")."""

from __future__ import annotations

from sequencer_spec.encoding import require
from sequencer_spec.evidence import Equivocation, InvalidBatch, SignedDigest
from sequencer_spec.peer_messages import EvidenceMessage
from sequencer_spec.replication.node import Node
from sequencer_spec.signatures import EQUIVOCATIONS, compute_signing_bytes, verify

MAX_PER_RULE = 4
MAX_REPORTS, REPORT_WINDOW_MS = 4, 10_000


def is_authentic(node: Node, signed: SignedDigest) -> bool:
    """Return whether the validator with that index in the signature's epoch has made it."""
    validators = node.committees[signed.epoch].validators
    message = compute_signing_bytes(node.genesis.hash, signed.epoch, signed.kind, signed.number, signed.digest)
    return signed.signer < len(validators) and verify(validators[signed.signer].public_key, message, signed.signature)


def observe(node: Node, signed: SignedDigest) -> bool:
    """Keep a signer's first signature of a kind and number, and return whether this is it."""
    is_first = node.epoch.signed.setdefault((signed.kind, signed.signer, signed.number), signed) is signed
    compare(node, signed)
    return is_first


def compare(node: Node, signed: SignedDigest) -> None:
    """Form evidence if the node holds a signature that conflicts with this one."""
    other = node.epoch.signed.get((signed.kind, signed.signer, signed.number), signed)
    if other.digest != signed.digest:
        rule = next(rule for rule, kinds in EQUIVOCATIONS.items() if kinds == (signed.kind, signed.kind))
        first, second = sorted((each.digest, each.signature) for each in (signed, other))
        store(node, Equivocation(rule, signed.epoch, signed.signer, signed.number, first, second))


def report(node: Node, signed: SignedDigest) -> None:
    """Broadcast a signature that disagrees with the node's own data, within the limit for its signer."""
    times = node.epoch.report_times.setdefault(signed.signer, [])
    if sum(node.now_ms < each + REPORT_WINDOW_MS for each in times) < MAX_REPORTS:
        require(is_authentic(node, signed), "invalid signature")
        times.append(node.now_ms)
        node.broadcast(signed)


def store_invalid(node: Node, evidence: InvalidBatch) -> None:
    """Verify, store and broadcast a signer's first invalid batch. The model covers only small ones of epoch 0."""
    if not any(isinstance(each, InvalidBatch) and each.signer == evidence.signer for each in node.evidence):
        evidence.verify(node.genesis)
        node.evidence.append(evidence)
        node.broadcast(EvidenceMessage(evidence))


def store(node: Node, evidence: Equivocation) -> None:
    """Verify, store and broadcast new evidence of a known epoch, if there is room for it."""
    held = (each for each in node.evidence if isinstance(each, Equivocation))
    similar = [each for each in held if (each.rule, each.signer) == (evidence.rule, evidence.signer)]
    numbers = [each.number for each in similar if each.epoch == evidence.epoch]
    is_first_fork = evidence.rule == 5 and evidence.epoch == node.epoch.number and not numbers
    if (
        evidence.epoch < len(node.committees)
        and evidence.number not in numbers
        and (len(similar) < MAX_PER_RULE or is_first_fork)
    ):
        for kind, half in zip(EQUIVOCATIONS[evidence.rule], (evidence.first, evidence.second), strict=True):
            signed = SignedDigest(kind, evidence.epoch, evidence.signer, evidence.number, *half)
            require(is_authentic(node, signed), "invalid signature")
        node.evidence.append(evidence)
        node.broadcast(EvidenceMessage(evidence))
