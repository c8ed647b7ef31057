"""The engine agrees with the reference interpreter on random logs, and the comparison detects mutants."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sequencer.execution.atomicity import decisions
from sequencer.execution.atomicity.system import system_state
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.items import fees
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.state.journal import Journal
from sequencer.vm.builtin import amm, conditions, context
from sequencer.vm.evaluation import Evaluation
from sequencer_spec.execution import dependencies
from tests.support.core.execution import GENESIS, EngineHarness
from tests.support.core.random_log import check_log, make_log

SEEDS = st.integers(0, 2**32 - 1)
CONTROL_SEEDS = range(25)
"""Each mutant must be detected by one of these seeds."""


@pytest.mark.slow
@settings(max_examples=80)
@given(SEEDS)
def test_A4_A8_A17_random_log_matches_the_reference_and_preserves_all_invariants(seed: int) -> None:
    check_log(seed)


@pytest.mark.slow
def test_random_logs_cover_every_kind_of_result() -> None:
    seen = check_logs(range(60))
    reasons = {"COMMIT", "MALFORMED", "WRONG_CHAIN", "BAD_DECIDE_WITHIN", "BAD_SIGNATURE", "SEQUENCE_USED"}
    reasons |= {"SEQUENCE_GAP", "NOT_YET_VALID", "EXPIRED", "UNFUNDED", "ACCESS", "BAD_ARGUMENT", "BAD_KEY"}
    reasons |= {"INSUFFICIENT", "NOT_AN_AMOUNT", "NO_OUTPUT", "OVERFLOW", "SLIPPAGE", "UNKNOWN_OPERATION", "NO_POOL"}
    reasons |= {"NOT_EQUAL", "TOO_LOW", "OUT_OF_RANGE", "NOT_SIGNER", "WRONG_NONCE", "OUTSIDE_HEIGHTS", "OUTSIDE_TIMES"}
    assert reasons - set(seen) == set()
    assert sum(len(reason) == 64 for reason in seen) > 0, "no abort by DEP"
    assert seen["COMMIT"] > sum(seen.values()) // 4


@pytest.mark.slow
@settings(max_examples=15)
@given(SEEDS)
def test_step_size_does_not_affect_the_blocks(seed: int) -> None:
    log = make_log(seed)
    harnesses = [EngineHarness(), EngineHarness(), EngineHarness()]
    for items in log:
        for harness, step_work in zip(harnesses, (1, 5, 1_000), strict=True):
            harness.execute_items(items, step_work)
    assert harnesses[0].blocks == harnesses[1].blocks == harnesses[2].blocks


@pytest.mark.slow
@settings(max_examples=15)
@given(SEEDS)
def test_R1_restore_in_the_middle_of_a_log_gives_the_same_commitments(seed: int) -> None:
    log, cut = make_log(seed), Random(seed).randrange(10)
    whole, restarted = EngineHarness(), EngineHarness()
    for height, items in enumerate(log):
        if height == cut:
            snapshot, header = restarted.engine.take_snapshot(), restarted.engine.header
            restarted.engine = ExecutionEngine.restore(GENESIS, snapshot, header)
        assert restarted.execute_items(items) == whole.execute_items(items)
    assert restarted.engine.take_snapshot() == whole.engine.take_snapshot()


def _revert_nothing(journal: Journal, savepoint: int) -> None:
    """Mutant of Journal.revert."""


def _revert_all_but_one(journal: Journal, savepoint: int) -> None:
    """Mutant: one write survives."""
    while journal.savepoint() > savepoint + 1:
        key, previous, _ = journal._undo.pop()
        journal._writes[key] = None if not isinstance(previous, int | bytes) else previous


MUTANTS: dict[str, tuple[object, str, Callable[..., object]]] = {
    "abort reverts nothing (A8)": (Journal, "revert", _revert_nothing),
    "abort leaves one write (A8)": (Journal, "revert", _revert_all_but_one),
    "the highest rollup is named (A8)": (
        Evaluation,
        "get_deciding_failure",
        lambda self: self.failures[max(self.failures)] if self.failures else None,
    ),
    "every verdict is YES (A8)": (Evaluation, "get_deciding_failure", lambda self: None),
    "unknown deps count as committed (A16)": (
        decisions.OutcomeWindow,
        "get_status",
        lambda self, dep: Status.COMMIT,
    ),
    "fees are free (A17)": (fees, "compute_fee", lambda *arguments: 0),
    "sequences are not checked (A6)": (system_state, "check_admission", lambda **arguments: None),
    "access is not checked (A7)": (context.LegContext, "get", lambda self, key: self.journal.get(key)),
    "nonces are not consumed (A6)": (conditions, "_consume_nonce", lambda state, account, nonce: None),
    "pools take no fee": (amm, "compute_amount_out", lambda x, y, amount: y * amount // (x + amount)),
    "swaps pay nothing out": (amm, "credit", lambda state, asset, to, amount: None),
}


@pytest.mark.slow
@pytest.mark.parametrize("name", MUTANTS)
def test_random_logs_detect_the_mutant(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    target, attribute, mutant = MUTANTS[name]
    monkeypatch.setattr(target, attribute, mutant)
    with pytest.raises(AssertionError):
        check_logs(CONTROL_SEEDS)


@pytest.mark.slow
def test_A16_engine_and_reference_expire_the_same_outcomes(monkeypatch: pytest.MonkeyPatch) -> None:
    assert decisions.DEPENDENCY_OUTCOMES == dependencies.LOOK_BACK_OUTCOMES
    monkeypatch.setattr(decisions, "DEPENDENCY_OUTCOMES", 3)
    with pytest.raises(AssertionError):
        check_logs(CONTROL_SEEDS)
    monkeypatch.setattr(dependencies, "LOOK_BACK_OUTCOMES", 3)
    check_logs(CONTROL_SEEDS)


def check_logs(seeds: Iterable[int]) -> Counter[str]:
    """Check one log per seed and count the results by kind."""
    seen: Counter[str] = Counter()
    for seed in seeds:
        seen += check_log(seed)
    return seen
