"""Make a devnet node Byzantine as its settings ask, and export how often each behaviour fires."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial

from prometheus_client import CollectorRegistry
from prometheus_client.core import CounterMetricFamily, Metric
from prometheus_client.registry import Collector

from sequencer.node.home.config import DevnetFaultsConfig, NodeConfig
from sequencer.node.home.config_file import ConfigError
from sequencer.node.home.home import Home
from sequencer.node.hooks import NodeHooks
from sequencer.node.peers.follower_server import FollowerServer
from sequencer.node.runtime.driver import DrivenReplica, Driver
from sequencer.protocol.errors import LocalError
from sequencer.replica.replica import Replica
from sequencer.testing.byzantine.core import ByzantineCore
from sequencer.testing.byzantine.registry import find_behaviour


def check_behaviours(config: NodeConfig) -> None:
    """Raise `ConfigError` if the settings name a behaviour that does not exist for the node's role."""
    for name in config.devnet.behaviours:
        try:
            find_behaviour(name, role="executor" if config.executor.rollup else "validator")
        except LocalError as error:
            raise ConfigError("devnet.behaviours", str(error)) from error


def add_behaviours(hooks: NodeHooks, home: Home, on_action: Callable[[str], None] | None = None) -> NodeHooks:
    """Return `hooks` with the behaviours that the home's settings name. Raises `ConfigError` for an unknown one.

    `on_action` receives the name of a behaviour when it first acts, and may receive it again after an upgrade. It runs
    on the node's event loop.
    """
    check_behaviours(home.config)
    if not home.config.devnet.behaviours:
        return hooks
    wrap_replica = partial(_wrap_replica, home.config.devnet, on_action)
    return replace(hooks, wrap_replica=wrap_replica, intercept_followers=_intercept_followers)


def _wrap_replica(
    faults: DevnetFaultsConfig, on_action: Callable[[str], None] | None, replica: Replica, registry: CollectorRegistry
) -> DrivenReplica:
    validators = replica.config.genesis.validators
    accomplices = frozenset(index for index, validator in enumerate(validators) if validator.name in faults.accomplices)
    core = ByzantineCore(replica, [find_behaviour(name) for name in faults.behaviours], accomplices, on_action)
    registry.register(_FiredCollector(core))
    return core


def _intercept_followers(server: FollowerServer, driver: Driver) -> None:
    assert isinstance(driver.core, ByzantineCore)
    driver.core.intercept_followers(server, driver)


@dataclass(frozen=True, eq=False)
class _FiredCollector(Collector):
    core: ByzantineCore

    def collect(self) -> Iterator[Metric]:
        description = "Times a Byzantine behaviour acted on a correct validator."
        family = CounterMetricFamily("sequencer_byzantine_fired", description, labels=["behaviour"])
        for name in sorted({behaviour.name for behaviour in self.core.behaviours}):
            family.add_metric([name], self.core.adversary.fired[name])
        yield family
