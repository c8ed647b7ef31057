"""Commands shown in the README, the contributing guide and docs/ are accepted by the real CLI."""

import re
import shlex
from contextlib import suppress
from itertools import takewhile

import pytest
import typer

from tests.support.cli import parse_arguments
from tests.support.repository import ROOT

DOCUMENTS = sorted([ROOT / "README.md", *ROOT.glob("CONTRIBUTING.md"), *ROOT.glob("docs/**/*.md")])


def find_commands(text: str) -> list[list[str]]:
    """Return the arguments of each `sequencer` command in a document's shell blocks."""
    commands = []
    for language, block in re.findall(r"^ *```(console|sh|bash|shell)\n(.*?)```", text, re.MULTILINE | re.DOTALL):
        prompt = r"\w*\$ " if language == "console" else ""
        pattern = rf"(?:^ *{prompt}|&& )(?:uv run )?sequencer ([^&\n]+)"
        for line in re.findall(pattern, block.replace("\\\n", " "), re.MULTILINE):
            commands.append(list(takewhile(lambda word: word not in ("|", ">"), shlex.split(line, comments=True))))
    return commands


@pytest.mark.parametrize(
    "arguments",
    [
        pytest.param(arguments, id=f"{path.name}: {' '.join(arguments)}")
        for path in DOCUMENTS
        for arguments in find_commands(path.read_text())
    ],
)
def test_documented_command_parses(arguments: list[str]) -> None:
    with suppress(typer.Exit):  # Raised by --help.
        parse_arguments(arguments)


@pytest.mark.parametrize(
    "line", ["devnet --no-such-option", "no-such-command", "bundle no-such-command", "node config check"]
)
def test_invalid_documented_command_is_detected(line: str) -> None:
    (arguments,) = find_commands(f"```console\n$ uv run sequencer {line}  # comment\nsome output\n```\n")
    with pytest.raises(typer.TyperException):
        parse_arguments(arguments)
