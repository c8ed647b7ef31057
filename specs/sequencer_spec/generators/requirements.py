"""Extract the requirements from the documents: `python -m sequencer_spec.generators.requirements [PREFIX]`.

A requirement is a sentence that contains MUST. Its id is that of its section and its position there, such as `A8.2`. A
section without a rule id is named after its document and heading, such as `encoding#merkle-lists`.
"""

import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from string import ascii_lowercase

SPECS = Path(__file__).parents[2]
"""The directory `specs` of a checkout."""
CORE = "core"
THIS_NODE = "node"
_DIRECTORIES = (CORE, "extensions", THIS_NODE)

_HEADING = re.compile(r"^#{1,3} (.+)$", re.MULTILINE)
_CODE_BLOCK = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
_BLOCK_START = re.compile(r"\n\s*\n|\n\s*(?:[-*]|\d+\.) |\n(?=\|)")
_SENTENCE_END = re.compile(r"(?<=\.) (?=[A-Z`*])")


@dataclass(frozen=True)
class Section:
    """The text under one heading."""

    id: str
    path: PurePosixPath
    """The file, relative to `SPECS`."""
    title: str
    requirements: dict[str, str]
    """The sentences by id."""

    @property
    def document(self) -> str:
        """The name of the file without its suffix."""
        return self.path.stem

    @property
    def scope(self) -> str:
        """`CORE`, `THIS_NODE`, or the name of the extension to which the section belongs."""
        directory, name, *_ = self.path.parts
        if directory in (CORE, THIS_NODE):
            return directory
        return name.removesuffix(".md")


def list_names(identifier: str) -> set[str]:
    """Return the names that select a requirement or a section. Those of `A14b.1` are itself, `A14b` and `A14`."""
    section = identifier.partition(".")[0]
    if "#" in section:
        return {identifier, section}
    return {identifier, section, section.rstrip(ascii_lowercase)}


def list_documents() -> list[Path]:
    """Return the normative documents: those of the core, then those of the extensions, and then this node's."""
    paths = []
    for directory in _DIRECTORIES:
        paths += sorted((SPECS / directory).rglob("*.md"))
    return [path for path in paths if path.stem != "README"]


def read_sections() -> Iterator[Section]:
    """Yield the sections of all normative documents in order."""
    for path in list_documents():
        relative = PurePosixPath(path.relative_to(SPECS).as_posix())
        _, *parts = _HEADING.split(_CODE_BLOCK.sub("", path.read_text()))
        for title, body in zip(parts[::2], parts[1::2], strict=True):
            rule, is_rule, _ = title.partition(" · ")
            name = rule if is_rule else path.stem + "#" + re.sub(r"\W+", "-", title.lower()).strip("-")
            blocks = (
                " ".join(block.split()).removeprefix("- ").removeprefix("* ") for block in _BLOCK_START.split(body)
            )
            musts = [sentence for block in blocks for sentence in _SENTENCE_END.split(block) if "MUST" in sentence]
            yield Section(name, relative, title, {f"{name}.{number}": text for number, text in enumerate(musts, 1)})


if __name__ == "__main__":
    prefix = "".join(sys.argv[1:2])
    for section in read_sections():
        for requirement, sentence in section.requirements.items():
            if requirement.startswith(prefix) or section.document == prefix:
                print(requirement, sentence)
