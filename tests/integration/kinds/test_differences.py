"""The list of the differences between the kinds of Ethereum rollup."""

import pytest

from tests.integration.kinds import differences
from tests.integration.kinds.chains import Json
from tests.integration.kinds.mismatches import find_mismatches
from tests.integration.kinds.random_requests import Exchange


def test_specification_has_the_table_of_the_current_list() -> None:
    assert differences.DOCUMENT.read_text() == differences.render_document(), f"run `python -m {differences.__name__}`"


@pytest.mark.parametrize(
    ("method", "expected", "actual"),
    [
        ("eth_estimateGas", {"result": "0x5208"}, {"result": "0x5209"}),
        ("eth_call", {"result": "0x"}, {"error": {"message": "out of gas"}}),
        ("eth_call", {"error": {"code": 3, "message": "out of gas"}}, {"error": {"code": 3, "message": "not found"}}),
        ("eth_getTransactionReceipt", {"result": {"gasUsed": "0x1"}}, {"result": {"gasUsed": "0x2"}}),
        ("eth_getTransactionReceipt", {"result": {"blockNumber": "0x1"}}, {"result": {}}),
        ("eth_getLogs", {"result": [{"data": "0x"}]}, {"result": []}),
    ],
)
def test_wrong_answer_has_no_excuse(method: str, expected: Json, actual: Json) -> None:
    (mismatch,) = find_mismatches(Exchange(method, (), expected), Exchange(method, (), actual))
    assert not any(row.excuse(mismatch) for row in differences.DIFFERENCES if row.excuse)
