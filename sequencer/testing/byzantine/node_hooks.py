"""Make a devnet node Byzantine as its settings ask, and export how often each behaviour fires."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from functools import partial

from prometheus_client import CollectorRegistry
from prometheus_client.core import CounterMetricFamily, Metric
from prometheus_client.registry import Collector

from sequencer.node.home.config import DevnetFaultsConfig
from sequencer.node.home.config_file import ConfigError
from sequencer.node.home.home import Home
from sequencer.node.home.identity import find_executor_identity
from sequencer.node.node import NodeHooks
from sequencer.node.runtime.driver import Core
from sequencer.protocol.errors import LocalError
from sequencer.replica.replica import Replica
from sequencer.testing.byzantine.core import ByzantineCore
from sequencer.testing.byzantine.faulty_executor import FORGERIES, falsify_votes
from sequencer.testing.byzantine.registry import find_behaviour


def check_behaviours(faults: DevnetFaultsConfig) -> None:
    """Raise `ConfigError` if the settings name a behaviour that does not exist."""
    for name in faults.behaviours:
        try:
            find_behaviour(name)
        except LocalError as error:
            raise ConfigError("devnet.behaviours", str(error)) from error


def add_behaviours(hooks: NodeHooks, home: Home) -> NodeHooks:
    """Return `hooks` with the behaviours that the home's settings name. Raises `ConfigError` for an unknown one."""
    check_behaviours(home.config.devnet)
    if home.config.devnet.behaviours:
        hooks = replace(hooks, wrap_replica=partial(_wrap_replica, home.config.devnet))
    if home.config.executor.behaviour and (identity := find_executor_identity(home)) is not None:
        forge = FORGERIES[home.config.executor.behaviour]
        hooks = replace(
            hooks, make_vote_transform=lambda genesis: partial(falsify_votes, genesis.hash, identity, forge=forge)
        )
    return hooks


def _wrap_replica(faults: DevnetFaultsConfig, replica: Replica, registry: CollectorRegistry) -> Core:
    validators = replica.config.genesis.validators
    accomplices = frozenset(index for index, validator in enumerate(validators) if validator.name in faults.accomplices)
    core = ByzantineCore(replica, [find_behaviour(name) for name in faults.behaviours], accomplices)
    registry.register(_FiredCollector(core))
    return core


@dataclass(frozen=True, eq=False)
class _FiredCollector(Collector):
    core: ByzantineCore

    def collect(self) -> Iterator[Metric]:
        description = "Times a Byzantine behaviour acted on a correct validator."
        family = CounterMetricFamily("sequencer_byzantine_fired", description, labels=["behaviour"])
        for name in sorted({behaviour.name for behaviour in self.core.behaviours}):
            family.add_metric([name], self.core.adversary.fired[name])
        yield family
