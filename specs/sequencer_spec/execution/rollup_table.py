"""What a running leg needs to know about the directory (A50)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from sequencer_spec.execution.plugins import PluginVm
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.primitives import RollupId


@dataclass(frozen=True)
class RollupTable:
    """The names and VMs of the rollups in the directory, and the ids of the external ones."""

    names: Mapping[RollupId, str]
    vms: Mapping[RollupId, str]
    external: frozenset[RollupId]
    has_l1: bool = False
    secured: frozenset[RollupId] = frozenset()
    first_heights: Mapping[RollupId, int] = field(default_factory=dict)
    """Those of the registered rollups. The bundles of earlier blocks cannot send to them (A53)."""
    plugins: Mapping[RollupId, PluginVm] = field(default_factory=dict)
    """For these rollups, `vms` names the built-in VM that the plug-in extends (A40)."""

    @classmethod
    def from_genesis(cls, genesis: Genesis) -> RollupTable:
        rollups = genesis.rollups
        external = frozenset(rollup.id for rollup in rollups if rollup.kind.value == "external")
        names, vms = {each.id: each.name for each in rollups}, {each.id: each.vm for each in rollups}
        return cls(names, vms, external, genesis.l1 is not None, genesis.secured_rollups)
