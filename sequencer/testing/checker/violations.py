"""Collect a checker's violations, and the diagnosis of their cause while that can still be seen."""

import threading
from collections.abc import Callable, Iterable

from sequencer.testing.checker.roster import Roster
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.devnet.comparison import find_disagreement
from sequencer.testing.invariants import Violation
from sequencer.testing.reports.model import Diagnosis

MAX_VIOLATIONS_PER_INVARIANT = 10
LIVENESS_INVARIANTS = ("progress", "isolation", "durability")


class ViolationLog:
    """The distinct violations of a run. Any thread may add some."""

    def __init__(self, devnet: Devnet, roster: Roster, on_first_stall: Callable[[], object]) -> None:
        self.violations: list[Violation] = []
        self.diagnosis: Diagnosis | None = None
        self._devnet = devnet
        self._roster = roster
        self._on_first_stall = on_first_stall
        self._reported: set[str] = set()
        self._lock = threading.Lock()
        self._diagnosis_lock = threading.Lock()

    def add(self, violations: Iterable[Violation], node: str = "") -> None:
        """Record the new violations, up to a limit for each invariant. `node` is for those that name none."""
        for violation in violations:
            if violation.invariant in LIVENESS_INVARIANTS:
                self._diagnose()
            with self._lock:
                count = sum(found.invariant == violation.invariant for found in self.violations)
                if count < MAX_VIOLATIONS_PER_INVARIANT and violation.detail not in self._reported:
                    self._reported.add(violation.detail)
                    self.violations.append(violation._replace(node=violation.node or node))
            if not count and violation.invariant in ("agreement", "progress"):
                self._compare_nodes()

    def _diagnose(self) -> None:
        """Look for the cause of the first stall, before the scenario can see the violation and end its faults."""
        with self._diagnosis_lock:
            if self.diagnosis is None:
                self.diagnosis = self._devnet.diagnose()
                self._on_first_stall()

    def _compare_nodes(self) -> None:
        """Compare the nodes' results, and record a disagreement as the first violation, ahead of its symptoms.

        This cannot wait for the report, because nodes forget old states.
        """
        if (found := find_disagreement(dict(self._roster.urls))) is None:
            return
        with self._lock:
            if found.detail not in self._reported:
                self._reported.add(found.detail)
                self.violations.insert(0, Violation("agreement", found.height, found.detail, found.node, found.values))
