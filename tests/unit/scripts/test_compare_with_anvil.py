"""Random programs behave as they do on anvil, and the comparison notices when they do not."""

import pytest

from scripts.compare_with_anvil import PRECOMPILES, compare
from tests.support.tools import TOOL_PATH, needs_foundry

pytestmark = [pytest.mark.release, needs_foundry]


@pytest.fixture(autouse=True)
def _anvil_on_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", TOOL_PATH)


def test_A33_random_programs_agree_with_anvil_and_use_every_feature() -> None:
    differences, features = compare(range(200))

    assert differences == {}
    kinds = [
        "CALL",
        "CALLCODE",
        "DELEGATECALL",
        "STATICCALL",
        "CREATE",
        "CREATE2",
        "SELFDESTRUCT",
        "depth of 3 or more",
    ]
    results = ["success", "failure", "revert", "halt", "logs", "storage", "CLZ"]
    assert features.keys() == {*kinds, *results, *(f"precompile {address:#05x}" for address in PRECOMPILES)}


def test_engine_that_loses_its_changes_differs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sequencer.vm.extensions.ethereum.engine._apply_change", lambda *_: None)
    differences, _ = compare(range(20))
    assert differences
