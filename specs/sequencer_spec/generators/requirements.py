"""Extract the requirements from the documents: `python -m sequencer_spec.generators.requirements [PREFIX]`.

A requirement is a sentence that contains MUST. Its id is that of its section and its position there, such as `A8.2`. A
section without a rule id is named after its document and heading, such as `objects#merkle-lists`.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

SPECS = Path(__file__).parents[2]
"""The directory `specs` of a checkout."""
INFORMATIVE = ("README", "coverage")

_HEADING = re.compile(r"^#{1,3} (.+)$", re.MULTILINE)  # Deeper headings only divide a long rule.
_CODE_BLOCK = re.compile(r"^ *```.*?^ *```", re.MULTILINE | re.DOTALL)
_BLOCK_START = re.compile(r"\n\s*\n|\n\s*(?:[-*]|\d+\.) |\n(?=\|)")
_SENTENCE_END = re.compile(r"(?<=\.) (?=[A-Z`*])")


@dataclass(frozen=True)
class Section:
    """The text under one heading."""

    id: str
    document: str
    title: str
    requirements: dict[str, str]
    """The sentences by id."""


def read_sections() -> Iterator[Section]:
    """Yield the sections of all normative documents in order."""
    for path in sorted(SPECS.glob("*.md")):
        if path.stem in INFORMATIVE:
            continue
        _, *parts = _HEADING.split(_CODE_BLOCK.sub("", path.read_text()))
        for title, body in zip(parts[::2], parts[1::2], strict=True):
            rule, is_rule, _ = title.partition(" · ")
            name = rule if is_rule else path.stem + "#" + re.sub(r"\W+", "-", title.lower()).strip("-")
            blocks = (" ".join(block.split()) for block in _BLOCK_START.split(body))
            musts = [sentence for block in blocks for sentence in _SENTENCE_END.split(block) if "MUST" in sentence]
            yield Section(name, path.stem, title, {f"{name}.{number}": text for number, text in enumerate(musts, 1)})


if __name__ == "__main__":
    prefix = "".join(sys.argv[1:2])
    for section in read_sections():
        for requirement, sentence in section.requirements.items():
            if requirement.startswith(prefix) or section.document == prefix:
                print(requirement, sentence)
