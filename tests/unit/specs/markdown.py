"""Read markdown as data: headings, tables under a heading, and fenced blocks by their label."""

import re
from typing import NamedTuple

from sequencer_spec.generators.requirements import list_documents
from tests.support.repository import ROOT

_HEADING = re.compile(r"(#{1,6}) +(.+?) *\Z")
_CELL_BREAK = re.compile(r"(?<!\\)\|")


class Section(NamedTuple):
    """The text between one heading and the next, of whatever level."""

    level: int
    title: str
    lines: tuple[str, ...]


def read_document(name: str) -> str:
    """Return the text of a document, by its path from the root."""
    return (ROOT / name).read_text()


def split_sections(text: str) -> list[Section]:
    """Return the sections of a document in order; a `#` inside a fenced block is not a heading."""
    sections: list[Section] = []
    lines: list[str] = []
    level = 0
    title = ""
    is_fenced = False
    for line in text.splitlines():
        if line.startswith("```"):
            is_fenced = not is_fenced
        found = None if is_fenced else _HEADING.match(line)
        if found:
            sections.append(Section(level, title, tuple(lines)))
            level = len(found[1])
            title = found[2]
            lines = []
        else:
            lines.append(line)
    return [*sections, Section(level, title, tuple(lines))]


def get_section(text: str, title: str) -> Section:
    """Return the one section with this title."""
    (section,) = [section for section in split_sections(text) if section.title == title]
    return section


def read_tables(section: Section) -> list[list[list[str]]]:
    """Return the tables of a section, each as rows of cells without the header."""
    tables: list[list[list[str]]] = []
    rows: list[list[str]] = []
    for line in (*section.lines, ""):
        if line.startswith("|"):
            rows.append([cell.strip() for cell in _CELL_BREAK.split(line)[1:-1]])
        elif rows:
            tables.append(rows[2:])
            rows = []
    return tables


def read_extended_table(title: str) -> list[list[str]]:
    """Return the rows of the core's table under a heading, and those that the extensions add under the same one."""
    rows = []
    for path in list_documents():
        for section in split_sections(path.read_text()):
            if section.title == title:
                (table,) = read_tables(section)
                rows += table
    return rows


def read_fenced(text: str, label: str) -> list[str]:
    """Return the contents of all fenced blocks whose info string is `label`."""
    return re.findall(rf"^```{re.escape(label)}\n(.*?)^```$", text, re.MULTILINE | re.DOTALL)


def read_hex(text: str, label: str) -> bytes:
    """Return the bytes of the one block ```hex `label`, ignoring whitespace and comments."""
    (block,) = read_fenced(text, f"hex {label}")
    return bytes.fromhex("".join(re.sub(r"#.*", "", block).split()))


def strip_code(cell: str) -> str:
    """Return a table cell without its backticks."""
    return cell.strip("`")
