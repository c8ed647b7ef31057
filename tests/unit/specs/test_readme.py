"""The README and its neighbours describe what is there: folders, commands, scripts."""

from __future__ import annotations

import argparse
import ast
import re
import shlex

import pytest

from sequencer.cli.common import CommandError
from sequencer.cli.main import COMMANDS, build_parser, load_command
from tests.support.repository import ROOT
from tests.unit.specs.markdown import get_section, read_document, read_fenced, read_tables, strip_code

README = read_document("README.md")
_PROMPT = re.compile(r"^\$ (?:uv run )?sequencer (.+?)(?: +#.*)?$", re.MULTILINE)


def get_first_sentence(path: str) -> str:
    """Return the first line of a Python file's docstring, without its full stop."""
    docstring = ast.get_docstring(ast.parse((ROOT / path).read_text())) or ""
    return docstring.partition("\n")[0].rstrip(".")


def get_packages() -> list[str]:
    """Return the folders of all packages that a newcomer meets: `p2p`, and the parts of `sequencer`."""
    parts = sorted(path.parent for path in (ROOT / "sequencer").glob("*/__init__.py"))
    return ["sequencer", *(str(part.relative_to(ROOT)) for part in parts), "p2p"]


def read_map(text: str) -> dict[str, str]:
    """Return folder → what the map says of it."""
    (rows,) = read_tables(get_section(text, "Map"))
    return {strip_code(row[0]).rstrip("/"): row[1] for row in rows}


def find_map_differences(text: str) -> list[str]:
    """Return the packages of which the map says nothing, or something else than their docstring."""
    described = read_map(text)
    return [
        package for package in get_packages() if described.get(package) != get_first_sentence(f"{package}/__init__.py")
    ]


def get_readme_commands(text: str) -> list[str]:
    """Return every `sequencer …` command line that a console block shows."""
    return [command for block in read_fenced(text, "console") for command in _PROMPT.findall(block)]


def parse_command(line: str) -> argparse.Namespace:
    """Parse a command line as `sequencer` would, without running it; `CommandError` if it is wrong."""
    words = shlex.split(line)
    module = load_command(words[0]) if words[0] in COMMANDS else None
    return build_parser(words[0], module).parse_args(words)


@pytest.mark.parametrize("line", get_readme_commands(README))
def test_readme_command_is_one_that_the_program_takes(line: str) -> None:
    """Command and options that the README shows exist."""
    parse_command(line)


def test_planted_wrong_command_in_the_readme_is_found() -> None:
    """Control: an option that does not exist is seen."""
    (line,) = get_readme_commands("```console\n$ uv run sequencer devnet --no-such-option\n```\n")
    with pytest.raises(CommandError):
        parse_command(line)


@pytest.mark.parametrize("command", sorted(COMMANDS))
def test_every_command_has_help(command: str) -> None:
    """`--help` of each command answers and ends well."""
    with pytest.raises(SystemExit) as ended:
        parse_command(f"{command} --help")
    assert ended.value.code == 0
