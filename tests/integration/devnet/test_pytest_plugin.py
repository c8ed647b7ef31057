"""pytest runs a test on many seeds, and the command that a failure prints repeats it."""

import os
import re
import subprocess
import sys

import pytest

pytestmark = pytest.mark.release

SHARED = """
import pytest
from sequencer.testing import Devnet

@pytest.fixture(scope="session")
def shared():
    with Devnet(1, "alpha", time="virtual") as devnet:
        yield devnet
"""
FIRST_FILE = """
def test_before_the_devnet():
    pass

def test_passes(shared):
    shared.wait_for_height(["val0"], 3)
"""
SECOND_FILE = """
from sequencer.testing import inject_faults

def test_fails(shared):
    raise KeyError(f"trace {shared.trace_hash}")

def test_fails_under_faults(shared):
    inject_faults(shared, seconds=9)
    raise ValueError(f"trace {shared.trace_hash}")

def test_after_the_failures(shared):
    pass
"""
SEEDS = """
import pytest
from sequencer.testing import inject_faults

@pytest.mark.devnet(validators=2, rollups="alpha", seed=99)
def test_seed(devnet):
    inject_faults(devnet, seconds=9)
    trace = f"seed {devnet.seed} has trace {devnet.trace_hash}"
    with open(f"trace{devnet.seed}", "a") as file:
        print(trace, file=file)
    if devnet.seed == 4:
        raise KeyError(trace)
    assert devnet.seed == 1, trace

def test_without_a_devnet():
    pass
"""
FAILING_SEEDS = """
import gc, weakref
import pytest

DEVNETS = weakref.WeakSet()

@pytest.mark.devnet(validators=1, rollups="alpha")
def test_seed(devnet):
    DEVNETS.add(devnet)
    gc.collect()
    raise AssertionError(f"alive: {sorted(other.seed for other in DEVNETS)}")
"""


@pytest.fixture
def run(tmp_path):
    def run_in_shell(command, code):
        command = command.replace("PYTEST", f"{sys.executable} -m pytest -p no:cacheprovider")
        environment = {**os.environ, "SEQUENCER_FAILURES": str(tmp_path / "failures")}
        result = subprocess.run(
            ["sh", "-c", command], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
        )
        assert result.returncode == code, result.stdout + result.stderr
        return result.stdout + result.stderr

    return run_in_shell


def test_command_of_each_failure_repeats_all_tests_that_have_shared_the_devnet(tmp_path, run):
    for name, text in {"conftest.py": SHARED, "test_a.py": FIRST_FILE, "test_b.py": SECOND_FILE}.items():
        (tmp_path / name).write_text(text)
    output = run("SEQUENCER_SEED=3 PYTEST", code=1)
    first, second = re.findall("Replay it with: (.*)", output)
    assert first.endswith(" -n0 test_a.py::test_passes test_b.py::test_fails")
    assert second.endswith(" test_a.py::test_passes test_b.py::test_fails test_b.py::test_fails_under_faults")
    errors = re.compile(r"^E +(\w+Error: '?trace \w+)", re.MULTILINE)
    assert len(errors.findall(output)) == 2
    assert errors.findall(run(second, code=1)) == errors.findall(output)


def test_seeds_are_counted_and_grouped_and_each_gives_the_same_run_in_any_company(tmp_path, run):
    (tmp_path / "test_seeds.py").write_text(SEEDS)
    summary = run("SEQUENCER_SEEDS=1-4 PYTEST -n2", code=1).partition("= seeds =")[2]
    assert "test_seeds.py::test_seed fails with AssertionError in test_seeds.py, line 13 on 2 seeds:" in summary
    assert "test_seeds.py::test_seed fails with KeyError in test_seeds.py, line 12 on 1 seed:" in summary
    assert "1 test ran only once" in summary
    assert "\n1 of 4 seeds passed.\n" in summary
    assert summary.count("Shrink its faults with: ") == 3
    kept = [{entry.name for entry in directory.iterdir()} for directory in tmp_path.glob("failures/*")]
    assert (sum("home" in names for names in kept), kept.count({"faults.txt"})) == (2, 1)

    run("SEQUENCER_SEEDS=1-3 PYTEST", code=1)
    replay = re.search("Seed 3: .*\n *Replay it with: (.*)", summary)[1]
    assert "0 of 1 seed passed." in run(replay, code=1)
    (tmp_path / "test_seeds.py").write_text(SEEDS.replace("seed=99", 'time="virtual", seed=3'))
    run("PYTEST", code=1)
    traces = (tmp_path / "trace3").read_text().splitlines()
    assert (len(traces), len(set(traces))) == (4, 1)


def test_devnets_of_failed_seeds_are_freed(tmp_path, run):
    (tmp_path / "test_seeds.py").write_text(FAILING_SEEDS)
    output = run("SEQUENCER_SEEDS=1-5 PYTEST", code=1)
    # The first devnet is exempt from collection.
    assert "Seed 5: AssertionError: alive: [1, 5]" in output


@pytest.mark.parametrize(
    ("variable", "code", "problem"),
    [
        ("SEQUENCER_SEEDS=1-2", 1, "no test has used the fixture"),
        ("SEQUENCER_FAULTS=faults.txt", 1, "nothing has called inject_faults"),
        ("SEQUENCER_SEEDS=2-1", 4, "expected a seed, or a range"),
        ("SEQUENCER_SEEDS=1,2", 4, "expected a seed, or a range"),
        ("SEQUENCER_SEEDS=1-999999999", 4, "expected a seed, or a range"),
    ],
)
def test_variable_that_is_invalid_or_has_no_effect_fails_the_session(tmp_path, run, variable, code, problem):
    (tmp_path / "test_plain.py").write_text("def test_plain():\n    pass\n")
    assert problem in run(f"{variable} PYTEST", code=code)


PARAMETERS = """
import os
import pytest
from sequencer.testing import Devnet, inject_faults

pytestmark = pytest.mark.devnet(validators=1, rollups="alpha")
REAL = pytest.mark.devnet(validators=1, rollups="alpha", time="real")

@pytest.mark.devnet(validators=1, rollups="alpha", time="virtual")
@pytest.mark.parametrize("kind", [pytest.param("real", marks=REAL)])
def test_real(devnet, kind):
    assert devnet.seed is None

def test_own_devnet():
    with Devnet(1, "alpha", time="virtual", seed=1):
        pass

def test_crash(devnet):
    if devnet.seed == 2:
        os._exit(1)
    inject_faults(devnet, seconds=9)
"""


def test_seeds_follow_the_marker_of_a_parameter_refuse_an_own_devnet_and_count_a_dead_worker(tmp_path, run):
    (tmp_path / "test_seeds.py").write_text(PARAMETERS)
    output = run("SEQUENCER_SEEDS=1-2 PYTEST -n1 -rA", code=1)
    assert len(re.findall(r"PASSED test_seeds.py::test_real", output)) == 1
    assert re.search(r"DevnetError: SEQUENCER_SEEDS: .* SEQUENCER_SEED\n", output)
    assert "test_seeds.py::test_crash fails with a crash on 1 seed:" in output
    assert re.search(r"test_crash on all seeds together:\n +Not checked: .*TIMEOUT of an external rollup", output)
    assert "\n1 of 2 seeds passed.\n" in output


ASYNC_TEST = """
import pytest

@pytest.fixture
def anyio_backend():
    return "trio"

@pytest.mark.devnet(validators=1, rollups="alpha", time="virtual", seed=1)
async def test_it(devnet):
    pass
"""


@pytest.mark.parametrize("options", ["-o trio_mode=true", "-o anyio_mode=auto -p no:trio"])
def test_async_test_with_a_foreign_event_loop_fails_at_once_with_the_remedy(tmp_path, run, options):
    (tmp_path / "test_async.py").write_text(ASYNC_TEST)
    assert re.search(r"DevnetError: time: .*trio\.run", run(f"PYTEST {options}", code=1))
