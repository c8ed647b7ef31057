"""Guard what nodes hold against validators: it is true, it names nobody correct, and offenders are found. # X1-X7"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from typing import TYPE_CHECKING, TypeAlias

from sequencer.crypto.signatures import Verifier
from sequencer.errors import VerificationError
from sequencer.light import verify_evidence
from sequencer.simulation.checkers.ledger import Ledger
from sequencer.simulation.runtime.node import Observer
from sequencer.simulation.runtime.scheduler import SECOND
from sequencer.types.batch import Batch
from sequencer.types.evidence import Evidence, EvidenceKind, encode_evidence
from sequencer.types.peer_messages import PeerMessage
from sequencer.types.primitives import Digest
from sequencer.types.signing import SignatureKind, compute_signing_bytes
from sequencer.types.vote import Proposal, Vote

if TYPE_CHECKING:
    from sequencer.simulation.runtime.node import SimulatedNode

SignedMessage: TypeAlias = Vote | Proposal | Batch

MIN_OFFENCES = 3
"""Contradictions heard by one node of which at least one must be proven."""
_RULES = {
    SignatureKind.PROPOSAL: ("X4",),
    SignatureKind.NOTARIZE: ("X1",),
    SignatureKind.NULLIFY: ("X3", "X2"),
    SignatureKind.FINALIZE: ("X3", "X2"),
    SignatureKind.BATCH_HEADER: ("X5",),
}
"""What two signatures of these kinds, one number and different digests prove."""
_MEANT = {"equivocating_leader": ("X4",), "conflicting_voter": ("X1", "X2", "X3"), "forking_lane": ("X5",)}
"""Rules that behaviours break on purpose and early enough; others contradict themselves by chance, about old views."""


class EvidenceChecker(Observer):
    """Evidence that a correct node keeps verifies with the genesis alone, and its signer is not correct. # I9"""

    def __init__(self, ledger: Ledger, verifier: Verifier) -> None:
        self._ledger = ledger
        self._verifier = verifier
        self._found: dict[tuple[EvidenceKind, int, int], None] = {}

    @property
    def count(self) -> int:
        """Offences that correct nodes could prove: kind, signer and number."""
        return len(self._found)

    @property
    def rules(self) -> tuple[str, ...]:
        """Rules that were proven broken, ascending."""
        return tuple(sorted({kind.rule for kind, _, _ in self._found}))

    def is_proven(self, signer: int, rules: tuple[str, ...]) -> bool:
        """Tell whether anybody correct can prove that the validator broke one of these rules."""
        return any(kind.rule in rules and offender == signer for kind, offender, _ in self._found)

    def on_evidence(self, node: SimulatedNode, evidence: Evidence) -> None:
        if node.index in self._ledger.faulty:
            return
        rule, signer = evidence.kind.rule, evidence.signer
        self._found[(evidence.kind, signer, evidence.number)] = None
        try:
            verify_evidence(encode_evidence(evidence), self._ledger.genesis, self._verifier)
        except VerificationError as error:
            self._ledger.report(rule, evidence.number, node.index, f"keeps evidence that proves nothing: {error}")
        if signer not in self._ledger.faulty:
            self._ledger.report(rule, evidence.number, node.index, f"proves the correct validator {signer} faulty")


class OffenceChecker(Observer):
    """Whoever contradicts itself to a correct validator's face, again and again, is proven faulty. # X1-X5

    Only runs with Byzantine validators have it. One contradiction may be missed: by a crash, or as too old.
    """

    received_types = (Vote, Proposal, Batch)

    def __init__(self, ledger: Ledger, evidence: EvidenceChecker, behaviours: Mapping[int, tuple[str, ...]]) -> None:
        """`behaviours` names what each Byzantine validator does."""
        self._ledger = ledger
        self._evidence = evidence
        self._meant = {
            peer: {rule for name in names for rule in _MEANT.get(name, ())} for peer, names in behaviours.items()
        }
        self._first: dict[tuple[int, int, tuple[str, ...], int], tuple[int, SignedMessage]] = {}
        """What a node heard first: node, signer, rules, number → time, message."""
        self._offences: dict[tuple[int, int, tuple[str, ...]], set[int]] = defaultdict(set)
        """Numbers of which a node soon heard something else."""

    def on_received(self, node: SimulatedNode, peer: int, message: PeerMessage) -> None:
        meant = self._meant.get(peer)
        if not meant or not isinstance(message, Vote | Proposal | Batch):
            return
        kind, number, digest = _read_statement(message)
        rules, now_us = _RULES[kind], self._ledger.now_us
        if meant.isdisjoint(rules):
            return
        heard_us, first = self._first.setdefault((node.index, peer, rules, number), (now_us, message))
        is_other = digest != _read_statement(first)[2] and now_us <= heard_us + SECOND
        if is_other and self._is_signed(peer, first) and self._is_signed(peer, message):
            self._offences[node.index, peer, rules].add(number)

    def check_end(self) -> None:
        """Demand that somebody can prove what was heard."""
        for (node, peer, rules), numbers in self._offences.items():
            if len(numbers) >= MIN_OFFENCES and not self._evidence.is_proven(peer, rules):
                detail = f"heard validator {peer} contradict itself {len(numbers)} times, and nobody can prove it"
                self._ledger.report(rules[0], min(numbers), node, detail)

    def _is_signed(self, signer: int, message: SignedMessage) -> bool:
        genesis = self._ledger.genesis
        signed = compute_signing_bytes(genesis.chain_id, genesis.committee.epoch, *_read_statement(message))
        return self._ledger.verify(signer, signed, message.signature)


def _read_statement(message: SignedMessage) -> tuple[SignatureKind, int, Digest]:
    """Return what the signature of a message covers."""
    match message:
        case Vote():
            return SignatureKind(message.kind), message.view, message.digest
        case Proposal():
            return SignatureKind.PROPOSAL, message.header.view, message.header.digest
        case Batch():
            return SignatureKind.BATCH_HEADER, message.header.position, message.digest
