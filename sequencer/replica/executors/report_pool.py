"""Combine executors' votes on roots, heartbeats and assertions into certificates (A13g, A14g).

Correct executors sign identical reports, so a threshold of equal votes forms a certificate. A later certificate of the
same rollup and kind supersedes it. Reports pay no fee, so a node verifies only one per seat, kind and height.
"""

from collections import defaultdict
from typing import TypeAlias

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.execution.engine.secured_queries import lacks_bond
from sequencer.protocol.bounds import TableBounds
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items.attestation import (
    Assertion,
    Attestation,
    AttestationKind,
    ExecutorCertificate,
    ExecutorVote,
    make_executor_certificate,
)
from sequencer.protocol.primitives import Height, RollupId

IDLE_HEIGHTS = 16
"""A registered rollup that has been idle for this many blocks can report only once in as many."""
RETENTION_HEIGHTS = 64
"""Reports are pruned after this many blocks, and ignored if they are further ahead."""

_Source: TypeAlias = tuple[RollupId, AttestationKind]


class ReportPool:
    """The verified votes on recent reports, and each rollup's latest certificate of each kind."""

    def __init__(self, engine: ExecutionEngine) -> None:
        self._engine = engine
        self._votes: defaultdict[Height, dict[_Source, dict[int, ExecutorVote]]] = defaultdict(dict)
        """By attested height, source and seat."""
        self._verified: defaultdict[Height, set[tuple[_Source, int]]] = defaultdict(set)
        """The sources and seats that have used their allowance, by the result of `find_report_height`."""
        self._newest: dict[_Source, Height] = {}
        self._certified: dict[_Source, ExecutorCertificate] = {}
        """The certificates that may still take effect."""
        self._disagreements: dict[RollupId, Height] = {}
        """The latest expired height for which each rollup's executors signed different roots."""

    @property
    def has_certificates(self) -> bool:
        """Whether any certificate may still take effect."""
        return bool(self._certified)

    def get_bounds(self) -> TableBounds:
        """Return the number of heights with votes, each of which has at most three per seat, and its limit (I11)."""
        return {"report_heights": (len(self._votes), 2 * RETENTION_HEIGHTS)}

    def wants(self, vote: ExecutorVote) -> bool:
        """Return whether a report is recent and within the allowance of its seat."""
        report = vote.attestation
        if abs(report.height - self._engine.state.height) >= RETENTION_HEIGHTS:
            return False
        height = find_report_height(report, self._engine.state.amended_genesis, self._engine)
        source = (report.rollup, report.KIND)
        return height is not None and (source, vote.executor) not in self._verified.get(height, ())

    def add(self, vote: ExecutorVote) -> None:
        """Store a verified vote that the pool wants."""
        report = vote.attestation
        source = (report.rollup, report.KIND)
        amended_genesis = self._engine.state.amended_genesis
        height = find_report_height(report, amended_genesis, self._engine)
        assert height is not None
        self._verified[height].add((source, vote.executor))
        votes = self._votes[report.height].setdefault(source, {})
        votes[vote.executor] = vote
        equal = [other for other in votes.values() if other.attestation.digest == report.digest]
        threshold = amended_genesis.item_rules.executor_sets[report.rollup].threshold
        if len(equal) == threshold and report.height >= self._newest.get(source, 0):
            self._certified[source] = make_executor_certificate(equal)
            self._newest[source] = report.height

    def forget_votes(self, rollup: RollupId) -> None:
        """Drop a rollup's votes and certificates, and restore the allowances of its seats."""
        for kind in AttestationKind:
            self._newest.pop((rollup, kind), None)
            self._certified.pop((rollup, kind), None)
            for votes in self._votes.values():
                votes.pop((rollup, kind), None)
        for verified in self._verified.values():
            verified -= {(source, seat) for source, seat in verified if source[0] == rollup}

    def on_executed(self) -> None:
        """Drop the votes that have become too old with the latest block."""
        expired = self._engine.state.height - RETENTION_HEIGHTS
        for (rollup, kind), votes in self._votes.pop(expired, {}).items():
            if kind is AttestationKind.ROOT and len({vote.attestation.digest for vote in votes.values()}) > 1:
                self._disagreements[rollup] = expired
        self._verified.pop(expired - IDLE_HEIGHTS, None)

    def find_disagreements(self) -> dict[RollupId, Height]:
        """Return the rollups whose executors signed different roots and have certified none since, with that height.

        Correct executors never sign different roots, however slow they are. Only expired votes count, so that a
        majority has had the time to outvote a faulty executor.
        """
        return {
            rollup: height
            for rollup, height in self._disagreements.items()
            if self._engine.state.system.get_certified_height(rollup) < height
        }

    def list_certificates(self) -> list[ExecutorCertificate]:
        """Return every certificate that would take effect now, and drop those that never will."""
        certificates = []
        for source, certificate in list(self._certified.items()):
            report = certificate.attestation
            age = self._engine.state.height - report.height
            if age >= RETENTION_HEIGHTS:
                del self._certified[source]
            elif self._engine.predictor.check_certificate(report) is None:
                if has_bonded_signers(certificate, self._engine.state):
                    certificates.append(certificate)
            elif report.KIND is AttestationKind.ROOT and age >= 0:
                del self._certified[source]  # These roots are not early, so the log has them already.
        return certificates


def has_bonded_signers(certificate: ExecutorCertificate, state: ExecutedState) -> bool:
    """Return whether all signatures of a certificate count, which on a secured rollup takes a bond (W5)."""
    return not any(lacks_bond(state, certificate.attestation.rollup, seat) for seat in certificate.signers)


def find_report_height(attestation: Attestation, amended_genesis: Genesis, engine: ExecutionEngine) -> Height | None:
    """Return the height under which a vote on roots, a heartbeat or an assertion is counted for rate limiting (A14k).

    A node verifies one vote per executor, kind and returned height. An idle registered rollup's heights are rounded
    down to a multiple of `IDLE_HEIGHTS`. None means that the vote is not verified at all.
    """
    rollup = attestation.rollup
    height = attestation.height
    if not amended_genesis.get_first_height(rollup):
        return height
    if isinstance(attestation, Assertion):
        return None if engine.predictor.check_certificate(attestation) else height
    is_active = abs(height - engine.state.get_active_height(rollup)) < IDLE_HEIGHTS
    return height if is_active else height - height % IDLE_HEIGHTS
