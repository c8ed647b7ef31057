"""Bundles on external rollups are atomic, timely and deterministic, however executors and proposers behave."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule, run_state_machine_as_test

from sequencer.testing.simulation.log_fuzzer.case import NODES, SUBSETS, Case, run_case
from sequencer.testing.simulation.log_fuzzer.generator import CaseConfig

pytestmark = pytest.mark.slow

CASES_EACH = 50
"""Number of cases for each set of external rollups."""
EXTERNAL_SETS = ((1, 2, 3), (1, 2), (2, 3), (1, 3), (3,), (1,))
LAGS = st.tuples(*(st.integers(0, 3) for _ in range(3)))
MAX_BLOCKS = 18


class CaseMachine(RuleBasedStateMachine):
    """Lets Hypothesis choose the steps of a `Case`, which checks all invariants after every block."""

    external: tuple[int, ...] = EXTERNAL_SETS[0]

    @initialize(
        seed=st.integers(0, 2**32 - 1),
        lags=LAGS,
        undeclared=st.sampled_from((0, 10, 40)),
        dropped=st.sampled_from((0, 0, 20, 60, 90)),
        victim=st.sampled_from((None, None, None, None, 0, 1)),
    )
    def start(
        self,
        seed: int,
        lags: tuple[int, ...],
        undeclared: int,
        dropped: int,
        victim: int | None,
    ) -> None:
        """Create the case. If `victim` is set, it selects a rollup with a Byzantine majority of executors."""
        compromised = frozenset[int]() if victim is None else frozenset({self.external[victim % len(self.external)]})
        self.case = Case(seed, CaseConfig(frozenset(self.external), lags, undeclared, dropped, compromised))

    @precondition(lambda self: self.case.generator.height < MAX_BLOCKS)
    @rule(bundles=st.integers(0, 7), hostile=st.integers(0, 3))
    def add_block(self, bundles: int, hostile: int) -> None:
        self.case.generator.add_block(bundles, hostile)

    @precondition(lambda self: self.case.generator.height < MAX_BLOCKS)
    @rule(bundles=st.integers(4, 10))
    def add_busy_blocks(self, bundles: int) -> None:
        for _ in range(3):
            self.case.generator.add_block(bundles)

    @rule(rollup=st.integers(0, 2))
    def toggle_executors(self, rollup: int) -> None:
        external = sorted(self.case.generator.config.external)
        self.case.toggle_executors(external[rollup % len(external)])

    @rule(node=st.integers(0, NODES - 1))
    def restart_node(self, node: int) -> None:
        self.case.restart(node)

    def teardown(self) -> None:
        if hasattr(self, "case"):
            self.case.finish(SUBSETS[self.case.generator.height % len(SUBSETS)])


@pytest.mark.timeout(300)
@pytest.mark.parametrize("external", EXTERNAL_SETS, ids=lambda external: "".join(map(str, external)))
def test_A8_A9_A11_A17_random_logs_preserve_all_invariants(external: tuple[int, ...]) -> None:
    machine = type("Machine", (CaseMachine,), {"external": external})
    run_state_machine_as_test(
        machine,
        settings=settings(
            max_examples=CASES_EACH,
            stateful_step_count=8,
            suppress_health_check=list(HealthCheck),
        ),
    )


def test_generated_cases_reach_every_kind_of_outcome() -> None:
    counts: Counter[str] = Counter()
    for seed in range(32):
        counts.update(run_case(seed))
    kinds = {"commits", "transfers", "heartbeats", "restarts", "freezes", "re-votes", "inadmissible ACCESS_REQUIRED"}
    kinds |= {f"aborts {kind}" for kind in ("NO", "DEP", "TIMEOUT", "SUSPENDED", "CONTENDED")}
    kinds |= {f"inadmissible {kind}" for kind in ("STALE", "DUPLICATE", "PENDING_FULL")}
    kinds |= {f"inadmissible {kind}" for kind in ("UNBALANCED", "BAD_REFERENCE", "BAD_DECIDE_WITHIN", "BAD_SIGNATURE")}
    assert [kind for kind in sorted(kinds) if not counts[kind]] == []
    assert counts["commits"] > counts["aborts NO"]


def test_generated_cases_with_an_optimistic_rollup_reach_every_kind_of_outcome() -> None:
    counts: Counter[str] = Counter()
    for seed in range(8):
        counts.update(run_case(seed, is_optimistic=True))
    kinds = {"final segments", "final voids", "frauds", "transfers", "restarts", "aborts UPLOAD_STALE"}
    kinds |= {"aborts UPLOAD_NOT_ALLOWED", *(f"inadmissible {kind}" for kind in ("NOT_FINAL", "UNBONDED"))}
    assert [kind for kind in sorted(kinds) if not counts[kind]] == []
