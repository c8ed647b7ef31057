"""Translate `sequencer devnet --misbehave` into the settings of the Byzantine validators and executors."""

from __future__ import annotations

from collections.abc import Sequence

from sequencer.node.home.config import BEHAVIOURS
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import LocalError
from sequencer.testing.byzantine.registry import VALIDATOR_BEHAVIOURS
from sequencer.testing.devnet.genesis.executors import get_executor_rollups


def parse_behaviours(entries: Sequence[str], genesis: Genesis) -> dict[str, dict[str, object]]:
    """Parse `NAME=BEHAVIOUR[,BEHAVIOUR...]` entries, and return the settings of each named node by their paths.

    Raises:
        LocalError: A node is unknown, or a behaviour does not exist for the node's role.
    """
    validators, executors = [validator.name for validator in genesis.validators], get_executor_rollups(genesis)
    chosen: dict[str, tuple[str, ...]] = {}
    for entry in entries:
        name, _, listed = entry.partition("=")
        if name not in validators and name not in executors:
            raise LocalError(f"--misbehave {entry}: unknown node; choose from {', '.join([*validators, *executors])}")
        allowed = VALIDATOR_BEHAVIOURS if name in validators else BEHAVIOURS
        behaviours = listed.split(",")
        if not set(behaviours) <= set(allowed):
            raise LocalError(f"--misbehave {entry}: expected NAME=BEHAVIOUR with one of {', '.join(allowed)}")
        chosen[name] = tuple(dict.fromkeys((*chosen.get(name, ()), *behaviours)))
    settings: dict[str, dict[str, object]] = {}
    for name, names in chosen.items():
        if name in validators:
            accomplices = tuple(other for other in validators if other in chosen and other != name)
            settings[name] = {"devnet.behaviours": names, "devnet.accomplices": accomplices}
        else:
            settings[name] = {"executor.behaviour": names[0]}
    return settings
