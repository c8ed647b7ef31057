"""Query a node of a healed network, which has no excuse for an error other than being busy."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from sequencer.api.errors import ErrorCode
from sequencer.testing.chaos.checker import POLL_SECONDS, Checker
from sequencer.testing.conformance.comparison import find_difference
from sequencer.testing.rpc import CallError, call_batch

_BUSY_CODES = (ErrorCode.UNAVAILABLE, ErrorCode.LIMIT_EXCEEDED)


@dataclass(frozen=True, slots=True)
class NodeReader:
    """The calls of an audit to one node."""

    checker: Checker
    name: str
    url: str

    def ask(self, method: str, *positional: object, rollup: str = "", **named: object) -> Any:
        """Return the result of a call, or raise `CallError`. An Ethereum method goes to the endpoint of `rollup`."""
        if method.startswith(("eth_", "debug_")):
            return self._call(f"{self.url}/evm/{rollup}", method, positional)
        return self._call(self.url, method, {"rollup": rollup, **named} if rollup else named)

    def _call(self, url: str, method: str, parameters: Sequence[object] | Mapping[str, object]) -> Any:
        deadline = time.monotonic() + self.checker.recovery_seconds
        while True:
            (response,) = call_batch(url, method, [parameters], self.checker.recovery_seconds)
            if "error" not in response:
                return response["result"]
            if response["error"]["code"] not in _BUSY_CODES or time.monotonic() > deadline:
                raise CallError(f"{self.name} answers {method}({parameters}) with {response['error']}")
            time.sleep(POLL_SECONDS)

    def compare(self, subject: str, expected: Any, actual: Any) -> None:
        """Record a violation of agreement if what the node has reported about `subject` is not what is expected."""
        if difference := find_difference(expected, actual):
            self.checker.fail("agreement", f"{self.name} misreports {subject} {difference}")
