"""Compare the committees that the nodes report, and count how they change (E1, K1d, K5)."""

import itertools
from collections.abc import Collection, Iterator, Mapping
from typing import Any

from sequencer.testing.invariants import Violation


class CommitteeHistory:
    """The committees and the jailings that the checker has seen."""

    def __init__(self, honest: Collection[str]) -> None:
        """Start with no committees.

        `honest` holds the names of the honest nodes, and may grow.
        """
        self._honest = honest
        self._committees: dict[int, tuple[str, Mapping[str, Any]]] = {}
        self._jailed: set[str] = set()
        self._jailings = self._stakes_height = 0

    def add_committee(self, node: str, height: int, committee: Mapping[str, Any]) -> Iterator[Violation]:
        """Record a result of `seq_validators`, and yield a violation if it differs from its epoch's first one."""
        first, expected = self._committees.setdefault(committee["epoch"], (node, committee))
        if committee["validators_hash"] != expected["validators_hash"]:
            detail = f"{first} and {node} have different committees in epoch {committee['epoch']}"
            yield Violation("agreement", height, detail)

    def add_stakes(self, stakes: Mapping[str, Any]) -> Iterator[Violation]:
        """Count the jailings in a `seq_getStakes` result, and yield a violation per slashed honest validator (K3)."""
        for stake in stakes["stakes"]:
            if stake["is_slashed"] and stake["name"] in self._honest:
                yield Violation("agreement", stakes["height"], f"{stake['name']} was slashed for equivocation")
        if stakes["height"] > self._stakes_height:
            jailed = {stake["account"] for stake in stakes["stakes"] if stake["is_jailed"]}
            self._jailings += len(jailed - self._jailed) if self._stakes_height else 0
            self._jailed = jailed
            self._stakes_height = stakes["height"]

    def get_latest_powers(self) -> dict[str, int]:
        """Return the voting power of each validator by name, in the latest epoch that a node has reported."""
        _, committee = self._committees[max(self._committees)]
        return {validator["name"]: int(validator["power"]) for validator in committee["validators"]}

    def count_changes(self) -> dict[str, int]:
        """Count the changes that took effect. A jailed validator also departs, and joins when it returns."""
        keys = [
            {validator["account"]: validator["public_key"] for validator in committee["validators"]}
            for _, (_, committee) in sorted(self._committees.items())
        ]
        pairs = list(itertools.pairwise(keys))
        return {
            "epochs": max(self._committees, default=0) - min(self._committees, default=0),
            "joins": sum(len(new.keys() - old.keys()) for old, new in pairs),
            "departures": sum(len(old.keys() - new.keys()) for old, new in pairs),
            "rotations": sum(old[name] != new[name] for old, new in pairs for name in old.keys() & new.keys()),
            "jailings": self._jailings,
        }
