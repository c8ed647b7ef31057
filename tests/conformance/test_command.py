"""`sequencer conformance` with this node's handlers and with working and broken adapters."""

import json
import os
import re
import shlex
import sys
from collections.abc import Callable
from fnmatch import fnmatch
from pathlib import Path
from typing import Any, TypeAlias
from xml.etree import ElementTree

import psutil
import pytest

from sequencer.cli.main import main
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.testing.conformance.comparison import find_differences
from sequencer.testing.conformance.vectors import read_vectors
from tests.support.guides import read_blocks
from tests.support.repository import ROOT
from tests.support.terminal import Terminal
from tests.support.tools import needs_engine

PYTHON = shlex.quote(sys.executable)
Run: TypeAlias = Callable[..., tuple[int, Any]]


def make_adapter(statement: str) -> str:
    """Return a command that runs a Python statement for each request `r`. `say` answers it."""
    source = (
        "import json, sys\n"
        "def say(**fields): print(json.dumps({'id': r['id'], **fields}), flush=True)\n"
        f"for r in map(json.loads, sys.stdin):\n    {statement}"
    )
    return f"{PYTHON} -Ic {shlex.quote(source)}"


def write_vectors(directory: Path, handler: str, cases: dict[str, Any]) -> None:
    """Write one case per rule, whose expected output is its input."""
    rows = [
        {"name": f"case {rule}", "rules": [rule], "negative": False, "input": value, "expected": value}
        for rule, value in cases.items()
    ]
    document = {"format": 1, "handler": handler, "description": [], "cases": rows}
    (directory / f"{handler}.json").write_text(json.dumps(document))


@pytest.fixture
def run(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> Run:
    """Return a function that runs an adapter on five cases, and returns the exit code and the JSON result."""
    write_vectors(tmp_path, "first", {"A1.1": 1, "A1.2": {"legs": [0, 1]}, "A10": None})
    write_vectors(tmp_path, "second", {"V1": "a", "V2": "b"})

    def run(command: str, *arguments: str) -> tuple[int, Any]:
        code = main(["conformance", "--vectors", str(tmp_path), "--command", command, "--json", *arguments])
        return code, json.loads(capsys.readouterr().out)

    return run


def get_counts(result: Any) -> tuple[int, int, int]:
    return result["passed"], result["failed"], result["skipped"]


ECHO = make_adapter("say(output=r['input'])")


@pytest.mark.parametrize(("accepted", "code"), [(PROTOCOL_VERSION - 1, 2), (PROTOCOL_VERSION, 1)])
def test_adapter_of_an_earlier_protocol_version_is_told_so_once(accepted, code, capsys):
    is_valid = f"r['handler'] == 'genesis' and bytes.fromhex(r['input']['genesis'][2:])[1] == {accepted}"
    adapter = make_adapter(f"say(output={{'valid': {is_valid}}})")
    assert main(["conformance", "--command", adapter, "--handler", "execution_fees", "--json"]) == code
    result = json.loads(capsys.readouterr().out)
    if code == 2:
        assert result["error"] == "adapter_failed"
        assert f"version {accepted}" in result["message"]
    else:
        assert result["failed"] > 1


@needs_engine
@pytest.mark.parametrize("arguments", [(), ("--command", f"{PYTHON} -m sequencer conformance --serve")])
def test_node_passes_a_case_of_every_handler_directly_and_as_an_adapter(
    arguments: tuple[str, ...], tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for path in ROOT.glob("specs/vectors/*.json"):
        document = json.loads(path.read_text())
        # A suite begins with trivial inputs, so the case of median size represents it.
        by_size = sorted(document["cases"], key=lambda case: len(json.dumps(case["input"])))
        typical = by_size[len(by_size) // 2]
        (tmp_path / path.name).write_text(json.dumps(document | {"cases": [typical]}))
    write_vectors(tmp_path, "unknown", {"V1": 0})
    code = main(["conformance", "--json", "--regression", "--vectors", str(tmp_path), *arguments])
    assert (code, get_counts(json.loads(capsys.readouterr().out))) == (0, (len(read_vectors()), 0, 1))


@pytest.mark.release
@pytest.mark.guide("conformance", "Look at a case")
def test_guide_lists_the_cases_and_prints_one(terminal: Terminal) -> None:
    terminal.follow()


@pytest.mark.guide("conformance", "Write an adapter")
def test_adapter_in_the_guide_passes(terminal: Terminal) -> None:
    (source,) = read_blocks("conformance", "Write an adapter", "python")
    Path("adapter.py").write_text(source)
    assert terminal.run("--command", "--json").result["passed"] > 0


@pytest.mark.parametrize(
    ("arguments", "passed"),
    [
        ((), 5),
        (("--handler", "second"), 2),
        (("--handler", "*ir*"), 3),
        (("--rule", "A1"), 2),
        (("--rule", "A1.2", "--rule", "V1"), 2),
        (("--case", "CASE v"), 2),
    ],
)
def test_filters_select_cases(run: Run, arguments: tuple[str, ...], passed: int) -> None:
    code, result = run(ECHO, *arguments)
    assert (code, get_counts(result)) == (0, (passed, 0, 0))


@pytest.mark.parametrize(
    "arguments",
    [
        ("--handler", "third"),
        ("--require", "core,stakes"),
        ("--rule", "V3"),
        ("--case", "none"),
        ("--case", "CASE v", "--rule", "V1", "--rule", "A1"),
        ("--serve",),
    ],
)
def test_filter_without_a_match_or_conflicting_option_is_a_usage_error(run: Run, arguments: tuple[str, ...]) -> None:
    code, result = run(ECHO, *arguments)
    assert (code, result["error"]) == (2, "usage")


@pytest.mark.parametrize("skipped", [1, 2])
def test_adapter_that_skips_only_some_cases_of_a_handler_fails(run: Run, skipped: int) -> None:
    code, result = run(make_adapter(f"say(unsupported=True) if r['id'] == {skipped} else say(output=r['input'])"))
    assert code == 1
    assert "but not to all" in result["failures"][0]["message"]


def test_rule_with_a_letter_is_selected_alone_or_by_its_number(run: Run, tmp_path: Path) -> None:
    write_vectors(tmp_path, "third", {"L3": 1, "L2b.1": 2, "L2.1": 3})
    assert list(run(ECHO, "--handler", "third")[1]["rules"]) == ["L2", "L2b", "L3"]
    assert list(run(ECHO, "--rule", "L2b")[1]["rules"]) == ["L2b"]
    assert list(run(ECHO, "--rule", "L2")[1]["rules"]) == ["L2", "L2b"]


def write_extension_vectors(directory: Path, **others: dict[int, list[str]]) -> None:
    """Write cases whose inputs are 10 to 14 for the handler `mixed`, 20 for the handler `stakes`, and any others."""
    needs: dict[str, dict[int, list[str]]] = {
        "mixed": {10: [], 11: ["staking", "bridge"], 12: ["staking"], 13: ["staking"], 14: ["bridge"]},
        "stakes": {20: ["staking"]},
        **others,
    }
    for handler, extensions in needs.items():
        write_vectors(directory, handler, {f"A1.{value}": value for value in extensions})
        path = directory / f"{handler}.json"
        document = json.loads(path.read_text())
        for case in document["cases"]:
            case["extensions"] = extensions[case["input"]]
        path.write_text(json.dumps(document))


@pytest.mark.parametrize(
    ("skips", "options", "code", "statuses"),
    [
        ("False", "", 0, "passed, passed, passed"),
        ("r['extensions']", "", 0, "passed, not supported, not supported"),
        ("'bridge' in r['extensions']", "", 0, "passed, passed, not supported"),
        ("r['handler'] == 'stakes'", "", 0, "passed, incomplete, passed"),
        ("r['handler'] == 'first'", "", 0, "incomplete, incomplete, incomplete"),
        ("r['input'] == 10", "", 1, "incomplete, failed, failed"),
        ("r['input'] == 11", "", 1, "passed, incomplete, failed"),
        ("r['input'] == 13", "", 1, "passed, failed, passed"),
        ("False", "--handler stakes", 0, "not run, incomplete, not run"),
        ("False", "--rule A1.12 --rule A1.13 --rule A1.20", 0, "not run, incomplete, not run"),
        ("r['extensions']", "--require core", 0, "passed"),
        ("r['handler'] == 'first'", "--require core", 1, "failed"),
        ("'bridge' in r['extensions']", "--require staking", 0, "passed, passed"),
        ("r['handler'] == 'stakes'", "--require core,staking", 1, "passed, failed"),
        ("r['extensions']", "--require upgrades", 1, "passed, failed"),
    ],
)
def test_core_or_extension_passes_only_if_none_of_it_is_left_out(
    run: Run, tmp_path: Path, skips: str, options: str, code: int, statuses: str
) -> None:
    """`statuses` are those of the core, of staking and of the bridge."""
    write_extension_vectors(tmp_path)
    adapter = make_adapter(f"say(unsupported=True) if {skips} else say(output=r['input'])")
    actual_code, result = run(adapter, "--junit", str(tmp_path / "junit.xml"), *options.split())
    scopes = result["scopes"]
    assert (actual_code, ", ".join(scope["status"] for scope in scopes.values())) == (code, statuses)
    properties = ElementTree.parse(tmp_path / "junit.xml").findall(".//property")
    for element, (name, scope) in zip(properties, scopes.items(), strict=True):
        assert element.attrib["name"] == name
        assert element.attrib["value"].startswith(scope["status"])


@pytest.mark.parametrize(("wrong", "statuses"), [(20, ["failed", "incomplete"]), (30, ["passed", "failed"])])
def test_failure_counts_against_an_extension_and_those_that_build_on_it(
    run: Run, tmp_path: Path, wrong: int, statuses: list[str]
) -> None:
    write_extension_vectors(tmp_path, bonds={30: ["staking", "secured-rollups"]})
    _, result = run(make_adapter(f"say(output=0 if r['input'] == {wrong} else r['input'])"))
    assert [result["scopes"][name]["status"] for name in ("staking", "secured-rollups")] == statuses


def test_fail_fast_stops_after_the_first_failure(run: Run) -> None:
    code, result = run(make_adapter("say(output=1)"), "--fail-fast")
    assert (code, get_counts(result)) == (1, (1, 1, 0))


def test_run_in_which_everything_is_skipped_fails(run: Run) -> None:
    code, result = run(make_adapter("say(unsupported=True)"))
    assert (code, get_counts(result)) == (1, (0, 0, 5))


@pytest.mark.parametrize(
    ("command", "message"),
    [
        ("cat", "instead of"),
        ("true", "status 0"),
        ("./no-such-adapter", "status 127"),
        ("echo last words >&2; exit 3", "last words"),
        ("sleep 1000 & exit 3", "status 3"),
        ("kill -9 $$", "signal 9"),
        ("yes", "wrote 'y'"),
        ("cat /dev/zero", "without a newline"),
        (make_adapter("say(output=r['input'], id=True)"), "instead of"),
        (make_adapter("say(output=r['input'], unsupported=True)"), "instead of"),
        (make_adapter("say(unsupported=False)"), "instead of"),
        (make_adapter("print('[' * 100_000, flush=True)"), "instead of"),
    ],
)
def test_adapter_that_answers_nothing_ends_the_run_with_one_error(run: Run, command: str, message: str) -> None:
    code, result = run(command)
    assert (code, result["error"]) == (2, "adapter_failed")
    assert message in result["message"]


@pytest.mark.parametrize("options", [[], ["--fail-fast"], ["--require", "core"], ["--random", "3"]])
def test_missing_adapter_prints_only_the_cause_and_saves_no_vector(
    options: list[str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.chdir(tmp_path)
    assert main(["conformance", "--command", f"{PYTHON} typo.py", "--handler", "thresholds", *options]) == 2
    output = capsys.readouterr()
    assert output.out == ""
    assert "typo.py" in output.err.splitlines()[-1]
    assert list(tmp_path.iterdir()) == []


@pytest.mark.parametrize(
    ("statement", "message"),
    [
        ("say(error='not today')", "not today"),
        ("assert r['handler'] == 'unknown_handler', 'a bug'; say(unsupported=True)", "a bug"),
    ],
)
def test_adapter_with_broken_handlers_fails_every_case(run: Run, statement: str, message: str) -> None:
    code, result = run(make_adapter(statement))
    assert (code, get_counts(result)) == (1, (0, 5, 0))
    assert message in result["failures"][0]["message"]


@pytest.mark.parametrize("work", ["sleep 1000", "yes >&2"])
@pytest.mark.release
def test_adapter_that_never_reads_times_out_once_and_leaves_no_process(run: Run, tmp_path: Path, work: str) -> None:
    write_vectors(tmp_path, "a_large_one", {"V1": "x" * (1 << 20)})
    pids = shlex.quote(str(tmp_path / "pids"))
    code, result = run(f"trap '' TERM; {work} & echo $$ $! >> {pids}; wait", "--timeout", "1")
    assert (code, result["error"]) == (2, "adapter_failed")
    assert "did not read" in result["message"]
    started = list(map(int, (tmp_path / "pids").read_text().split()))
    assert len(started) == 2
    _, alive = psutil.wait_procs([each for each in psutil.process_iter() if each.pid in started], timeout=3)
    assert [each for each in alive if each.status() != psutil.STATUS_ZOMBIE] == []


@pytest.mark.release
def test_timeout_after_the_first_answer_fails_the_remaining_cases(run: Run) -> None:
    code, result = run(make_adapter("r['id'] == 1 and say(output=r['input'])"), "--timeout", "3")
    assert (code, get_counts(result)) == (1, (1, 4, 0))
    assert "not run" in result["failures"][-1]["message"]


def test_adapter_is_restarted_after_a_crash(run: Run) -> None:
    code, result = run(make_adapter("assert r['input'] != 1; say(output=r['input'])"))
    assert (code, get_counts(result)) == (1, (4, 1, 0))


def test_reports_point_at_the_first_difference(tmp_path: Path, run: Run, capsys: pytest.CaptureFixture[str]) -> None:
    command = make_adapter(
        "say(**{2: {'output': {'legs': [0, True]}}, 1: {'output': 1}, 3: {'error': '\\0<\\ud800'}}"
        ".get(r['id'], {'unsupported': True}))"
    )
    code, result = run(command, "--junit", str(tmp_path / "junit.xml"))
    assert (code, get_counts(result), get_counts(result["rules"]["A1"])) == (1, (1, 2, 2), (1, 1, 0))
    assert result["failures"][0]["difference"] == {"path": "$.legs[1]", "expected": "1", "actual": "true"}
    junit = ElementTree.parse(tmp_path / "junit.xml")
    assert [len(junit.findall(f".//{tag}")) for tag in ("testcase", "failure", "skipped")] == [5, 2, 2]
    assert main(["conformance", "--vectors", str(tmp_path), "--command", command]) == 1
    text = capsys.readouterr().out
    assert re.match(r"FAILED first: .* \[A1\.2].*at \$\.legs\[1]\s+expected 1\s+actual +true", text, re.S)
    assert text.splitlines()[-3:] == [
        "skipped 2 in second: not supported by the implementation",
        "core  failed in first",
        "1 passed, 2 failed, 2 skipped",
    ]


def test_passing_report_has_one_line_for_all_unsupported_handlers_and_the_totals(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    for handler in "abcde":
        write_vectors(tmp_path, handler, {"V1": 1, "V2": 2})
    command = make_adapter("say(output=r['input']) if r['handler'] == 'a' else say(unsupported=True)")
    assert main(["conformance", "--vectors", str(tmp_path), "--command", command]) == 0
    assert capsys.readouterr().out.splitlines() == [
        "skipped 8 in 4 handlers: not supported by the implementation",
        "core  incomplete in b, c, d and 1 more",
        "2 passed, 0 failed, 8 skipped",
    ]


@pytest.mark.parametrize("selection", [["--handler", "a"], ["--rule", "V1"], ["--case", "V1"]])
def test_filtered_run_says_that_it_has_left_cases_out(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], selection: list[str]
) -> None:
    write_vectors(tmp_path, "a", {"V1": 1})
    write_vectors(tmp_path, "b", {"V2": 2})
    command = make_adapter("say(output=r['input'])")
    assert main(["conformance", "--vectors", str(tmp_path), "--command", command, *selection]) == 0
    notice, totals = capsys.readouterr().out.splitlines()
    assert ("left out 1 " in notice, totals) == (True, "1 passed, 0 failed, 0 skipped")


@pytest.mark.parametrize(
    ("expected", "actual", "path"),
    [
        ({"a": 1, "b": [None]}, {"b": [None], "a": 1}, None),
        *((1, other, "$") for other in (True, "1", 1.0, [1], None)),
        ({"a": None}, {}, "$.a"),
        ({}, {"a": None}, "$.a"),
        ([0], [0, None], "$[1]"),
        ([0, 0], [0], "$[1]"),
        ([], {}, "$"),
    ],
)
def test_comparison_is_strict(expected: Any, actual: Any, path: str | None) -> None:
    assert [difference.path for difference in find_differences(expected, actual).values()] == ([path] if path else [])


def test_each_wrong_field_is_listed_once_without_its_indexes_and_keys():
    expected = {"blocks": [{"root": 1, "state": {"kv/a": 1, "kv/b": 2}}, {"root": 2, "status": "ABORT"}]}
    actual = {"blocks": [{"state": {}}, {"status": "COMMIT"}, {}, {}]}
    assert {field: difference.path for field, difference in find_differences(expected, actual).items()} == {
        "$.blocks[].root": "$.blocks[0].root",
        "$.blocks[].state.*": "$.blocks[0].state.kv/a",
        "$.blocks[].status": "$.blocks[1].status",
        "$.blocks[]": "$.blocks[2]",
    }


def test_wrong_rule_stands_out_among_many_cases_that_only_lack_their_roots(tmp_path, capsys):
    cases = {f"A{number}": {"root": number, "status": "COMMIT"} for number in range(40)}
    write_vectors(tmp_path, "execution", cases | {"V1": {"root": 0, "status": "ABORT"}})
    arguments = [
        "conformance",
        "--vectors",
        str(tmp_path),
        "--command",
        make_adapter("say(output={'status': 'COMMIT'})"),
    ]
    assert main(arguments) == 1
    common, wrong_rule, _ = capsys.readouterr().out.split("\n\n")
    assert ("39 more cases" in common, "$.status" in common) == (True, False)
    assert ("$.root, $.status" in wrong_rule, str(tmp_path / "execution.json") in wrong_rule) == (True, True)

    assert main([*arguments, *shlex.split(wrong_rule.rpartition("see it with")[2])]) == 0
    assert json.loads(capsys.readouterr().out)["input"] == {"root": 0, "status": "ABORT"}


def test_cases_are_listed_and_printed_without_running_them(run):
    code, result = run("false", "--list", "--handler", "first")
    assert (code, [case["name"] for case in result["cases"]]) == (0, ["case A1.1", "case A1.2", "case A10"])
    code, result = run("false", "--print", "--case", "A1.2")
    assert (code, result["handler"], result["expected"]) == (0, "first", {"legs": [0, 1]})
    assert run("false", "--print", "--case", "A1")[0] == 2


def test_case_whose_name_begins_another_can_be_printed(tmp_path, run):
    write_vectors(tmp_path, "third", {"B1": 1, "B10": 10})
    assert run("false", "--print", "--case", "case B1")[1]["input"] == 1


def test_long_values_are_cut_around_their_difference() -> None:
    difference = find_differences("0" * 5_000 + "a" + "0" * 5_000, "0" * 5_000 + "b" + "0" * 5_000)["$"]
    assert ("a" in difference.expected, "b" in difference.actual, len(str(difference)) < 500) == (True, True, True)


def test_guide_and_specification_together_list_every_handler() -> None:
    text = (ROOT / "docs/guides/conformance.md").read_text() + (ROOT / "specs/conformance.md").read_text()
    patterns = re.findall(r"`([\w*]+)`", text)
    handlers = [path.stem for path in ROOT.glob("specs/vectors/*.json")]
    assert [name for name in handlers if not any(fnmatch(name, pattern) for pattern in patterns)] == []


@pytest.mark.parametrize("name", ["SIGINT", "SIGTERM"])
def test_signal_after_a_failed_case_does_not_hide_it(name: str, run: Run, tmp_path: Path) -> None:
    interrupt = f"os.kill({os.getpid()}, signal.{name})"
    adapter = make_adapter(f"import os, signal; say(output=0) if r['input'] == 1 else {interrupt}")
    code, result = run(adapter, "--junit", str(tmp_path / "junit.xml"))
    assert (code, get_counts(result)) == (1, (0, 1, 0))
    assert "<failure" in (tmp_path / "junit.xml").read_text()


def test_wrong_state_is_reported_with_its_rule_and_key(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setattr("sequencer.execution.atomicity.meters.Meters.add", lambda *_: None)
    assert main(["conformance", "--handler", "execution_transfers"]) == 1
    assert "A54: the state_root of namespace 0 (system) differs at the key meter/" in capsys.readouterr().out
