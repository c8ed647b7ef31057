"""`sequencer conformance --peer` with this node, its mutants, and programs that are no validators."""

import json
import re
import shlex
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, TypeAlias

import pytest

from sequencer.cli.main import main
from sequencer.testing.conformance.peer.cases import CASES
from sequencer.testing.conformance.peer.chain import make_network
from tests.support.repository import ROOT
from tests.support.terminal import Terminal
from tests.support.tools import needs_node

pytestmark = pytest.mark.release
Run: TypeAlias = Callable[..., Any]
MUTATED_NODE = """
import os, sys
from sequencer.cli.main import main
home = ["--home", os.path.dirname(sys.argv[2])]
sys.exit(main(["node", "config", "set", "devnet.mutant", sys.argv[1], *home]) or main(["node", *home]))
"""
LAZY_NODE = """
import os, sys
from p2p.connection import PeerConnection
from sequencer.cli.main import main
open_stream = PeerConnection.open_stream
async def open_lazily(connection, *protocols):
    if "/data/" in protocols[0]:
        print("the data stream awaits its first write", flush=True)
        return connection.muxer.open_stream()
    return await open_stream(connection, *protocols)
PeerConnection.open_stream = open_lazily
sys.exit(main(["node", "--home", os.path.dirname(sys.argv[1])]))
"""
CLOSING_SERVER = """
import json, socket, sys
node = json.load(open(sys.argv[1]))
server = socket.create_server(("127.0.0.1", int(node["validators"][node["name"]]["votes"].split("/")[4])))
while True:
    server.accept()[0].close()
"""


@pytest.fixture
def run(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]) -> Iterator[Run]:
    """Yield a function that tests a command and returns the JSON report."""

    def run_command(command: list[str], *options: str) -> Any:
        status = main(["conformance", "--json", "--peer", shlex.join(command), *options])
        report = json.loads(capsys.readouterr().out)
        assert status == (0 if report["success"] else 1)
        return report

    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    monkeypatch.setenv("PATH", str(Path(sys.executable).parent), prepend=":")
    yield run_command
    assert not list(tmp_path.glob("sequencer-peer-*"))


@pytest.mark.guide("conformance", "Testing a validator")
def test_this_node_passes_with_the_command_in_the_guide(terminal: Terminal) -> None:
    report = terminal.run("--peer", "--timeout 60 --json").result
    assert (report["failures"], report["passed"]) == ([], len(CASES))


@pytest.mark.parametrize(
    ("mutant", "rule", "evidence"),
    [
        ("skipped_nullification", "V3", "got [NOTARIZE"),
        ("availability_unchecked", "V6", "got [NOTARIZE"),
        ("finalize_after_nullify", "V12", "the node has exited"),  # It stops before it sends the second vote.
        ("proposal_unjustified", "P3", "wrong justification"),
        ("closing_flag_unchecked", "E3", "got [NOTARIZE"),
    ],
)
def test_mutant_fails_its_rule_and_passes_another(run: Run, mutant: str, rule: str, evidence: str) -> None:
    report = run([sys.executable, "-c", MUTATED_NODE, mutant], "--rule", rule, "--rule", "O5d", "--timeout", "60")
    (failure,) = report["failures"]
    assert rule in failure["rules"]
    assert all(text in failure["message"] for text in (evidence, "val1 -> node: ", "node -> val1: "))
    assert report["rules"]["O5d"]["passed"] == 1


@needs_node
def test_peer_that_echoes_votes_passes_the_greeting_but_fails_to_vote_on_its_own(run: Run) -> None:
    rules = ("--rule", "messages#hello.1", "--rule", "V1", "--rule", "T2")
    report = run(["node", str(ROOT / "tests/integration/p2p/js/voter.mjs")], *rules, "--timeout", "1")
    assert (report["passed"], [each["rules"][0] for each in report["failures"]]) == (1, ["V1", "T2"])
    assert "in vain for a NOTARIZE vote" in report["failures"][0]["message"]


def test_program_that_exits_fails_once_with_its_output(run: Run) -> None:
    report = run([sys.executable, "-c", "raise SystemExit('no ' + 'luck')"])
    assert (report["failed"], report["skipped"]) == (1, len(CASES) - 1)
    assert "no luck" in report["failures"][0]["message"]


def test_script_without_an_interpreter_fails_with_the_remedy(run: Run, tmp_path: Path) -> None:
    (script := tmp_path / "node").touch(0o700)
    message = run([str(script)])["failures"][0]["message"]
    assert ("#!" in message, "Traceback" in message) == (True, False)


def test_program_that_does_not_speak_libp2p_fails_with_the_dial_error(
    run: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("sequencer.testing.conformance.peer.session.START_SECONDS", 3)
    report = run([sys.executable, "-c", CLOSING_SERVER], "--timeout", "5")
    assert "the last dial failed: " in report["failures"][0]["message"]


def test_node_that_does_not_negotiate_its_data_stream_fails_with_that_stream_and_its_output(run: Run) -> None:
    (failure,) = run([sys.executable, "-c", LAZY_NODE], "--rule", "p2p#streams.5")["failures"]
    summary, *details = failure["message"].splitlines()
    assert "has not opened its data stream (/sequencer/data/" in summary
    assert any("the data connection ended" in line for line in details)
    assert "the data stream awaits its first write" in details


def test_cases_cite_only_rules_of_the_specification() -> None:
    known = set(re.findall(r"[\w#-]+(?:\.\d+)?", (ROOT / "specs/coverage.md").read_text()))
    assert {rule for case in CASES for rule in case.rules} <= known


def test_validator_under_test_needs_no_extension() -> None:
    assert not make_network(view_timeout_ms=1_000).genesis.extensions
