"""Read the shell commands that the guides show, and list those that no test can run."""

import re
from collections.abc import Iterator
from textwrap import dedent
from typing import NamedTuple

from tests.support.repository import ROOT
from tests.unit.specs.markdown import get_section, read_fenced, split_sections

_GUIDE_PATHS = [*sorted(ROOT.glob("docs/guides/*.md")), ROOT / "docs/operations.md", ROOT / "docs/tutorial.md"]
GUIDES = {path.stem: path for path in _GUIDE_PATHS}
DOCUMENTS = GUIDES | {"README": ROOT / "README.md"}

_NEEDS_CLUSTER = "It needs a cluster. See scripts/check_deployment."
EXEMPTIONS = {
    ("benchmarking", "The interpreter"): "It downloads a Python and replaces the environment, as .ci/run does.",
    ("geth", "go install"): "It downloads geth and compiles it for minutes, as .ci/run does.",
    ("cosmos", "go build"): "It compiles wasmd for minutes, as .ci/release does.",
    ("solidity-with-pytest", "npm install"): "It downloads the compiler, as .ci/run does.",
    ("deployment", "Running as a service"): "It needs root and systemd. See scripts/check_deployment.",
    ("deployment", "Containers"): "It needs a Docker engine. See scripts/check_deployment.",
    ("kubernetes", "Install the chart"): _NEEDS_CLUSTER,
    ("kubernetes", "Giving an executor a key"): _NEEDS_CLUSTER,
    ("kubernetes", "Growing a volume"): _NEEDS_CLUSTER,
    ("kubernetes", "kubectl "): _NEEDS_CLUSTER,
    ("kubernetes", "helm "): _NEEDS_CLUSTER,
    ("kubernetes", "Changing the image"): _NEEDS_CLUSTER,
}
"""Why no test runs a part of a guide."""

_BLOCK = re.compile(r"^ *```(console|sh|bash|shell)\b[^\n]*\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
_HERE_DOCUMENT = r".*<<'(?P<end>\w+)'\n(?:.*\n)*?(?P=end)$"
_AT_PROMPT = re.compile(rf"^(?P<host>\w*)\$ (?P<command>{_HERE_DOCUMENT}|.+)\n(?P<output>(?:(?!\w*\$ ).*\n)*)", re.M)
_IN_SCRIPT = re.compile(rf"^(?P<command>{_HERE_DOCUMENT}|[^#\n].*(?:\n(?: .*|done|fi)$)*)", re.M)


class Step(NamedTuple):
    """A command with the lines of output that the document shows for it."""

    section: str
    host: str
    """The name in the prompt, if any."""
    command: str
    output: tuple[str, ...] = ()

    def is_in(self, part: str) -> bool:
        """Return whether `part` is the title of the step's section or a piece of its command."""
        return part == self.section or part in self.command


def parse_steps(text: str) -> Iterator[Step]:
    """Yield the commands of all shell blocks, without their comments. A loop is one command."""
    for section in split_sections(text):
        for language, block in _BLOCK.findall("\n".join(section.lines)):
            pattern = _AT_PROMPT if language == "console" else _IN_SCRIPT
            joined_lines = re.sub(r"\\\n *", "", dedent(block))
            matches = [found.groupdict() for found in pattern.finditer(joined_lines)]
            assert matches, f"a {language} block in {section.title!r} has no command"
            for match in matches:
                command = re.sub(r" +# .*", "", match["command"])
                output = match.get("output", "").splitlines()
                yield Step(section.title, match.get("host", ""), command, tuple(output))


def list_steps(document: str, *parts: str) -> list[Step]:
    """Return the steps in some parts of a document, or in all of it, except for the exempt ones."""
    exempt = [part for name, part in EXEMPTIONS if name == document]
    steps = [step for step in parse_steps(DOCUMENTS[document].read_text()) if not any(map(step.is_in, exempt))]
    for part in parts:
        assert any(step.is_in(part) for step in steps), f"{document} has no command for {part!r}"
    return [step for step in steps if not parts or any(map(step.is_in, parts))]


def read_blocks(document: str, section: str, language: str) -> list[str]:
    """Return a section's code blocks in one language, such as the files that the reader is asked to save."""
    return read_fenced("\n".join(get_section(DOCUMENTS[document].read_text(), section).lines), language)
