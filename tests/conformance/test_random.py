"""`sequencer conformance --random` passes this node, and finds, shrinks and saves the failures of faulty ones."""

import inspect
import json
import os
import shlex
import subprocess
import sys
import textwrap
from collections.abc import Callable
from pathlib import Path
from typing import Any, TypeAlias

import pytest

from sequencer.cli.main import main
from sequencer.execution.atomicity.clock import advance_clock
from sequencer.execution.engine.block_run import BlockRun
from sequencer.protocol.pricing import PriceRule
from sequencer.protocol.secured_rollups.window_clock import WindowClock
from sequencer.testing import shrinking
from sequencer.testing.conformance.vectors import read_vectors
from sequencer_spec.draws.catalogue import DRAWS, Draw
from sequencer_spec.draws.sampler import Sampler
from sequencer_spec.generators.case import Case
from sequencer_spec.generators.discovery import find_handlers
from sequencer_spec.generators.extensions import list_needed
from tests.support.terminal import Terminal
from tests.support.tools import needs_engine

Run: TypeAlias = Callable[..., tuple[int, Any]]
COUNTING_ADAPTER = """
import json, sys
for request in map(json.loads, sys.stdin):
    answer = {"unsupported": True}
    if request["handler"] == "thresholds":
        size, signers = len(request["input"]["powers"]), len(request["input"]["signers"])
        answer = {"output": {"is_quorum": 3 * signers > 2 * size, "is_weak_quorum": 3 * signers >= size}}
    print(json.dumps({"id": request["id"], **answer}), flush=True)
"""
"""An adapter that counts validators instead of adding up their powers."""
COMMAND = ("--command", shlex.join([sys.executable, "-Ic", COUNTING_ADAPTER]))


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Run:
    """Return a function that runs the command in an empty directory, and returns its exit code and JSON result."""
    monkeypatch.chdir(tmp_path)

    def run(*arguments: object) -> tuple[int, Any]:
        code = main(["conformance", "--json", *map(str, arguments)])
        return code, json.loads(capsys.readouterr().out)

    return run


def test_node_passes_a_random_log(run: Run) -> None:
    code, result = run("--random", 1, "--seed", 1, "--case", "without an EVM")
    assert (code, result["passed"]) == (0, 1)


@needs_engine
@pytest.mark.release
@pytest.mark.guide("conformance", "Random cases")
def test_node_passes_one_case_of_every_draw(terminal: Terminal) -> None:
    result = terminal.run("--random", "--json", replace={"2000": len(DRAWS)}).result
    assert (result["passed"], result["skipped"]) == (len(DRAWS), 0)
    assert set(result["handlers"]) == {draw.handler for draw in DRAWS}


@pytest.mark.release
@pytest.mark.parametrize("draw", DRAWS, ids=lambda draw: f"{draw.handler}: {draw.name}")
def test_draw_states_the_extensions_of_its_inputs_and_rules(draw: Draw) -> None:
    for seed in "123":
        case = Case(draw.name, draw.sections, draw.make_input(Sampler(seed)))
        assert set(list_needed(find_handlers()[draw.handler], case)) <= set(draw.extensions)


def test_failure_of_an_adapter_is_shrunk_and_saved_as_a_vector_that_this_node_passes(run: Run) -> None:
    code, result = run("--random", 200, "--seed", 1, "--handler", "thresholds", *COMMAND)
    (failure,) = result["failures"]
    (directory,) = Path("conformance-failures").iterdir()
    assert (code, str(directory) in failure["message"]) == (1, True)
    assert len(read_vectors(directory)[0].cases[0].input["powers"]) <= 4
    assert run("--vectors", directory, *COMMAND)[1]["failures"][0]["difference"] == failure["difference"]
    assert run("--vectors", directory)[0] == 0


def test_failure_is_reported_although_it_cannot_be_saved(run: Run) -> None:
    Path("file").touch()
    code, result = run("--random", 200, "--seed", 1, "--handler", "thresholds", "--save", "file", *COMMAND)
    assert (code, "quorum" in result["failures"][0]["difference"]["path"]) == (1, True)


def test_default_run_draws_cases_for_supported_handlers_and_says_how_to_shrink_a_failure(run: Run) -> None:
    _, result = run(*COMMAND)
    drawn = next(failure for failure in result["failures"] if "of seed" in failure["name"])
    advice = drawn["message"].splitlines()[0]
    code, replayed = run(*shlex.split(advice[advice.index("--random") :]), *COMMAND)
    assert (code, replayed["failures"][0]["name"]) == (1, drawn["name"])
    (unsupported,) = (file for file in read_vectors() if file.handler == "merkle_list")
    assert result["handlers"]["merkle_list"]["skipped"] == len(unsupported.cases)


@pytest.mark.release
def test_required_random_cases_of_an_unsupported_handler_fail_like_its_vectors(run: Run) -> None:
    _, result = run("--require", "core", *COMMAND)
    unsupported = [failure for failure in result["failures"] if failure["handler"] == "merkle_list"]
    assert any("of seed" in failure["name"] for failure in unsupported)
    assert len({failure["message"] for failure in unsupported}) == 1


def test_run_fails_if_the_adapter_supports_no_selected_draw(run: Run) -> None:
    code, result = run("--random", 200, "--rule", "O3", *COMMAND)
    assert (code, result["passed"], result["skipped"]) == (1, 0, 1)


@pytest.mark.parametrize("arguments", ["--seed 1", "--random 1 --vectors .", "--random 1 --handler vote_steps"])
def test_option_that_would_have_no_effect_is_refused(arguments: str) -> None:
    assert main(["conformance", *arguments.split()]) == 2


def test_omitting_a_part_changes_no_other_value() -> None:
    def draw(sampler: Sampler) -> list[float]:
        return [*(sampler.random() for _ in sampler.parts(3)), sampler.random()]

    complete = Sampler("seed")
    first, _, *later = draw(complete)
    assert draw(Sampler("seed", omitted=[complete.drawn_parts[1]])) == [first, *later]


@pytest.mark.release
def test_inputs_do_not_depend_on_the_hash_seed_of_the_process() -> None:
    source = (
        "from sequencer_spec.draws.catalogue import DRAWS, Sampler\n"
        "print([draw.make_input(Sampler(draw.name)) for draw in DRAWS if 'corrupted' not in draw.name])"
    )
    command = [sys.executable, "-c", source]
    outputs = {subprocess.check_output(command, env=os.environ | {"PYTHONHASHSEED": seed}) for seed in "12"}
    assert len(outputs) == 1


BUGS = {
    "clock rounds to nearest": ("external rollups", advance_clock, "// tick_ms", "/ tick_ms; elapsed = round(elapsed)"),
    "halt counts towards windows": (
        "upgraded optimistic rollups",
        WindowClock.advance,
        "elapsed_ms - step_ms",
        "0",
    ),
    "deliveries in set order": (
        "embedded rollups",
        BlockRun._run,
        "sorted(self._agenda.dest",
        "list(self._agenda.dest",
    ),
    "price in floating point": (
        "growth",
        PriceRule.compute_price,
        "_multiply_by_exp",
        "(lambda x, y: int(MIN_PRICE * __import__('math').exp(x / y)))",
    ),
}
"""For each bug, a draw that finds it, the function that has it, and the text to replace in that function."""


@pytest.mark.release
@pytest.mark.parametrize("bug", BUGS)
def test_draw_finds_a_bug_that_hand_written_cases_missed(bug: str, run: Run, monkeypatch: pytest.MonkeyPatch) -> None:
    draw, function, old, new = BUGS[bug]
    monkeypatch.setattr(shrinking, "MAX_ATTEMPTS", 12)
    with monkeypatch.context() as patch:
        plant_bug(patch, function, old, new)
        code, result = run("--random", 40, "--seed", 1, "--case", draw)
        assert (code, result["failed"]) == (1, 1)
        assert result["failures"][0]["difference"] is not None
        (directory,) = Path("conformance-failures").iterdir()
        assert run("--vectors", directory)[0] == 1
    assert run("--vectors", directory)[0] == 0


def plant_bug(patch: pytest.MonkeyPatch, function: Any, old: str, new: str) -> None:
    """Replace text in the source of a function, for all its callers."""
    source = textwrap.dedent(inspect.getsource(function))
    assert source.count(old) == 1, f"update the bug in {function.__qualname__}"
    namespace = dict(function.__globals__)
    exec(source.replace(old, new), namespace)
    patch.setattr(function, "__code__", namespace[function.__name__].__code__)
