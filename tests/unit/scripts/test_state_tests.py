"""The VM passes Ethereum's state tests, and their runner detects wrong results."""

import json
from pathlib import Path

import pytest

from scripts.state_tests import Json, load_tests, main, run_test
from tests.support.tools import ETHEREUM_DATA, needs_ethereum_data

pytestmark = needs_ethereum_data
DATA = ETHEREUM_DATA / "state-tests.jsonl.xz"
P256_ADDRESS = f"0x{0x100:040x}"
CHANGED_TESTS = (
    "opc1EDiffPlaces",  # This opcode has become CLZ (EIP-7939).
    # These use MODEXP, whose price has risen (EIP-7883), or an address that has become a precompile (EIP-2537).
    "modexp",
    "ToPrecompileFrom",
    "create2callPrecompiles",
    "create2collisionSelfdestructed",
    "CREATE_AcreateB_BSuicide_BStore",
    "precompsEIP2929Cancun",
    "randomStatetest650",
    "RevertPrecompiledTouchExactOOG",
    "failed_tx_xcf416c53",
    "static_CallEcrecover0_0input",
)
"""The data has Cancun's results. These are parts of the names of tests that have other results under Osaka."""


@pytest.fixture
def first_test() -> Json:
    return next(load_tests(DATA))


@pytest.mark.release
@pytest.mark.timeout(600)
def test_A33_state_tests_pass_unless_a_rule_has_changed_since_they_were_recorded() -> None:
    passed = 0
    for test in load_tests(DATA):
        has_changed = P256_ADDRESS in test["pre"] or any(part in test["name"] for part in CHANGED_TESTS)
        for result in run_test(test):
            assert result.problem is None or has_changed or result.pays_floor, test["name"]
            passed += result.problem is None
    assert passed == 2_945


@pytest.mark.parametrize("change", [{"hash": "0x00"}, {"logs": "0x00"}, {"expectException": "any"}, {"txbytes": "0x"}])
def test_wrong_expectation_fails(first_test: Json, change: Json) -> None:
    (case,) = first_test["cases"]
    passed, failed = run_test({**first_test, "cases": [case, case | change]})
    assert passed.problem is None
    assert failed.problem is not None


def test_upstream_file_passes_and_fails_on_a_faulty_vm(
    first_test: Json, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    upstream = {"env": first_test["env"], "pre": first_test["pre"], "post": {"Osaka": first_test["cases"]}}
    (tmp_path / "test.json").write_text(json.dumps({"name": upstream}))
    monkeypatch.setattr("sys.argv", ["state_tests.py", str(tmp_path)])
    assert main() == 0
    monkeypatch.setattr("sequencer.vm.extensions.ethereum.engine._apply_change", lambda *_: None)
    assert main() == 1
