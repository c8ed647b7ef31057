"""Explain wrong `changes` in the output of an execution handler with the comparison that all test tools share."""

import re
from collections.abc import Iterable

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.primitives import SYSTEM_NAME, SYSTEM_NAMESPACE
from sequencer.testing.conformance.comparison import Difference
from sequencer.testing.conformance.vectors import Json, VectorCase, from_hex
from sequencer.testing.divergence import SPECIFICATION, BlockExecution, find_divergence


def explain_changes(case: VectorCase, output: Json, differences: Iterable[Difference]) -> str | None:
    """Return the rule, namespace, key and values of a wrong state, if one of the differences is in a state."""
    matches = (re.match(r"\$\.blocks\[(\d+)\]\.changes", difference.path) for difference in differences)
    if not (match := next(filter(None, matches), None)):
        return None
    expected = case.expected["blocks"][int(match[1])]
    actual = output["blocks"][int(match[1])]
    try:
        genesis = Genesis.from_bytes(from_hex(case.input["genesis"]))
        names = {SYSTEM_NAMESPACE: SYSTEM_NAME} | {rollup.id: rollup.name for rollup in genesis.rollups}

        def read(party: str, own: Json, other: Json) -> BlockExecution:
            states = {
                namespace: dict.fromkeys(other.get(name, ()), "the previous value") | own.get(name, {})
                for namespace, name in names.items()
            }
            return BlockExecution(party, states)

        wanted = read(SPECIFICATION, expected["changes"], actual["changes"])
        found = read("the implementation", actual["changes"], expected["changes"])
        divergence = find_divergence(expected["height"], wanted, found, genesis)
    except AttributeError, KeyError, TypeError, SequencerError:
        return None  # The changes are malformed, which the path and the two values show.
    if divergence is None:
        return None
    return f"block {expected['height']} breaks {divergence.rule}: {divergence.detail}"
