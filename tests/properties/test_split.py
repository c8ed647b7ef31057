"""Bundles over split rollups: whatever executors and proposers do, all or nothing, in time, and equal everywhere."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import HealthCheck, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, precondition, rule, run_state_machine_as_test

from sequencer.simulation.external.case import NODES, SUBSETS, Case, run_case
from sequencer.simulation.external.generator import CaseConfig

CASES_EACH = 50
"""For each choice of split rollups; 300 in all."""
SPLITS = ((1, 2, 3), (1, 2), (2, 3), (1, 3), (3,), (1,))
LAGS = st.tuples(*(st.integers(0, 3) for _ in range(3)))
MAX_BLOCKS = 18


class SplitMachine(RuleBasedStateMachine):
    """Three rollups with three executors each, one of them a liar; after every step all invariants are asked."""

    split: tuple[int, ...] = SPLITS[0]

    @initialize(
        seed=st.integers(0, 2**32 - 1),
        lags=LAGS,
        undeclared=st.sampled_from((0, 10, 40)),
        dropped=st.sampled_from((0, 0, 20, 60, 90)),
        liar=st.sampled_from((None, None, None, None, 0, 1)),
        is_ideal=st.booleans(),
    )
    def start(
        self,
        seed: int,
        lags: tuple[int, ...],
        undeclared: int,
        dropped: int,
        liar: int | None,
        is_ideal: bool,
    ) -> None:
        """Draw the network; of one rollup now and then a majority lies."""
        liars = frozenset[int]() if liar is None else frozenset({self.split[liar % len(self.split)]})
        self.case = Case(seed, CaseConfig(frozenset(self.split), lags, undeclared, dropped, liars, is_ideal))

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
    def crash_or_return(self, rollup: int) -> None:
        split = sorted(self.case.generator.config.external)
        self.case.toggle_executors(split[rollup % len(split)])

    @rule(node=st.integers(0, NODES - 1))
    def restart_node(self, node: int) -> None:
        self.case.restart(node)

    def teardown(self) -> None:
        if hasattr(self, "case"):
            self.case.finish(SUBSETS[self.case.generator.height % len(SUBSETS)])


@pytest.mark.timeout(300)  # ten seconds alone, minutes beside a campaign
@pytest.mark.parametrize("split", SPLITS, ids=lambda split: "".join(map(str, split)))
def test_bundles_over_split_rollups_keep_every_promise(split: tuple[int, ...]) -> None:
    """All or nothing, in time, once, conserved, as the judge says, on nodes that run any subset. # A8 A9 A11 A17"""
    machine = type("Machine", (SplitMachine,), {"split": split})
    run_state_machine_as_test(
        machine,
        settings=settings(
            max_examples=CASES_EACH,
            stateful_step_count=8,
            derandomize=True,
            deadline=None,
            suppress_health_check=list(HealthCheck),
        ),
    )


def test_cases_reach_every_kind_of_outcome() -> None:
    """Control of the cases: what never happens is not tested."""
    counts: Counter[str] = Counter()
    for seed in range(32):
        counts.update(run_case(seed))
    kinds = {"commits", "messages", "beats", "restarts", "freezes", "re-votes"}
    kinds |= {f"aborts {kind}" for kind in ("NO", "DEP", "TIMEOUT", "SUSPENDED")}
    kinds |= {f"inadmissible {kind}" for kind in ("STALE", "DUPLICATE", "PENDING_FULL", "DELIVERED", "NO_PROOF")}
    kinds |= {f"inadmissible {kind}" for kind in ("UNBALANCED", "BAD_REFERENCE", "BAD_DECIDE_WITHIN", "BAD_SIGNATURE")}
    assert [kind for kind in sorted(kinds) if not counts[kind]] == []
    assert counts["commits"] > counts["aborts NO"]
