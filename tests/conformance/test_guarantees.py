"""The rules behind every guarantee have checks that bind all implementations (specs/guarantees.toml)."""

import re
import tomllib

import pytest

from sequencer.testing.conformance.peer.cases import CASES
from tests.conformance.test_coverage import COVERAGE
from tests.support.repository import ROOT

MAPPING = tomllib.loads((ROOT / "specs/guarantees.toml").read_text())
RULES = {guarantee: names.split() for guarantee, names in MAPPING["rules"].items()}
PROTOCOL = set(COVERAGE.list_protocol())
NAMED = [name for names in RULES.values() for name in names]
INVARIANTS = {requirement for requirement in PROTOCOL if requirement.startswith("I")}
DERIVED = INVARIANTS.difference(COVERAGE.list_requirements([name for name in NAMED if name.startswith("I")]))
GUARANTEED = PROTOCOL.intersection(COVERAGE.list_requirements(NAMED)) - DERIVED


def test_mapping_has_exactly_the_guarantees_of_the_page() -> None:
    page = (ROOT / "docs/guarantees.md").read_text()
    row_titles = re.findall(r"^\| \*\*(.+?)\*\* \|", page, re.MULTILINE)
    assert row_titles == list(RULES)


@pytest.mark.parametrize("guarantee", RULES)
def test_guarantee_names_existing_rules_and_has_binding_vectors(guarantee: str) -> None:
    assert [name for name in RULES[guarantee] if not COVERAGE.list_requirements([name])] == []
    assert COVERAGE.vectors.keys() & COVERAGE.list_requirements(RULES[guarantee])


def test_every_numbered_rule_of_a_public_network_is_behind_a_guarantee() -> None:
    numbered = {requirement for requirement in PROTOCOL if "#" not in requirement}
    assert numbered.difference(GUARANTEED, DERIVED, COVERAGE.list_in_scope("development")) == set()


def test_requirement_behind_a_guarantee_has_either_a_binding_check_or_a_reason() -> None:
    by_peer = {rule for case in CASES for rule in case.rules}
    by_client = {rule for rule, check in COVERAGE.checks.items() if "tests/conformance/test_client.py" in check}
    unbound = {requirement for group in MAPPING["unbound"] for requirement in group["ids"].split()}
    assert GUARANTEED.difference(COVERAGE.vectors, by_peer, by_client) == unbound
