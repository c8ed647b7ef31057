"""The server of the execution protocol does not turn a chain's own trouble into a result."""

from unittest.mock import Mock

from sequencer.api import execution
from sequencer.sdk.execution_server import _answer


def test_A59_exception_in_a_trial_becomes_an_error_response() -> None:
    methods = {execution.TRY: Mock(side_effect=OSError("disk full"))}
    answer = _answer(methods, {"method": execution.TRY, "params": [{}]})
    assert answer.keys() == {"error"}
    assert "disk full" in str(answer["error"])
