"""On random logs, executors predict the same verdicts as an independent oracle that executes every rollup."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from random import Random

import pytest

from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.items.attestation import BundleVerdict, Verdict
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.replica.attestation.speculation import Speculation
from sequencer.testing.simulation.log_fuzzer.case import make_config
from sequencer.testing.simulation.log_fuzzer.generator import Items, LogGenerator
from sequencer.testing.simulation.log_fuzzer.nodes import ExecutionNode
from sequencer.testing.simulation.log_fuzzer.oracle import VerdictOracle
from sequencer_spec.execution.legs import get_inputs

pytestmark = pytest.mark.slow

CASES = 14
BLOCKS = 12


class OracleVerdicts:
    """Presents the oracle's verdicts as if the other rollups' executors had certified them."""

    def __init__(self, verdicts: Sequence[BundleVerdict]) -> None:
        self._verdicts = {(verdict.bundle_id, verdict.rollup): verdict for verdict in verdicts}

    def get_latest(self, bundle_id: Digest, rollup: RollupId) -> BundleVerdict | None:
        return self._verdicts.get((bundle_id, rollup))


class CheckedExecutors:
    """One executor per external rollup, whose predictions are compared with the oracle after every block."""

    def __init__(self, generator: LogGenerator) -> None:
        self._generator = generator
        self._nodes = {
            rollup: ExecutionNode(generator.genesis, (rollup,)) for rollup in sorted(generator.config.external)
        }
        self._speculations = {rollup: Speculation(node.engine, rollup) for rollup, node in self._nodes.items()}
        self.counts: Counter[str] = Counter()
        generator.listeners.append(self._on_block)

    def _on_block(self, header: BlockHeader, items: Items, results: tuple[ItemResult, ...]) -> None:
        for node in self._nodes.values():
            node.execute(header, items)
        expected = list(VerdictOracle(self._generator.reference).walk())
        certified = OracleVerdicts(expected)
        for rollup, speculation in self._speculations.items():
            if self._nodes[rollup].engine.is_frozen(rollup):
                continue
            predicted = speculation.predict(certified)
            own = [
                attestation
                for attestation in expected
                if attestation.rollup == rollup and self._is_due(attestation, expected)
            ]
            assert predicted == own, f"height {header.height}, rollup {rollup}"
            self.counts[f"attestations of {len(self._speculations)}"] += len(predicted)
            self.counts["values"] += sum(bool(attestation.outputs) for attestation in predicted)
            self.counts["no verdicts"] += sum(bool(attestation.reason) for attestation in predicted)

    def _is_due(self, attestation: BundleVerdict, expected: Sequence[BundleVerdict]) -> bool:
        """Return whether an executor can know the verdict. External inputs are published only with a YES (A15)."""
        bundle = next(e.bundle for e in self._generator.reference.entries if e.item_id == attestation.bundle_id)
        if bundle is None:
            return False
        producers = {bundle.legs[leg].rollup for leg, _ in get_inputs(bundle, attestation.rollup)}
        by_rollup = {other.rollup: other for other in expected if other.bundle_id == attestation.bundle_id}
        return all(
            rollup in by_rollup
            and by_rollup[rollup].verdict is Verdict.YES
            and self._is_due(by_rollup[rollup], expected)
            for rollup in producers.intersection(self._nodes)
        )


def run_case(seed: int) -> Counter[str]:
    """Check one log without compromised rollups, whose false certificates would contradict the oracle."""
    random, generator = Random(seed), LogGenerator(seed, replace(make_config(seed), compromised=frozenset()))
    executors = CheckedExecutors(generator)
    for _ in range(BLOCKS):
        generator.add_block(random.randint(0, 7), random.randint(0, 1))
    generator.drain()
    return executors.counts


def run_all_cases() -> Counter[str]:
    counts: Counter[str] = Counter()
    for seed in range(CASES):
        counts += run_case(seed)
    return counts


def test_A9_A14_predicted_verdicts_match_the_oracle() -> None:
    counts = run_all_cases()
    assert counts["attestations of 3"] > 300
    assert counts["values"] > 50
    assert counts["no verdicts"] > 100


@pytest.mark.parametrize("broken", ["_predict_status", "get_latest"])
def test_A14_oracle_detects_an_executor_that_always_predicts_commit_or_ignores_votes(
    monkeypatch: pytest.MonkeyPatch, broken: str
) -> None:
    if broken == "_predict_status":
        monkeypatch.setattr(Speculation, "_predict_status", lambda *_: Status.COMMIT)
    else:
        monkeypatch.setattr(OracleVerdicts, "get_latest", lambda *_: None)
    with pytest.raises(AssertionError, match="rollup"):
        run_all_cases()
