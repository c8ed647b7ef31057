"""Draw filters for the logs of the workload's contract, and decide without a node which logs match them."""

import random
from collections.abc import Iterable
from typing import Any

from sequencer.api.encoding import to_hex
from sequencer.testing.chaos.contract_workload import CONTRACT, WORDS

_TOPICS = [to_hex(word.to_bytes(32)) for word in WORDS]
_OTHER_ADDRESS = "0x" + "11" * 20


def draw_criteria(generator: random.Random) -> dict[str, Any]:
    """Return a filter object with single values, alternatives and wildcards."""
    address = to_hex(CONTRACT)
    topics = [
        generator.choice([None, [], generator.choice(_TOPICS), generator.sample(_TOPICS, 2)])
        for _ in range(generator.randint(0, 3))
    ]
    return {"address": generator.choice([None, [], address, [_OTHER_ADDRESS, address]]), "topics": topics}


def list_variants(criteria: dict[str, Any]) -> list[dict[str, Any]]:
    """Return a filter object and others that differ from it as little as possible."""
    topics = criteria["topics"]
    variants = [criteria | {"topics": changed} for changed in (topics, [None, *topics], [*topics, None], topics[::-1])]
    return [*variants, criteria | {"address": _OTHER_ADDRESS}]


def select_logs(logs: Iterable[dict[str, Any]], criteria: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the logs that match the addresses and topics of a filter object."""
    wanted = [criteria["address"], *criteria["topics"]]

    def matches(values: list[str]) -> bool:
        pairs = zip(values, wanted, strict=False)
        return len(values) >= len(wanted) and all(
            not choice or value in (choice if isinstance(choice, list) else [choice]) for value, choice in pairs
        )

    return [log for log in logs if matches([log["address"], *log["topics"]])]
