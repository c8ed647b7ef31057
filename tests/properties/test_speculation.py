"""On random logs, executors predict the same verdicts as an independent oracle that executes every rollup."""

from collections import Counter
from collections.abc import Sequence

import pytest

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.items.attestation import BundleVerdict, Verdict
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.replica.executors.speculative_execution import Speculation
from sequencer.testing.simulation.log_fuzzer.log import DrawnBlock, make_log
from sequencer.testing.simulation.log_fuzzer.nodes import ExecutionNode
from sequencer.testing.simulation.reference import ReferenceInterpreter, translate_back
from sequencer_spec.draws.logs.network import Feature
from sequencer_spec.draws.logs.oracle import VerdictOracle
from sequencer_spec.execution.legs import get_inputs

CASES = 24


class OracleVerdicts:
    """Presents the oracle's verdicts as if the other rollups' executors had certified them."""

    def __init__(self, verdicts: Sequence[BundleVerdict]) -> None:
        self._verdicts = {(verdict.bundle_id, verdict.rollup): verdict for verdict in verdicts}

    def get_latest(self, bundle_id: Digest, rollup: RollupId) -> BundleVerdict | None:
        return self._verdicts.get((bundle_id, rollup))


class CheckedExecutors:
    """One executor per external rollup, whose predictions are compared with the oracle after every block."""

    def __init__(self, genesis: Genesis) -> None:
        self._reference = ReferenceInterpreter(genesis)
        self._nodes = {rollup: ExecutionNode(genesis, (rollup,)) for rollup in genesis.item_rules.executor_sets}
        self._speculations = {rollup: Speculation(node.engine, rollup) for rollup, node in self._nodes.items()}
        self.counts: Counter[str] = Counter()

    def check_block(self, block: DrawnBlock) -> None:
        self._reference.apply(block.header, block.items)
        for rollup, node in self._nodes.items():
            self._speculations[rollup].on_executed(node.execute(block.header, block.items))
        expected = [translate_back(verdict, BundleVerdict) for verdict in VerdictOracle(self._reference).walk()]
        certified = OracleVerdicts(expected)
        for rollup, speculation in self._speculations.items():
            predicted = speculation.predict(certified)
            while speculation.is_paused:
                predicted += speculation.resume()
            own = [
                attestation
                for attestation in expected
                if attestation.rollup == rollup and self._is_due(attestation, expected)
            ]
            assert predicted == own, f"height {block.header.height}, rollup {rollup}"
            self.counts["verdicts"] += len(predicted)
            self.counts["values"] += sum(bool(attestation.outputs) for attestation in predicted)
            self.counts["no verdicts"] += sum(bool(attestation.reason) for attestation in predicted)

    def _is_due(self, attestation: BundleVerdict, expected: Sequence[BundleVerdict]) -> bool:
        """Return whether an executor can know the verdict. External inputs are published only with a YES (A15)."""
        bundle = next(e.bundle for e in self._reference.entries if e.item_id == attestation.bundle_id)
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
    """Check one log with honest executors. False certificates would contradict the oracle."""
    log = make_log(seed, Feature.EXTERNAL | Feature.HONEST_EXECUTORS)
    executors = CheckedExecutors(log.genesis)
    for block in log.blocks:
        executors.check_block(block)
    return executors.counts


def run_all_cases() -> Counter[str]:
    counts: Counter[str] = Counter()
    for seed in range(CASES):
        counts += run_case(seed)
    return counts


def test_A9_A14b_predicted_verdicts_match_the_oracle() -> None:
    counts = run_all_cases()
    assert counts["verdicts"] > 300
    assert counts["values"] > 50
    assert counts["no verdicts"] > 100


@pytest.mark.release
@pytest.mark.parametrize("broken", ["_predict_status", "get_latest"])
def test_A14b_oracle_detects_an_executor_that_always_predicts_commit_or_ignores_votes(
    monkeypatch: pytest.MonkeyPatch, broken: str
) -> None:
    if broken == "_predict_status":
        monkeypatch.setattr(Speculation, "_predict_status", lambda *_: Status.COMMIT)
    else:
        monkeypatch.setattr(OracleVerdicts, "get_latest", lambda *_: None)
    with pytest.raises(AssertionError, match="rollup"):
        run_all_cases()
