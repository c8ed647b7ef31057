"""Links, file paths and rule ids in documents and code refer to things that exist."""

from __future__ import annotations

import ast
import re

import pytest

from sequencer_spec.generators.requirements import read_sections
from tests.support.repository import ROOT, get_sources, get_tracked
from tests.unit.specs.markdown import split_sections

DOCUMENTS = [name for name in get_tracked() if name.endswith(".md")]
RULE_ID = re.compile(r"(?<![A-Za-z0-9])[GLPVCFTODREXAIKBSHW][1-4]?\db?(?![A-Za-z0-9])")  # P50 and P99 are percentiles.
RULES = [section.id for section in read_sections() if RULE_ID.fullmatch(section.id)]


def find_cited_rules(*directories: str) -> set[str]:
    return {rule for name in directories for path in get_sources(name) for rule in RULE_ID.findall(path.read_text())}


@pytest.mark.parametrize("name", DOCUMENTS)
def test_links_and_source_paths_in_document_exist(name: str) -> None:
    text = (ROOT / name).read_text()
    paths = [(ROOT / name).parent / link for link in re.findall(r"\[[^\]]*\]\(([^)#:]+)(?:#[^)]*)?\)", text)]
    paths += [ROOT / path for path in re.findall(r"`((?:sequencer|p2p|scripts|tests)/[\w/]*(?:\.py|/))`", text)]
    assert [path for path in paths if not path.exists()] == []


@pytest.mark.parametrize("name", DOCUMENTS)
def test_links_to_sections_name_existing_headings(name: str) -> None:
    path = ROOT / name
    for link, anchor in set(re.findall(r"\]\(([^)#:]+\.md)?#([^)]+)\)", path.read_text())):
        sections = split_sections((path.parent / (link or path.name)).read_text())
        anchors = {re.sub(r"[^\w -]", "", section.title.lower()).replace(" ", "-") for section in sections}
        assert anchor in anchors, f"{link}#{anchor}"


def test_checkers_named_in_the_invariants_exist() -> None:
    named = set(re.findall(r"`(\w+Checker)`", (ROOT / "specs/core/invariants.md").read_text()))
    source = "".join(path.read_text() for path in get_sources("sequencer/testing/simulation"))
    assert named
    assert named <= set(re.findall(r"class (\w+)", source))


def test_rule_ids_are_unique() -> None:
    assert len(RULES) == len(set(RULES))


def test_rules_cited_in_code_are_exactly_those_specified() -> None:
    assert find_cited_rules("sequencer", "p2p", "scripts", "tests") == set(RULES)


def test_every_function_of_the_executable_specification_cites_a_rule_a_section_or_a_standard() -> None:
    prose = "".join(path.read_text() for path in ROOT.glob("specs/**/*.md"))
    titles = re.findall(r"^#+ (.+)", prose, re.MULTILINE) + re.findall(r"\*\*(.+?)\.?\*\*", prose)
    citable = {*(section.id for section in read_sections()), *titles}

    uncited = set()
    for path in get_sources("specs/sequencer_spec"):
        if path.relative_to(ROOT / "specs/sequencer_spec").parts[0] in ("generators", "draws"):
            continue
        for node in ast.walk(ast.parse(path.read_text())):
            if isinstance(node, ast.FunctionDef):
                docstring = " ".join((ast.get_docstring(node) or "").split())
                citations = re.findall(r"(?:\(|, )([A-Z]\d+b?)\b", docstring) + re.findall(r'"(.+?)"', docstring)
                if citable.isdisjoint(citations) and not re.search(r"(EIP-|RFC )\d", docstring):
                    uncited.add(node.name)

    assert uncited == {"require", "pack_u64", "divide_rounding_up"}  # These only define notation.
