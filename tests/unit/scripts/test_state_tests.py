"""The VM passes Ethereum's state tests, and their runner detects wrong results."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from scripts.state_tests import Json, load_tests, main, run_test
from tests.support.tools import ETHEREUM_DATA, needs_ethereum_data

pytestmark = needs_ethereum_data
DATA = ETHEREUM_DATA / "state-tests.jsonl.xz"


@pytest.fixture
def first_test() -> Json:
    return next(load_tests(DATA))


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_A33_all_state_tests_pass() -> None:
    results = [(test["name"], problem) for test in load_tests(DATA) for problem in run_test(test)]
    assert [result for result in results if result[1]] == []
    assert len(results) == 3_194


@pytest.mark.parametrize("change", [{"hash": "0x00"}, {"logs": "0x00"}, {"expectException": "any"}, {"txbytes": "0x"}])
def test_wrong_expectation_fails(first_test: Json, change: Json) -> None:
    (case,) = first_test["cases"]
    passed, failed = run_test({**first_test, "cases": [case, case | change]})
    assert passed is None
    assert failed is not None


def test_upstream_file_passes_and_fails_on_a_faulty_vm(
    first_test: Json, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    upstream = {"env": first_test["env"], "pre": first_test["pre"], "post": {"Cancun": first_test["cases"]}}
    (tmp_path / "test.json").write_text(json.dumps({"name": upstream}))
    monkeypatch.setattr("sys.argv", ["state_tests.py", str(tmp_path)])
    assert main() == 0
    monkeypatch.setattr("sequencer.vm.evm.engine._apply_change", lambda *_: None)
    assert main() == 1
