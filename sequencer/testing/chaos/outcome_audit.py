"""Check the outcomes of the checker's bundles: that receipts report them, and that no timeout lacks a cause."""

from __future__ import annotations

import random

from sequencer.testing.chaos.checker import Checker
from sequencer.testing.chaos.node_reader import NodeReader

SAMPLED_BUNDLES = 3


class OutcomeAudit:
    """Audits the bundles that were sent since its previous run."""

    def __init__(self, checker: Checker, generator: random.Random, forbids_timeouts: bool) -> None:
        """Set `forbids_timeouts` if no executor is ever down or behind for nearly as long as a bundle's deadline."""
        self._checker = checker
        self._generator = generator
        self._forbids_timeouts = forbids_timeouts
        self._audited_submissions = 0
        self._audited_height = checker.chain.height

    def run(self, node: NodeReader) -> None:
        """Look for timeouts, and compare some receipts of `node` with the blocks."""
        chain = self._checker.chain
        for bundle_id, decision in list(chain.decisions.items()):
            if self._forbids_timeouts and decision.reason.startswith("TIMEOUT"):
                problem = f"bundle {bundle_id} aborted with {decision.reason}, although the executors were running"
                self._checker.fail("progress", problem)
        height = chain.height
        submissions = self._checker.workload.submissions[self._audited_submissions :]
        status = node.ask("seq_status")
        bundle_ids = [submission.marker.bundle_id for submission in submissions]
        decided = [key for key in bundle_ids if key in chain.decisions]
        known = [key for key in decided if chain.decisions[key].height <= status["height"]]
        reports = {key: _read_reports(node, key) for key in self._generator.sample(known, len(known))[:SAMPLED_BUNDLES]}
        if node.ask("seq_status")["oldest_height"] <= max(1, self._audited_height):
            for bundle_id, reported in reports.items():
                decision = chain.decisions[bundle_id]
                outcome = ["committed" if decision.is_committed else "aborted", decision.reason]
                expected = {"receipt": outcome, "trace": outcome, "height": decision.height}
                node.compare(f"the outcome of bundle {bundle_id}", expected, reported)
        self._audited_submissions += len(submissions)
        self._audited_height = height


def _read_reports(node: NodeReader, bundle_id: str) -> dict[str, object]:
    receipt = node.ask("seq_getTransactionReceipt", id=bundle_id)
    trace = node.ask("seq_getBundleReceipt", id=bundle_id)
    return {
        "receipt": [receipt["status"], receipt["reason"] or ""],
        "trace": [trace["status"], trace["reason"] or ""],
        "height": (trace["decided_at"] or {}).get("height"),
    }
