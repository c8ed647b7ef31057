"""The checker of waits relates exactly the items that may wait for each other, and reports each wrong wait (I18)."""

from collections.abc import Callable

import pytest

from sequencer.testing.simulation.checkers.execution.wait_graph import WaitGraph, _Wait, conflicts
from sequencer.testing.simulation.log_fuzzer.checks import InvariantError
from sequencer.testing.simulation.log_fuzzer.log import make_log
from sequencer.testing.simulation.log_fuzzer.nodes import NodeChecker
from sequencer.testing.simulation.log_fuzzer.runner import check_log
from sequencer_spec.draws.logs.network import Feature
from sequencer_spec.execution import commit_rule, deadlines
from sequencer_spec.execution.access import Access
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.state import ChainState

LOG_SEEDS = range(20)
EVERY_KEY: Access = None
NO_KEY: Access = {}
READER: Access = {"kv/a": False}
WRITER: Access = {"kv/a": True}
OTHER_WRITER: Access = {"kv/b": True}


@pytest.mark.parametrize("other", [EVERY_KEY, NO_KEY, READER, WRITER])
def test_A9b_item_without_keys_conflicts_with_no_item(other: Access) -> None:
    assert not conflicts(NO_KEY, other)
    assert not conflicts(other, NO_KEY)


@pytest.mark.parametrize("other", [EVERY_KEY, READER, WRITER])
@pytest.mark.parametrize("writer", [EVERY_KEY, WRITER])
def test_A9b_writer_conflicts_with_every_user_of_its_key(writer: Access, other: Access) -> None:
    assert conflicts(writer, other)
    assert conflicts(other, writer)


@pytest.mark.parametrize("other", [READER, OTHER_WRITER])
def test_A9b_reader_conflicts_with_no_item_that_leaves_its_key_unchanged(other: Access) -> None:
    assert not conflicts(READER, other)
    assert not conflicts(other, READER)


@pytest.fixture
def find_problem(monkeypatch: pytest.MonkeyPatch) -> Callable[[], str]:
    """Return a function that finds the first violation in random logs, without comparing any node.

    The logs are drawn beforehand, so a test can alter the specification without changing them.
    """
    for seed in LOG_SEEDS:
        make_log(seed, Feature.EXTERNAL)
    monkeypatch.setattr(NodeChecker, "check_block", lambda *_: None)

    def find() -> str:
        for seed in LOG_SEEDS:
            try:
                check_log(seed, Feature.EXTERNAL)
            except InvariantError as error:
                return str(error)
        return ""

    return find


@pytest.mark.release
def test_I18_specification_has_no_wrong_wait(find_problem: Callable[[], str]) -> None:
    assert find_problem() == ""


@pytest.mark.release
@pytest.mark.parametrize(("extra_ticks", "problem"), [(1, "although it is overdue"), (-1, "timed out too early")])
def test_I18_specification_that_miscounts_by_one_tick_is_reported(
    extra_ticks: int, problem: str, find_problem: Callable[[], str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def count_ticks_left(state: ChainState, entry: LogEntry) -> int:
        return deadlines.count_ticks_left(state, entry) + extra_ticks

    monkeypatch.setattr(commit_rule, "count_ticks_left", count_ticks_left)
    assert problem in find_problem()


@pytest.mark.release
def test_I18_rule_that_lets_one_rollup_delay_a_bystander_for_too_long_is_reported(
    find_problem: Callable[[], str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The checker shares the mistake, so only its bound on the delay can find it."""
    monkeypatch.setattr(deadlines, "delays_others", lambda state, entry: False)
    monkeypatch.setattr(WaitGraph, "_find_delaying", lambda graph: set())
    assert "which it does not touch" in find_problem()


@pytest.mark.release
def test_I18_rule_without_an_age_limit_is_reported(
    find_problem: Callable[[], str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The checker shares the mistake, so only its bound on the whole wait can find it."""

    def count_ticks_left(state: ChainState, entry: LogEntry) -> int:
        return state.amended_genesis.timeout_ticks - entry.used_ticks

    def is_overdue(graph: WaitGraph, wait: _Wait) -> bool:
        return wait.used_ticks >= graph._reference.amended_genesis.timeout_ticks and wait.needs_verdict

    monkeypatch.setattr(commit_rule, "count_ticks_left", count_ticks_left)
    monkeypatch.setattr(WaitGraph, "_is_overdue", is_overdue)
    assert "is still undecided after" in find_problem()
