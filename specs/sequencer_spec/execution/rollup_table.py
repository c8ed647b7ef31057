"""What a running leg needs to know about the directory (A50)."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from sequencer_spec.execution.plugins import PluginVm
from sequencer_spec.types.genesis import Genesis, RollupKind
from sequencer_spec.types.primitives import Height, RollupId


@dataclass(frozen=True)
class RollupTable:
    """The names and VMs of the rollups in the directory, and the ids of the external ones (A50)."""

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
        """Return the table of the directory that a genesis lists, still without plug-ins (A50)."""
        names = {rollup.id: rollup.name for rollup in genesis.rollups}
        vms = {rollup.id: rollup.vm for rollup in genesis.rollups}
        external = frozenset(rollup.id for rollup in genesis.rollups if rollup.kind is RollupKind.EXTERNAL)
        return cls(names, vms, external, has_l1=genesis.l1 is not None, secured=genesis.secured_rollups)

    def get_started_vms(self, height: Height) -> dict[RollupId, str]:
        """Return the VM of each rollup that had started at a height, so that its bundles can send there (A53)."""
        return {rollup: vm for rollup, vm in self.vms.items() if self.first_heights.get(rollup, 0) <= height}
