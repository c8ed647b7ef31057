"""Describe a devnet in the terms that decide which faults can be drawn for it."""

from dataclasses import dataclass
from pathlib import Path
from typing import Self

from sequencer.api.genesis_file import read_genesis
from sequencer.node.home.home import read_home
from sequencer.protocol.chain.kinds import CLIENT_VM, GETH_VM
from sequencer.testing.devnet.api import Devnet

MIN_TOLERANT_VALIDATORS = 4
"""The smallest committee that tolerates a faulty validator."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FaultTargets:
    """The nodes of a devnet, and what may be done to them."""

    validators: tuple[str, ...]
    executors: tuple[str, ...] = ()
    executors_by_rollup: tuple[tuple[str, ...], ...] = ()
    timeout_seconds: float = 0.0
    """The time after which every bundle is decided, even if its rollup does not answer."""
    full_nodes: tuple[str, ...] = ()
    client_owners: tuple[str, ...] = ()
    """The executors that start an execution client, and start it again after a crash."""
    programs: tuple[str, ...] = ()
    """The validators that are a user's programs, whose clocks, disks and settings are out of reach."""
    has_l1: bool = False
    is_virtual: bool = False
    has_syncs: bool = True
    """Whether the nodes sync their files. A fault of a disk has no effect otherwise."""
    has_spare_power: bool = True
    """Whether all validators are honest and equal, so that the size of the committee says what it tolerates."""
    has_checker: bool = False
    has_changes: bool = False
    """Whether the committee changes during the run, which needs short epochs."""
    has_upgrades: bool = False
    has_archive: bool = False
    """Whether the first full node is an archive node."""

    @classmethod
    def from_devnet(cls, devnet: Devnet) -> Self:
        """Describe the nodes with which a running devnet has started."""
        configs = {
            name: read_home(devnet.get_home(name)).config for name in devnet.nodes if name not in devnet.programs
        }
        clients = {rollup["name"] for rollup in devnet.ready["rollups"] if rollup["vm"] in (GETH_VM, CLIENT_VM)}
        executors = {name: configs[name].executor for name in devnet.executors}
        has_liars = any(config.devnet.behaviours for config in configs.values())
        genesis = read_genesis(Path(devnet.ready["genesis"]))
        return cls(
            validators=tuple(devnet.validators),
            executors=tuple(executors),
            executors_by_rollup=tuple(map(tuple, devnet.list_executors_by_rollup().values())),
            timeout_seconds=genesis.deadline_rules.max_wait_ticks * genesis.parameters.idle_ms / 1_000,
            full_nodes=tuple(devnet.full_nodes),
            client_owners=tuple(
                name for name, settings in executors.items() if settings.rollup in clients and not settings.rpc_url
            ),
            programs=tuple(devnet.programs),
            has_l1="l1" in devnet.ready,
            is_virtual=devnet.seed is not None,
            has_syncs=all(config.storage.durability != "os" for config in configs.values()),
            has_spare_power=not has_liars and len(set(devnet.ready.get("powers", ()))) <= 1,
        )

    @property
    def tolerates_a_fault(self) -> bool:
        """Whether the network must go on while any one validator is faulty."""
        return self.has_spare_power and len(self.validators) >= MIN_TOLERANT_VALIDATORS

    @property
    def has_procedures(self) -> bool:
        """Whether operators' procedures are possible, which need an archive node and may stop a validator for long."""
        return self.has_archive and self.tolerates_a_fault

    @property
    def newcomer(self) -> str:
        """The name of the first validator that joins."""
        return f"val{len(self.validators)}"
