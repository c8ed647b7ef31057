"""Make a devnet validator Byzantine as its `[devnet]` settings ask, and export how often each behaviour fires."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from prometheus_client import CollectorRegistry
from prometheus_client.core import CounterMetricFamily, Metric
from prometheus_client.registry import Collector

from sequencer.byzantine.core import ByzantineCore
from sequencer.byzantine.registry import VALIDATOR_BEHAVIOURS
from sequencer.node.config import DevnetFaultsConfig
from sequencer.node.driver import Core
from sequencer.replica.replica import Replica


def apply_behaviours(replica: Replica, faults: DevnetFaultsConfig, registry: CollectorRegistry) -> Core:
    """Return the replica wrapped in the configured behaviours, or the replica itself if there are none."""
    if not faults.behaviours:
        return replica
    validators = replica.config.genesis.validators
    accomplices = frozenset(index for index, each in enumerate(validators) if each.name in faults.accomplices)
    core = ByzantineCore(replica, [VALIDATOR_BEHAVIOURS[name] for name in faults.behaviours], accomplices)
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
