"""Find out which of the outcomes that only a fault causes the application has met (docs/guides/errors.md).

The nodes see most of them in their answers, whatever the application's language. A client decides alone that it has
waited long enough, so `NotFinalError` shows only in the Python SDK of this process.
"""

import re
from collections.abc import Collection, Iterator
from contextlib import contextmanager

from sequencer.testing.devnet.tool_calls import IS_TOOL

NOT_FINAL = "NotFinalError"
LOST_ANSWER = "a lost answer"
_PATTERNS = {
    "TIMEOUT of an external rollup": re.compile(rb'"TIMEOUT:'),
    "SUSPENDED": re.compile(rb'"SUSPENDED\b'),
    "an expired bundle": re.compile(rb'"(?:status":"expired|reason":"EXPIRED)"'),
}
OUTCOMES = (*_PATTERNS, NOT_FINAL, LOST_ANSWER)
_OWN_TRANSACTIONS = re.compile(
    rb'"(?:seq_send|eth_send|seq_getOutcomes|seq_getRawBundle|executor_getBundle|\w+_get(?:Transaction|Bundle)Receipt)'
)
"""The methods that submit a transaction or ask for its outcome. Others, such as reads of blocks, show everybody's."""


def find_outcomes(request: bytes, response: bytes) -> list[str]:
    """Return the outcomes that the JSON-RPC response to a request tells its caller about its transactions."""
    if not _OWN_TRANSACTIONS.search(request):
        return []
    return [outcome for outcome, pattern in _PATTERNS.items() if pattern.search(response)]


@contextmanager
def watch_sdk(met: set[str]) -> Iterator[None]:
    """Add `NOT_FINAL` to `met` if the SDK creates that error for the application within the block."""
    from unittest.mock import patch

    from sequencer.sdk.errors import NotFinalError

    initialize = NotFinalError.__init__

    def record(error: NotFinalError, bundle_id: bytes, problem: str) -> None:
        initialize(error, bundle_id, problem)
        if type(error) is NotFinalError and not IS_TOOL.get():
            met.add(NOT_FINAL)

    with patch.object(NotFinalError, "__init__", record):
        yield


def describe_met(met: Collection[str]) -> list[str]:
    """Return the phrase for the line "Exercised", or none."""
    names = [outcome for outcome in OUTCOMES if outcome in met]
    return [f"outcomes that your calls have met: {', '.join(names)}"] if names else []


def describe_unmet(met: Collection[str]) -> list[str]:
    """Return the phrase for the line "Not checked", or none."""
    names = [outcome for outcome in OUTCOMES if outcome not in met]
    return [f"outcomes that none of your calls has met: {', '.join(names)}"] if names else []


def summarize_outcomes(met: Collection[str]) -> list[str]:
    """Return the lines "Exercised" and "Not checked" for a summary that has no other phrases."""
    exercised = [f"Exercised: {phrase}." for phrase in describe_met(met)]
    return [*exercised, *(f"Not checked: {phrase}." for phrase in describe_unmet(met))]
