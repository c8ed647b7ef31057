"""Export the state of a node's components to Prometheus.

The replica, the store and the network keep plain counters and do not depend on a metrics library. `NodeCollector` reads
them on each `GET /metrics`. Histograms are defined in the modules that record them. Each node has its own registry, so
several nodes can run in one process.
"""

import math
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from p2p.network import Network
from sequencer.node.monitoring.limit_hits import count_limit_hits
from sequencer.node.monitoring.rollup_status import describe_rollups
from sequencer.node.monitoring.state_usage import describe_state_usage
from sequencer.node.peers.follower_server import FollowerServer
from sequencer.node.runtime.driver import Driver
from sequencer.node.store.node_store import NodeStore
from sequencer.protocol.items.extensions import inbox
from sequencer.protocol.secured_rollups.window_clock import read_window_clock
from sequencer.replica.replica import Replica


@dataclass(frozen=True, eq=False)
class NodeCollector(Collector):
    """Reads gauges and event counters from a running node. Must be called on the event loop."""

    replica: Replica
    driver: Driver
    store: NodeStore
    network: Network
    followers: FollowerServer
    counters: Sequence[Mapping[str, int]]
    """Event counters to export in addition to those of the replica, the store and the network."""
    rpc_limit_hits: Mapping[str, int]

    def collect(self) -> Iterator[Metric]:
        replica = self.replica.get_statistics()
        store = self.store.get_statistics()
        network = self.network.get_statistics()
        for name, description, value in (
            ("epoch", "Current epoch.", replica.epoch),
            ("view", "Current consensus view.", replica.view),
            ("finalized_height", "Highest finalized height.", replica.finalized_height),
            ("executed_height", "Highest executed height.", replica.executed_height),
            ("certified_height", "Highest height with a commitment certificate.", replica.certified_height),
            ("mempool_items", "Items in the mempool.", replica.mempool_size),
            ("admission_in_flight", "Weight of clients' uncertified transactions.", replica.admission_in_flight),
            ("admission_limit", "Weight in flight at which submissions are rejected.", replica.admission_limit),
            ("waiting_for_executors", "Nonce keys whose next bundle is held back.", replica.waiting_for_executors),
            ("peers", "Connected validators.", len(replica.peers)),
            ("followers", "Connected peers that are not validators.", network.untrusted_peers),
            ("is_signing", "1 if the node is voting.", replica.role == "validator" and replica.alarm is None),
            ("store_files", "Block files on disk.", store.block_files),
        ):
            yield GaugeMetricFamily(f"sequencer_{name}", description, value)
        for name, description, value in (
            ("store_syncs", "File syncs.", store.sync_count),
            ("store_waits", "Times the replica was paused by queued writes.", self.driver.group_commit.waits),
            (
                "event_queue_waits",
                "Times an event waited for space in the replica's queue.",
                self.driver.event_queue.waits,
            ),
        ):
            yield CounterMetricFamily(f"sequencer_{name}", description, value)
        events = _add_up(replica.counters, network.counters, store.counters, *self.counters)
        yield _make_counter("events", "Traffic, faults and limits reached, by event.", "event", events)
        hits = _add_up(count_limit_hits(events), self.rpc_limit_hits)
        yield _make_counter("limit_hits", "Times a protective limit has delayed or refused something.", "limit", hits)
        skew_ms = self.driver.clock.skew_ms
        skew = math.nan if skew_ms is None else skew_ms / 1000
        yield GaugeMetricFamily("sequencer_clock_skew_seconds", "Local clock minus block time.", skew)
        yield from self._collect_rollups()
        if (archive := self.store.archive) is not None:
            description = "Height from which the archive has every state."
            yield GaugeMetricFamily("sequencer_archive_first_height", description, archive.heights.start)
        if self.replica.engine.state.amended_genesis.l1 is not None:
            yield from self._collect_bridge()
        description = "Lowest block height that a connected follower has requested."
        yield _make_gauge("follower_lowest_requested_height", description, "peer", self.followers.lowest_requested)

    def _collect_bridge(self) -> Iterator[Metric]:
        for name, description, key in (
            ("executed_entries", "Inbox entries executed.", inbox.INBOX_COUNT_KEY),
            ("anchored_height", "Height of the latest checkpoint in a finalized L1 block.", inbox.ANCHORED_HEIGHT_KEY),
            ("frozen", "1 if the L1 contract has been frozen.", inbox.BRIDGE_FROZEN_KEY),
        ):
            value = int(self.replica.engine.state.system.get(key) or 0)
            yield GaugeMetricFamily(f"sequencer_l1_{name}", description, value)

    def _collect_rollups(self) -> Iterator[Metric]:
        statuses = describe_rollups(
            self.replica.engine.state.amended_genesis, self.replica.engine.state, self.replica.engine.state.height
        )
        rollups = {status.name: status for status in statuses}
        resolved = {name: status.resolved_height for name, status in rollups.items()}
        suspended = {name: status.is_suspended for name, status in rollups.items()}
        frozen = {name: status.is_frozen for name, status in rollups.items()}
        yield _make_gauge("resolved_height", "Height up to which the rollup's items are resolved.", "rollup", resolved)
        yield _make_gauge("suspended", "1 if the rollup is suspended.", "rollup", suspended)
        yield _make_gauge("frozen", "1 if a certified result contradicts this executor's own.", "rollup", frozen)
        genesis = self.replica.engine.state.amended_genesis
        registered = {rollup.name: genesis.get_first_height(rollup.id) > 0 for rollup in genesis.rollups}
        yield _make_gauge(
            "registered", "1 if the rollup has registered, or 0 if it is in the genesis.", "rollup", registered
        )
        final = {name: status.final_height for name, status in rollups.items()}
        yield _make_gauge("final_height", "Height up to which a secured rollup's steps are final.", "rollup", final)
        clock = read_window_clock(self.replica.engine.state.system.get)
        description = "1 if the price of uploads has stopped the challenge windows."
        yield GaugeMetricFamily("sequencer_window_clock_stopped", description, clock.is_stopped)
        description = "Block time that challenge windows have not counted, because of prices or halts."
        yield GaugeMetricFamily("sequencer_window_clock_delay_seconds", description, clock.delay_ms / 1_000)
        usage = describe_state_usage(self.replica.engine.state)
        sizes, quotas = ({name: getattr(used, field) for name, used in usage.items()} for field in ("size", "quota"))
        yield _make_gauge("state_bytes", "Size of the state that counts towards the quota.", "namespace", sizes)
        yield _make_gauge("state_quota_bytes", "Size at which the state stops growing.", "namespace", quotas)
        evm_rollups = [rollup for rollup in self.replica.engine.state.amended_genesis.rollups if rollup.is_embedded_evm]
        base_fees = {rollup.name: self.replica.engine.admission.get_base_fee(rollup.id) for rollup in evm_rollups}
        yield _make_gauge("base_fee_wei", "Base fee of the EVM rollup's next block.", "rollup", base_fees)
        description = "Multiple of the lowest fee, for each resource whose price is raised."
        family = GaugeMetricFamily("sequencer_price", description, labels=["namespace", "resource"])
        for namespace, prices in self.replica.engine.state.describe_prices().items():
            for resource, price in prices.items():
                family.add_metric([namespace, resource], price)
        yield family


def _add_up(*sources: Mapping[str, int]) -> Counter[str]:
    # Several components may count the same event, and Prometheus rejects duplicate series.
    totals: Counter[str] = Counter()
    for source in sources:
        totals.update(source)
    return totals


def _make_counter(name: str, description: str, label: str, counts: Mapping[str, int]) -> Metric:
    family = CounterMetricFamily(f"sequencer_{name}", description, labels=[label])
    for key, count in sorted(counts.items()):
        family.add_metric([key], count)
    return family


def _make_gauge(name: str, description: str, label: str, values: Mapping[str, float | None]) -> Metric:
    family = GaugeMetricFamily(f"sequencer_{name}", description, labels=[label])
    for key, value in values.items():
        if value is not None:
            family.add_metric([key], value)
    return family
