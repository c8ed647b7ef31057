"""Every command of the guides belongs to a test that runs it, and a command that misbehaves fails that test."""

import ast
import re
from pathlib import Path

import pytest

from sequencer.vm.registry import BUILTIN_VMS
from tests.support.guides import EXEMPTIONS, GUIDES, Step, list_steps, parse_steps
from tests.support.repository import get_sources
from tests.support.terminal import Terminal
from tests.unit.specs.markdown import get_section, read_tables, strip_code

SAMPLE = """
# One
```console
a$ WORD=$(echo hi)  # a comment
$ cat <<'END'
$ text
END
…text
```
## Two
  ```sh
  for each in 1 2; do
      test $WORD = \\
          hi
  done
  false
  ```
"""


def test_every_command_of_the_guides_is_run_by_a_test_or_exempt() -> None:
    sources = "".join(path.read_text() for path in get_sources("tests"))
    markers = [ast.literal_eval(f"[{each}]") for each in re.findall(r"(?ms)^@pytest.mark.guide\((.*?)\)$", sources)]
    tested = {(name, step) for name, *parts in markers for step in list_steps(name, *parts)}
    untested = [(name, step.command) for name in GUIDES for step in list_steps(name) if (name, step) not in tested]
    assert untested == [], "run these commands as tests/support/terminal.py describes"


@pytest.mark.parametrize(("name", "part"), list(EXEMPTIONS))
def test_exemption_applies_to_a_command(name: str, part: str) -> None:
    assert any(step.is_in(part) for step in parse_steps(GUIDES[name].read_text()))


def test_documented_operations_match_the_vms() -> None:
    (table,) = read_tables(get_section(GUIDES["bundles"].read_text(), "Operations and their outputs"))
    for vm, definition in BUILTIN_VMS.items():
        assert {strip_code(row[1]) for row in table if vm in row[0]} == definition.operations.keys()


def test_blocks_are_split_into_hosts_commands_and_output() -> None:
    assert list(parse_steps(SAMPLE)) == [
        Step("One", "a", "WORD=$(echo hi)"),
        Step("One", "", "cat <<'END'\n$ text\nEND", ("…text",)),
        Step("Two", "", "for each in 1 2; do\n    test $WORD = hi\ndone"),
        Step("Two", "", "false"),
    ]


def test_wrong_output_a_stale_replacement_a_failure_and_an_omission_are_detected(tmp_path: Path) -> None:
    terminal = Terminal(parse_steps(SAMPLE), tmp_path)
    terminal.follow("One", "for each")
    with pytest.raises(AssertionError, match="should print"):
        terminal.run("cat", replace={"$ text": "other"})
    with pytest.raises(AssertionError, match="is not in"):
        terminal.run("cat", replace={"absent": ""})
    with pytest.raises(AssertionError, match="false"):
        terminal.follow()
    with pytest.raises(AssertionError, match="did not run"):
        terminal.check_finished()
    terminal.run("false", code=1)
    terminal.check_finished()
