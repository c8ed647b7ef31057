"""Give the plan of an upgrade to a devnet's nodes, and read their progress from their homes.

The nodes upgrade by themselves, as `sequencer.node.extensions.upgrades` describes. Their files show how far they
have come even while their ports are closed.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from sequencer.api.genesis_file import read_genesis
from sequencer.execution.upgrades.plan import check_plan
from sequencer.node.extensions.upgrades.exports import read_own_export
from sequencer.node.extensions.upgrades.plan_file import PlanFile, read_plan_bytes
from sequencer.node.genesis.overrides import override_parameters
from sequencer.node.home.config import NodeConfig
from sequencer.node.home.home import GENESIS_FILE, Home, NodeKeys, get_role, write_home
from sequencer.node.home.upgrades import (
    EXPORT_FILE,
    PLAN_FILE,
    PREDECESSOR_FILE,
    get_upgrade_directory,
    has_export,
    keep_export,
)
from sequencer.node.store.disk import Disk
from sequencer.node.store.epoch_changes import has_epoch_change
from sequencer.node.store.node_store import EPOCH_DIRECTORY
from sequencer.node.store.store_format import STORE_FORMAT
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.primitives import Epoch
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.testing.devnet.errors import DevnetError

NOTICE_MS = 5_000
"""The least time between writing a plan and the halt, in which every running node must read the plan."""
VIRTUAL_NOTICE_MS = 2_000
"""The same in virtual time, where a busy machine cannot delay a node's next look at its plan."""
STAGES = ("last_epoch", "halt", "export", "switch")
"""A node enters the last epoch, stores the proof of its end, exports its state, and replaces its genesis."""


@dataclass(frozen=True, slots=True)
class ScheduledUpgrade:
    """An upgrade whose plan the nodes have."""

    predecessor: bytes
    """The contents of the genesis file that the upgrade replaces."""
    last_epoch: Epoch

    def has_replaced_genesis(self, directory: Path) -> bool:
        """Return whether a home, or the devnet's own directory, has the new genesis."""
        return (directory / GENESIS_FILE).read_bytes() != self.predecessor

    def has_reached(self, stage: str, home: Path) -> bool:
        """Return whether a node has reached one of `STAGES`. Raise `DevnetError` for any other name."""
        match stage:
            case "last_epoch":
                return has_epoch_change(home / EPOCH_DIRECTORY, self.last_epoch - 1)
            case "halt":
                return has_epoch_change(home / EPOCH_DIRECTORY, self.last_epoch)
            case "export":
                return has_export(home) or self.has_replaced_genesis(home)
            case "switch":
                return self.has_replaced_genesis(home)
            case _:
                raise DevnetError(f"stage: {stage!r} is unknown; choose from {', '.join(STAGES)}", "usage")


def schedule_upgrade(
    genesis_file: Path, homes: Sequence[Path], parameters: Sequence[str], *, is_virtual: bool = False
) -> ScheduledUpgrade:
    """Write a plan with these `NAME=VALUE` entries to each validator's home. It names the earliest safe epoch.

    Raises:
        DevnetError: A parameter is invalid, or a validator still needs the previous plan.
    """
    genesis = read_genesis(genesis_file)
    homes = [home for home in homes if get_role(home) == "validator"]
    for home in homes:
        if read_genesis(home / GENESIS_FILE).hash != genesis.hash:
            raise DevnetError(f"the previous upgrade is incomplete on {home.name}; heal and wait for it", "usage")
    plan = make_plan(genesis, homes, parameters, notice_ms=VIRTUAL_NOTICE_MS if is_virtual else NOTICE_MS)
    for home in homes:
        Disk().replace(home / PLAN_FILE, plan.to_bytes())
    return ScheduledUpgrade(genesis.to_bytes(), plan.last_epoch)


def make_plan(genesis: Genesis, homes: Sequence[Path], parameters: Sequence[str], *, notice_ms: int) -> PlanFile:
    """Return a plan for this release whose halt is at least `notice_ms` away, or raise `DevnetError`."""
    last_epoch = _find_current_epoch(genesis, homes) + math.ceil(notice_ms / genesis.parameters.epoch_ms)
    names = [entry.partition("=")[0] for entry in parameters]
    try:
        changed = override_parameters(genesis.parameters, parameters)
        plan = PlanFile(
            genesis_hash=genesis.hash,
            last_epoch=last_epoch,
            protocol_version=PROTOCOL_VERSION,
            store_format=STORE_FORMAT,
            parameters={name: getattr(changed, name) for name in names},
        )
        check_plan(plan, genesis)
    except SequencerError as error:
        raise DevnetError(str(error), "usage") from error
    return plan


def write_joining_home(path: Path, config: NodeConfig, keys: NodeKeys, others: Sequence[Home]) -> None:
    """Create the home of a node that joins a devnet, with the newest genesis among the `others` and its plan.

    After an upgrade, an archive node starts from that upgrade's export, and any other node by state sync.
    """
    source = max(others, key=lambda home: home.genesis.header.height)
    genesis = source.genesis
    if config.storage.archive and genesis.predecessor is not None:
        completed = get_upgrade_directory(source.path, genesis)
        predecessor = read_genesis(completed / PREDECESSOR_FILE)
        export = read_own_export(completed / EXPORT_FILE, predecessor)
        write_home(path, config, keys, genesis, source.accounts, snapshot=export.snapshot)
        keep_export(path, genesis, predecessor, completed / EXPORT_FILE)
    else:
        write_home(path, config, keys, genesis, source.accounts)
    copy_plan(source.path, path)


def copy_plan(source: Path, target: Path) -> None:
    """Give a new validator the plan of an existing one, if it has any, because the quorum may need it at the halt."""
    if contents := read_plan_bytes(source / PLAN_FILE):
        Disk().replace(target / PLAN_FILE, contents)


def _find_current_epoch(genesis: Genesis, homes: Sequence[Path]) -> Epoch:
    """Return the first epoch whose end no node has stored."""
    epoch = genesis.first_epoch
    while any(has_epoch_change(home / EPOCH_DIRECTORY, epoch) for home in homes):
        epoch += 1
    return epoch
