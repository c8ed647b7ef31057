"""Make a devnet node Byzantine as its settings ask, and export how often each behaviour fires."""

from __future__ import annotations

from collections.abc import Callable, Iterator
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
from sequencer.node.runtime.driver import DrivenReplica
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.attestation import Attestation
from sequencer.replica.replica import Replica
from sequencer.testing.byzantine.core import ByzantineCore
from sequencer.testing.byzantine.faulty_executor import FORGERIES, falsify_votes
from sequencer.testing.byzantine.host import Adversary
from sequencer.testing.byzantine.registry import find_behaviour


def check_behaviours(faults: DevnetFaultsConfig) -> None:
    """Raise `ConfigError` if the settings name a behaviour that does not exist."""
    for name in faults.behaviours:
        try:
            find_behaviour(name)
        except LocalError as error:
            raise ConfigError("devnet.behaviours", str(error)) from error


def add_behaviours(hooks: NodeHooks, home: Home, on_action: Callable[[str], None] | None = None) -> NodeHooks:
    """Return `hooks` with the behaviours that the home's settings name. Raises `ConfigError` for an unknown one.

    `on_action` receives the name of a validator's or an executor's behaviour when it first acts, and may receive it
    again after an upgrade. It runs on the node's event loop.
    """
    check_behaviours(home.config.devnet)
    if home.config.devnet.behaviours:
        hooks = replace(hooks, wrap_replica=partial(_wrap_replica, home.config.devnet, on_action))
    if home.config.executor.behaviour and (identity := find_executor_identity(home)) is not None:
        forge = partial(_forge, home.config.executor.behaviour, Adversary(frozenset(), on_action))
        hooks = replace(
            hooks, make_vote_transform=lambda genesis: partial(falsify_votes, genesis.hash, identity, forge=forge)
        )
    return hooks


def _forge(name: str, adversary: Adversary, attestation: Attestation) -> Attestation:
    forged = FORGERIES[name](attestation)
    if forged != attestation:
        adversary.record_action(name)
    return forged


def _wrap_replica(
    faults: DevnetFaultsConfig, on_action: Callable[[str], None] | None, replica: Replica, registry: CollectorRegistry
) -> DrivenReplica:
    validators = replica.config.genesis.validators
    accomplices = frozenset(index for index, validator in enumerate(validators) if validator.name in faults.accomplices)
    core = ByzantineCore(replica, [find_behaviour(name) for name in faults.behaviours], accomplices, on_action)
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
