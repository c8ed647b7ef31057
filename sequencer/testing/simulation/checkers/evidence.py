"""Check that evidence of misbehaviour is sound and that repeated equivocation is detected (X1-X7).

A behaviour is a named attack that a simulated Byzantine validator runs.
"""

from collections import defaultdict
from collections.abc import Mapping
from typing import TYPE_CHECKING, TypeAlias

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.evidence import Equivocation, Evidence, EvidenceKind, decode_evidence, encode_evidence
from sequencer.protocol.chain.vote import Vote
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import DecodeError, VerificationError
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.primitives import Address, Digest
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.testing.simulation.checkers.epoch_history import EpochHistory
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.runtime.node import Observer
from sequencer.testing.simulation.runtime.scheduler import SECOND

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode
    from sequencer.testing.simulation.runtime.store import StoreRecord

SignedMessage: TypeAlias = Vote | Proposal | Batch

MIN_EQUIVOCATIONS = 3
"""Once a node has received this many equivocations by one validator, some node must have evidence of one."""
_RULES = {
    SignatureKind.PROPOSAL: ("X4",),
    SignatureKind.NOTARIZE: ("X1",),
    SignatureKind.NULLIFY: ("X3", "X2"),
    SignatureKind.FINALIZE: ("X3", "X2"),
    SignatureKind.BATCH_HEADER: ("X5",),
}
"""The rules broken by signing two different digests for the same view or lane position."""
_RULES_BY_BEHAVIOUR = {"equivocating_leader": ("X4",), "conflicting_voter": ("X1", "X2", "X3"), "forking_lane": ("X5",)}
"""The rules that each behaviour breaks on purpose. Other behaviours equivocate too late to be detected reliably."""


class EvidenceChecker(Observer):
    """Checks that evidence held by an honest node verifies offline and never accuses an honest validator (I9)."""

    stored_types = (Equivocation,)

    def __init__(self, history: RunHistory, verifier: Verifier) -> None:
        self._history = history
        self._verifier = verifier
        self._proven: dict[tuple[EvidenceKind, int, int, int], None] = {}
        """The kind, node, epoch and number of each offence."""
        self.equivocators: dict[Address, set[int]] = {}
        """For each proven equivocator, the correct nodes that have stored the evidence."""

    @property
    def count(self) -> int:
        """The number of distinct offences that honest nodes can prove."""
        return len(self._proven)

    @property
    def rules(self) -> tuple[str, ...]:
        """The sorted ids of the rules for which evidence exists."""
        return tuple(sorted({kind.rule for kind, *_ in self._proven}))

    def is_proven(self, signer: int, rules: tuple[str, ...]) -> bool:
        """Return whether an honest node has evidence that `signer` broke one of `rules`."""
        return any(kind.rule in rules and offender == signer for kind, offender, *_ in self._proven)

    def on_stored(self, node: SimulatedNode, record: StoreRecord) -> None:
        """Count an equivocator only once the evidence is durable, because a crash can destroy the only copy (I24)."""
        if isinstance(record, Equivocation) and node.index not in self._history.faulty:
            account = self._history.get_committee(record.epoch).validators[record.signer].account
            self.equivocators.setdefault(account, set()).add(node.index)

    def on_evidence(self, node: SimulatedNode, evidence: Evidence) -> None:
        if node.index in self._history.faulty:
            return
        rule = evidence.kind.rule
        signer = self._history.epochs[evidence.epoch].nodes[evidence.signer]
        self._proven[evidence.kind, signer, evidence.epoch, evidence.number] = None
        try:
            decode_evidence(encode_evidence(evidence)).verify(self._history.genesis, self._verifier, self._history)
        except (DecodeError, VerificationError) as error:
            self._history.report(rule, evidence.number, node.index, f"stored invalid evidence: {error}", "number")
        if signer not in self._history.faulty:
            self._history.report(
                rule, evidence.number, node.index, f"has evidence against honest validator {signer}", "number"
            )


class EquivocationChecker(Observer):
    """Checks that evidence is produced against a validator that equivocates repeatedly (X1-X5).

    A single equivocation may go undetected, because the receiver may crash or may already have pruned the view.
    """

    received_types = (Vote, Proposal, Batch)

    def __init__(
        self, history: EpochHistory, evidence: EvidenceChecker, behaviours: Mapping[int, tuple[str, ...]]
    ) -> None:
        """Prepare to check one run.

        `behaviours` maps the number of each Byzantine node to the names of its behaviours.
        """
        self._history = history
        self._evidence = evidence
        self._expected_rules = {
            peer: {rule for name in names for rule in _RULES_BY_BEHAVIOUR.get(name, ())}
            for peer, names in enumerate(behaviours.get(node, ()) for node in history.nodes)
        }
        self._first: dict[tuple[int, int, tuple[str, ...], int], tuple[int, SignedMessage]] = {}
        """The first message and its arrival time, keyed by (receiver, signer, rules, view or position)."""
        self._offences: dict[tuple[int, int, tuple[str, ...]], set[int]] = defaultdict(set)
        """The views or positions at which a conflicting message followed within one second."""

    def on_received(self, node: SimulatedNode, peer: int, message: PeerMessage) -> None:
        expected = self._expected_rules.get(peer)
        if not expected or not isinstance(message, Vote | Proposal | Batch):
            return
        kind, number, digest = _get_signed_fields(message)
        rules = _RULES[kind]
        now_us = self._history.now_us
        if expected.isdisjoint(rules):
            return
        received_us, first = self._first.setdefault((node.index, peer, rules, number), (now_us, message))
        conflicts = digest != _get_signed_fields(first)[2] and now_us <= received_us + SECOND
        if conflicts and self._is_signed(peer, first) and self._is_signed(peer, message):
            self._offences[node.index, peer, rules].add(number)

    def check_end(self) -> None:
        """Report repeated equivocation for which no node has evidence."""
        for (node, peer, rules), numbers in self._offences.items():
            if len(numbers) >= MIN_EQUIVOCATIONS and not self._evidence.is_proven(self._history.nodes[peer], rules):
                detail = f"received {len(numbers)} equivocations by validator {peer}, but no node has evidence"
                self._history.report(rules[0], min(numbers), node, detail, "number")

    def _is_signed(self, signer: int, message: SignedMessage) -> bool:
        genesis = self._history.genesis
        signed = compute_signing_bytes(genesis.hash, self._history.number, *_get_signed_fields(message))
        return self._history.verify(signer, signed, message.signature)


def _get_signed_fields(message: SignedMessage) -> tuple[SignatureKind, int, Digest]:
    """Return the kind, view or position, and digest that the message's signature covers."""
    match message:
        case Vote():
            return SignatureKind(message.kind), message.view, message.digest
        case Proposal():
            return SignatureKind.PROPOSAL, message.header.view, message.header.digest
        case Batch():
            return SignatureKind.BATCH_HEADER, message.header.position, message.digest
