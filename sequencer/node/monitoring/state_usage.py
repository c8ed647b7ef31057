"""Tell operators and users how much of its quota a state has used, and what to do when it is full (A28)."""

from collections.abc import Mapping

from sequencer.api.results.status import StateUsage
from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.protocol.primitives import SYSTEM_NAME

WARNING_PERCENT = 80
FULL_PERCENT = 99
"""The percentage of its quota at which a state counts as full.

A state seldom reaches its quota exactly, because the write that would exceed it is refused.
"""


def describe_state_usage(state: ExecutedState) -> dict[str, StateUsage]:
    """Return the size and quota of the system state and of each embedded rollup, by name."""
    names = {rollup.id: rollup.name for rollup in state.amended_genesis.rollups}
    return {
        names.get(namespace, SYSTEM_NAME): StateUsage(state.system.get_state_bytes(namespace), quota)
        for namespace, quota in state.amended_genesis.state_quotas.items()
    }


def explain_usage(name: str, usage: StateUsage) -> str:
    """Describe the usage of `system` or of a rollup, and name the remedies."""
    option = "--param system_state_quota" if name == SYSTEM_NAME else f"--state-quota {name}"
    return (
        f"{name} uses {usage.size} of the {usage.quota} bytes of its state quota; delete entries, "
        f"or have the validators upgrade the network with `{option}=BYTES`"
    )


def find_state_warnings(usages: Mapping[str, StateUsage]) -> dict[str, str]:
    """Return a description of each state that nears its quota, by a code such as `state_filling:evm-a`."""
    warnings = {}
    for name, usage in usages.items():
        if usage.quota and (percent := 100 * usage.size // usage.quota) >= WARNING_PERCENT:
            code = "state_full" if percent >= FULL_PERCENT else "state_filling"
            warnings[f"{code}:{name}"] = explain_usage(name, usage)
    return warnings
