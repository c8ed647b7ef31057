"""Query a node of a healed network, which has no excuse for an error other than being busy."""

import json
import time
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, TypeAlias

from sequencer.api.errors import ErrorCode
from sequencer.testing.checker.checker import Checker
from sequencer.testing.checker.sampler import POLL_SECONDS
from sequencer.testing.conformance.comparison import find_differences
from sequencer.testing.conformance.rpc.client import project
from sequencer.testing.rpc import CallError, send

BATCH_CALLS = 50
_BUSY_CODES = (ErrorCode.UNAVAILABLE, ErrorCode.LIMIT_EXCEEDED)

Request: TypeAlias = tuple[str, object]
"""A method and its parameters."""


@dataclass(frozen=True, slots=True)
class NodeReader:
    """The calls of an audit to one node."""

    checker: Checker
    name: str
    url: str

    def ask(self, method: str, *positional: object, rollup: str = "", **named: object) -> Any:
        """Return the result of a call, or raise `CallError`. An Ethereum method goes to the endpoint of `rollup`."""
        if method.startswith(("seq_", "dev_")):
            return self.ask_all([(method, {"rollup": rollup, **named} if rollup else named)])[0]
        return self.ask_all([(method, positional)], rollup)[0]

    def ask_all(self, requests: Sequence[Request], rollup: str = "") -> list[Any]:
        """Like `request_all`, but return the results, or raise `CallError`."""
        responses = self.request_all(requests, rollup)
        for (method, parameters), response in zip(requests, responses, strict=True):
            if "error" in response:
                raise CallError(f"{self.name} answers {method}({parameters}) with {response['error']}")
        return [response["result"] for response in responses]

    def request_all(self, requests: Sequence[Request], rollup: str = "") -> list[dict[str, Any]]:
        """Make calls in order, at the Ethereum endpoint of `rollup` if it is set, and return the whole responses."""
        deadline = time.monotonic() + self.checker.recovery_seconds
        calls = [
            {"jsonrpc": "2.0", "id": index, "method": method, "params": parameters}
            for index, (method, parameters) in enumerate(requests)
        ]
        responses: dict[object, dict[str, Any]] = {}
        while True:
            for start in range(0, len(calls), BATCH_CALLS):
                responses |= self._send(calls[start : start + BATCH_CALLS], rollup)
            calls = [call for call in calls if responses[call["id"]].get("error", {}).get("code") in _BUSY_CODES]
            if not calls or time.monotonic() > deadline:
                return [responses[index] for index in range(len(requests))]
            time.sleep(POLL_SECONDS)

    def _send(self, calls: Sequence[dict[str, object]], rollup: str) -> dict[object, dict[str, Any]]:
        """Return the response to each call by its id. A node that refuses a batch has one response for all."""
        url = f"{self.url}/evm/{rollup}" if rollup else self.url
        try:
            answer = json.loads(send(url, json.dumps(calls), self.checker.recovery_seconds)[1])
        except (OSError, ValueError) as error:
            raise CallError(f"{calls[0]['method']} at {url}: {error}") from error
        if isinstance(answer, dict):
            return {call["id"]: answer for call in calls}
        return {response["id"]: response for response in answer}

    def compare(self, subject: str, expected: Any, actual: Any) -> None:
        """Record a violation of agreement if what the node has reported about `subject` is not what is expected."""
        if difference := next(iter(find_differences(expected, actual).values()), None):
            self.checker.fail("agreement", f"{self.name} misreports {subject} {difference}")

    def compare_fields(self, subject: str, expected: Any, actual: Any) -> None:
        """Like `compare`, but ignore the members of objects that `expected` does not have."""
        self.compare(subject, expected, project(actual, expected))
