"""Links, file paths and rule ids in documents and code refer to things that exist."""

import re
from string import ascii_uppercase

import pytest

from sequencer_spec.generators.requirements import CORE, read_sections
from sequencer_spec.types.extension import Extension
from tests.support.repository import ROOT, get_sources, get_tracked
from tests.unit.specs.markdown import split_sections

DOCUMENTS = [name for name in get_tracked() if name.endswith(".md")]
RULES = [section.id for section in read_sections() if " · " in section.title]
RULE_ID = re.compile(r"(?<![A-Za-z0-9])[A-Z][1-9]\d*[b-z]?(?![A-Za-z0-9])")
NOT_RULES = {"P50", "P99", "U16", "U32", "U64", "U128", "P256", "X25519", "X509", "F401", "I32s"}
"""Percentiles, integer types, curves, the standard of certificates, a code of the linter and a format of `struct`."""


def find_rules(text: str) -> set[str]:
    return set(RULE_ID.findall(text)) - NOT_RULES


def find_cited_rules(*directories: str) -> set[str]:
    return {rule for name in directories for path in get_sources(name) for rule in find_rules(path.read_text())}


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
    named = set(re.findall(r"`(\w+Checker)`", (ROOT / "specs/node/simulator.md").read_text()))
    source = "".join(path.read_text() for path in get_sources("sequencer/testing/simulation"))
    assert named
    assert named <= set(re.findall(r"class (\w+)", source))


def is_marked_for_extensions(line: str) -> bool:
    marker = re.search(r"\*\*\[([a-z, -]+)\]\*\*", line)
    return marker is not None and set(marker[1].split(", ")) <= set(Extension)


@pytest.mark.parametrize("name", [name for name in DOCUMENTS if name.startswith("specs/core/")])
def test_core_document_refers_to_other_documents_only_on_lines_marked_for_an_extension(name: str) -> None:
    path = ROOT / name
    text = "\n".join(line for line in path.read_text().splitlines() if not is_marked_for_extensions(line))
    other_rules = {section.id for section in read_sections() if section.scope != CORE}
    assert find_rules(text) & other_rules == set()
    assert re.findall(r"\]\((\.\./[^)]*\.md)", text) == []


def test_rule_ids_are_unique() -> None:
    assert len(RULES) == len(set(RULES))


def test_rules_cited_in_code_are_exactly_those_specified() -> None:
    assert find_cited_rules("sequencer", "p2p", "scripts", "tests") == set(RULES)


def test_rules_cited_in_the_executable_specification_exist() -> None:
    assert find_cited_rules("specs/sequencer_spec") - set(RULES) == set()


@pytest.mark.parametrize("name", DOCUMENTS)
def test_rules_cited_in_document_exist(name: str) -> None:
    assert find_rules((ROOT / name).read_text()) - set(RULES) == set()


@pytest.mark.parametrize("ending", ["9", "61", "123", "14c", "2z"])
def test_citation_is_found_with_any_letter_number_and_suffix(ending: str) -> None:
    ids = {letter + ending for letter in ascii_uppercase}
    assert find_rules(f"# ({', '.join(ids)})") == ids
