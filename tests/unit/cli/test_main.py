"""Help, exit codes, error reporting and output formatting common to all commands."""

import io
import json
import os
import re
import subprocess
import sys
from pathlib import Path
from typing import Annotated, Literal

import pytest
import typer
from typer.core import TyperCommand

from sequencer import __version__
from sequencer.api.plain_values import PlainValueCommand
from sequencer.cli.common import get_reason, run_guarded
from sequencer.cli.main import main
from sequencer.cli.output import print_lines, print_result
from sequencer.protocol.errors import DecodeError, LocalError, SequencerError, StoreError, VerificationError
from tests.support.cli import list_commands

SLOW_IMPORTS = {"trio", "libp2p", "httpx", "starlette", "h11", "nacl", "cryptography", "pyrsistent", "psutil"}
SLOW_IMPORTS |= {"pydantic", "rich", "pytest"}


def find_slow_imports(commands: list[list[str]]) -> set[str]:
    """Run commands in a fresh interpreter and return the slow modules that they loaded."""
    program = f"import sys; from sequencer.cli.main import main; list(map(main, {commands!r})); print(*sys.modules)"
    result = subprocess.run([sys.executable, "-c", program], capture_output=True, text=True, timeout=60, check=True)
    return SLOW_IMPORTS.intersection(result.stdout.splitlines()[-1].split())


def test_help_loads_no_slow_modules() -> None:
    # typer converts the paths of `sequencer node` before it shows the help of a command below it.
    assert find_slow_imports([[*path, "--help"] for path in list_commands()]) <= {"pydantic"}


def test_short_commands_load_only_the_slow_modules_of_the_sdk() -> None:
    node = ["--rpc", "http://127.0.0.1:1"]
    commands = [["status", *node], ["account", "send", "--to", "bob", "--amount", "1", "--nonce-key", "2", *node]]
    assert find_slow_imports(commands) == {"trio", "h11", "nacl", "cryptography"}


def test_fault_command_loads_no_slow_modules(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_RUNTIME_DIR", str(tmp_path))
    assert find_slow_imports([["fault", "pause", "val0"]]) == set()


@pytest.mark.parametrize("value", ["0", "1", "007", "16", "17", "-1", "+3", "1.0", "", "\u0663", "9" * 30, "core"])
def test_plain_values_get_the_results_and_the_errors_of_typer(value: str) -> None:
    def command(
        text: str | None = None,
        texts: list[str] | None = None,
        choice: Literal["core", "1"] | None = None,
        number: Annotated[int, typer.Option(min=1, max=16)] = 1,
        digit: Annotated[str, typer.Option(pattern="^[0-9]$")] = "1",
    ) -> None: ...

    def parse(cls: type[TyperCommand], option: str) -> object:
        app = typer.Typer(add_completion=False)
        app.command(cls=cls)(command)
        try:
            return typer.main.get_command(app).make_context("command", [f"{option}={value}"]).params
        except typer.TyperException as error:
            return error.format_message()

    for option in ("--text", "--texts", "--choice", "--number", "--digit"):
        assert parse(PlainValueCommand, option) == parse(TyperCommand, option)


@pytest.mark.parametrize(
    ("is_terminal", "variable", "expected"),
    [(True, "OTHER", "\x1b[31m\x1b[1mstop\x1b[0m\n"), (True, "NO_COLOR", "stop\n"), (False, "OTHER", "stop\n")],
)
def test_only_a_terminal_gets_colours(
    is_terminal: bool, variable: str, expected: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(os, "environ", {variable: "1"})
    stream = io.StringIO()
    stream.isatty = lambda: is_terminal
    print_lines(["stop"], "bold red", stream)
    assert stream.getvalue() == expected


@pytest.mark.parametrize("path", list(list_commands()), ids=" ".join)
def test_every_command_has_whole_and_plain_help(path: tuple[str, ...], capsys: pytest.CaptureFixture[str]) -> None:
    assert main([*path, "--help"]) == 0
    text = capsys.readouterr().out
    assert text.startswith(" ".join(["Usage: sequencer", *path]))
    assert not re.search(r"(?m)[a-z]\.\.\.$", text), "a description is cut off"
    assert not re.search(r"<(str|int|float|path|list)\b", text), "a Python type is shown"
    assert not re.search(r"[{}a-z]|\[\[", text.splitlines()[0].partition("[OPTIONS]")[2].replace("0x", ""))


@pytest.mark.parametrize("group", sorted({path[:-1] for path in list_commands()}), ids=" ".join)
def test_help_lists_each_command_in_one_section(group: tuple[str, ...], capsys: pytest.CaptureFixture[str]) -> None:
    main([*group, "--help"])
    listed = re.findall(r"(?m)^  (\w\S*)", capsys.readouterr().out.partition("Options:")[2])
    assert sorted(listed) == sorted(path[-1] for path in list_commands() if path and path[:-1] == group)


@pytest.mark.parametrize(
    ("path", "entries"),
    [
        ([], ["devnet", "conformance", "fault", "new", "init"]),
        (["devnet"], ["--validators", "--misbehave", "--node", "--evm", "--l1"]),
        (["conformance"], ["--command", "--peer", "-h,", "--handler"]),
    ],
)
def test_help_begins_with_local_networks_conformance_and_faults(
    path: list[str], entries: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    main([*path, "--help"])
    listed = re.findall(r"(?m)^  (\S+)", capsys.readouterr().out.partition("Options:")[2])
    assert [entry for entry in listed if entry in entries] == entries


def test_error_whose_reason_is_a_sentence_still_has_a_code():
    assert get_reason(DecodeError("rollup", "must name a rollup of this network")) == "failed"


def test_version_is_printed(capsys: pytest.CaptureFixture[str]) -> None:
    assert (main(["--version"]), capsys.readouterr().out) == (0, f"{__version__}\n")


def test_missing_command_prints_help_to_stderr_and_exits_2(capsys: pytest.CaptureFixture[str]) -> None:
    assert main([]) == 2
    assert "Usage: sequencer" in capsys.readouterr().err


@pytest.mark.parametrize(
    "line", ["dance", "--dance", "node", "status extra", "account", "account dance", "devnet --validators x", "example"]
)
def test_usage_error_prints_one_line_and_exits_2(line: str, capsys: pytest.CaptureFixture[str]) -> None:
    assert main(line.split()) == 2
    stderr = capsys.readouterr().err
    assert (stderr.count("\n"), stderr.startswith("error: ")) == (1, True)
    assert main([*line.split(), "--json"]) == 2
    assert json.loads(capsys.readouterr().out)["error"] == "usage"


def run_failing(error: BaseException, as_json: bool = False) -> int:
    def command() -> None:
        raise error

    return run_guarded(command, as_json=as_json)


@pytest.mark.parametrize(
    ("error", "exit_code"),
    [
        (LocalError("port in use"), 2),
        (StoreError("disk full"), 2),
        (SequencerError("invalid response"), 2),
        (ConnectionRefusedError("connection refused"), 2),
        (KeyboardInterrupt(), 2),
        (VerificationError("invalid signature"), 1),
        (BaseExceptionGroup("nursery", [KeyboardInterrupt()]), 2),
        (BaseExceptionGroup("nursery", [ExceptionGroup("inner", [LocalError("port in use")])]), 2),
    ],
)
def test_expected_error_prints_one_line(
    error: BaseException, exit_code: int, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run_failing(error) == exit_code
    assert capsys.readouterr().err.count("\n") == 1


def test_unexpected_error_propagates() -> None:
    with pytest.raises(ZeroDivisionError):
        run_failing(ZeroDivisionError())


def test_json_mode_also_prints_the_error_to_stdout(capsys: pytest.CaptureFixture[str]) -> None:
    run_failing(LocalError("no home"), as_json=True)
    assert capsys.readouterr().out == '{"error":"failed","message":"no home"}\n'


def test_piped_output_is_not_wrapped_styled_or_parsed_as_markup(capsys: pytest.CaptureFixture[str]) -> None:
    value = "[bold] legs[1] :smile: " * 100 + "end"
    print_result({"reason": value})
    assert capsys.readouterr().out == f"reason  {value}\n"


def test_closed_stdout_exits_2_without_a_traceback() -> None:
    reader, writer = os.pipe()
    os.close(reader)
    with open(writer, "wb") as stdout:
        command = [sys.executable, "-m", "sequencer", "--help"]
        result = subprocess.run(command, stdout=stdout, stderr=subprocess.PIPE, timeout=60, check=False)
    assert (result.returncode, result.stderr) == (2, b"")


@pytest.mark.parametrize("redirection", ["2>&-", "2</dev/null"])
def test_unwritable_stderr_changes_neither_the_result_nor_the_exit_code(redirection: str) -> None:
    command = ["sh", "-c", f'exec "$0" -m sequencer dance --json {redirection}', sys.executable]
    result = subprocess.run(command, capture_output=True, timeout=60, check=False)
    assert (result.returncode, json.loads(result.stdout)["error"]) == (2, "usage")


def test_path_that_the_locale_cannot_encode_is_printed_escaped(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PYTHONIOENCODING", "ascii")
    command = [sys.executable, "-m", "sequencer", "init", "--home", str(tmp_path / "é"), "--validators", "a=a:21000"]
    assert rb"\xe9" in subprocess.run(command, capture_output=True, timeout=60, check=True).stdout
