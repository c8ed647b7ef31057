"""Every requirement has a check that exists, and the generated table is current."""

import re

import pytest

from sequencer.testing.conformance.peer.cases import CASES as PEER_CASES
from sequencer_spec.generators.coverage import read_coverage
from sequencer_spec.generators.requirements import CORE
from sequencer_spec.types.extension import Extension
from tests.support.repository import ROOT

COVERAGE = read_coverage()
COMBINATIONS: dict[str, list[str]] = {
    CORE: [
        "A21.3",  # Only an extension lets a bundle commit without a verdict.
        *("A9f.2", "A14n.3"),  # Only an extension has an external rollup without versions, or a VM that ignores keys.
    ],
    Extension.STAKING: ["K4.3"],  # Stake is held until the L1 has anchored its epochs.
    Extension.DIRECTORY: [
        # These concern registration, which implies every kind of rollup (N1).
        *("A50.2", "A51.3"),
        *("A53.1", "A53.2", "A53.3", "A53.4", "A53.5", "A53.6", "A53.7", "A53.8", "A53.9"),
    ],
    Extension.UPGRADES: ["U5.1", "U5.2", "U5.3"],  # A recovery hands over the contract on the L1.
    Extension.ENCRYPTION: [
        "H4.4",  # An encrypted bundle cannot be forced through the L1.
        *("H5.3", "H5.4"),  # These concern the markers of Ethereum transactions.
        "H8.3",  # This concerns the gas of secured rollups.
    ],
    Extension.BRIDGE: [
        *("B4.11", "B8.6", "B8.7"),  # These concern Ethereum transactions that are held back or forced.
        *("B5.2", "B11.1", "B11.2", "B11.3", "S2b.1"),  # These concern the deposits and claims of EVM rollups.
    ],
    Extension.ETHEREUM: ["A57.3"],  # The courier pays the advance on a geth rollup.
    Extension.DEVELOPMENT: ["A44b.2"],  # A network with an L1 refuses some controls.
    Extension.EXECUTION_CLIENTS: ["A38e.1"],  # A geth rollup admits Ethereum transactions.
    Extension.SECURED_ROLLUPS: [
        "W3.2",  # A wrapper carries Ethereum transactions.
        "W7.6",  # A withdrawal goes to the L1.
        *("W14.1", "W14.2", "W14.3"),  # These concern ether from the L1 on an EVM rollup.
    ],
}
"""The requirements of each extension that apply only together with another extension."""


def test_every_requirement_is_covered_and_every_cited_id_exists() -> None:
    assert (COVERAGE.list_uncovered(), COVERAGE.list_unknown()) == ([], [])


@pytest.mark.parametrize("scope", [CORE, *Extension])
def test_requirement_with_a_binding_case_has_one_that_needs_no_further_extension(scope: str) -> None:
    with_vector = COVERAGE.vectors.keys() & COVERAGE.list_in_scope(scope)
    assert with_vector - COVERAGE.tested_alone == set(COMBINATIONS.get(scope, ()))


def test_each_check_on_a_received_message_has_a_core_requirement_with_a_binding_case() -> None:
    document = (ROOT / "specs/core/messages.md").read_text()
    table = document.split("| Message | Check | Requirements |\n|---|---|---|\n")[1].partition("\n\n")[0]
    core = set(COVERAGE.list_in_scope(CORE))
    tested = core & COVERAGE.tested_alone
    tested |= {f"{rule}†" for case in PEER_CASES for rule in case.rules if rule in core}
    for row in table.splitlines():
        cited = set(row.split("|")[3].split())
        assert cited, row
        assert cited <= tested, row


def test_coverage_table_is_current() -> None:
    is_current = COVERAGE.render() == (ROOT / "specs/coverage.md").read_text()
    assert is_current, "run `python -m sequencer_spec.generators`"


def exists(check: str) -> bool:
    kind, _, name = check.partition(": ")
    if kind == "simulator":
        return (ROOT / "sequencer/testing/simulation" / f"{name}.py").exists()
    path, _, test = name.partition("::")
    return (ROOT / path).is_file() and re.search(rf"def {re.escape(test)}\(", (ROOT / path).read_text()) is not None


def test_named_tests_and_simulator_checks_exist() -> None:
    assert [check for check in COVERAGE.checks.values() if not check.startswith("rpc: ") and not exists(check)] == []
