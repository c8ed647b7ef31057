"""Check atomicity and conservation by reading the state of every rollup while a scenario injects faults.

Each audited bundle writes a unique key, its marker, on all of its rollups. At every height that the audit samples:

- A marker is on all of its rollups if its bundle has committed, and otherwise on none.
- The supply of each asset, including cross-rollup messages in flight, is constant.
- The sum of fee balances, held fees and burned fees is constant.

The audit imports no node code, so that it cannot share a bug with the node.

Every node runs an embedded rollup, whereas only dedicated executors run an external one.
"""

from __future__ import annotations

import contextlib
import itertools
import threading
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import NamedTuple

import msgpack

from sequencer.devnet.chaos.cluster import Cluster
from sequencer.devnet.chaos.decisions import DecisionLog, ObservedDecision
from sequencer.devnet.chaos.report import Report

MARKER_PREFIX = "kv/m/"
INTERVAL_SECONDS = 0.5
RECENT_DECISION_HEIGHTS = 8
CROSS_CHECKED_MARKERS = 5

State = dict[str, str]
"""State entries, with values in their JSON-RPC form."""


class Marker(NamedTuple):
    """The key that a bundle writes on each of its rollups."""

    bundle_id: str
    key: str
    rollups: tuple[str, ...]


class AuditViolation(NamedTuple):
    """A failed invariant."""

    invariant: str
    height: int
    detail: str


@dataclass(slots=True)
class Sample:
    """The state of the network after one block."""

    height: int
    rollups: dict[str, State]
    system: State
    is_complete: bool = True
    """False if an external rollup is missing because none of its executors responded."""


class StateAudit:
    """Checks samples against the invariants. The first samples determine the expected totals."""

    def __init__(self, markers: Sequence[Marker]) -> None:
        """`markers` may grow during the audit, but must contain each marker before its bundle is sent."""
        self.violations: list[AuditViolation] = []
        self.complete_samples = 0
        self.supply: Counter[str] | None = None
        self.fee_total: int | None = None
        self._markers = markers

    def check(self, sample: Sample, decisions: Mapping[str, ObservedDecision]) -> None:
        """Record the violations in a sample. `decisions` must cover the blocks up to its height."""
        self.violations += self._check_markers(sample, decisions)
        fee_total = sum_fees(sample)
        if self.fee_total is None:
            self.fee_total = fee_total
        if fee_total != self.fee_total:
            self.violations.append(AuditViolation("fees", sample.height, f"{self.fee_total} became {fee_total}"))
        if sample.is_complete:
            self.complete_samples += 1
            supply = sum_assets(sample)
            if self.supply is None:
                self.supply = supply
            if supply != self.supply:
                self.violations.append(AuditViolation("supply", sample.height, f"{self.supply} became {supply}"))

    def _check_markers(self, sample: Sample, decisions: Mapping[str, ObservedDecision]) -> Iterator[AuditViolation]:
        for marker in self._markers:
            sampled = [rollup for rollup in marker.rollups if rollup in sample.rollups]
            present = [rollup for rollup in sampled if marker.key in sample.rollups[rollup]]
            decision = decisions.get(marker.bundle_id)
            is_committed = decision is not None and decision.outcome == "COMMIT" and decision.height <= sample.height
            if present not in ([], sampled):
                yield AuditViolation("atomicity", sample.height, f"{marker.key} is on only {present} of {sampled}")
            elif present != (sampled if is_committed else []):
                yield AuditViolation(
                    "outcome", sample.height, f"{marker.key} is on {present}, with decision {decision}"
                )
        known = {(rollup, marker.key) for marker in self._markers for rollup in marker.rollups}
        for rollup, state in sample.rollups.items():
            for key in state:
                if key.startswith(MARKER_PREFIX) and (rollup, key) not in known:
                    yield AuditViolation("unknown_marker", sample.height, f"no bundle writes {key} on {rollup}")


def sum_assets(sample: Sample) -> Counter[str]:
    """Return the supply of each asset in balances, liquidity pools and undelivered messages."""
    totals: Counter[str] = Counter()
    for state in sample.rollups.values():
        for key, value in state.items():
            match key.split("/"):
                case ["balance", asset, *_] | ["pool", *_, asset]:
                    totals[asset] += int(value)
                case ["outbox", *_]:
                    _, _, asset, _, _, amount, *_ = msgpack.unpackb(bytes.fromhex(value[2:]))
                    totals[asset] += amount
    return totals


def sum_fees(sample: Sample) -> int:
    """Return the sum of fee balances (the `deposit/` keys), held fees and burned fees."""
    return sum(int(value) for key, value in sample.system.items() if key.split("/")[0] in ("deposit", "held", "burned"))


def choose_height(log: DecisionLog, turn: int) -> int:
    """Alternate between the latest height and those of recent decisions, where messages are still in flight."""
    heights = sorted({decision.height for decision in log.decided.values()})[-RECENT_DECISION_HEIGHTS:]
    return heights[turn // 2 % len(heights)] if turn % 2 and heights else log.height


@contextlib.contextmanager
def audit_state(cluster: Cluster, markers: Sequence[Marker], report: Report) -> Iterator[None]:
    """Audit the cluster from a background thread during the `with` block, and then report the result."""
    audit, log, stopped = StateAudit(markers), DecisionLog(), threading.Event()

    def sample_until_stopped() -> None:
        for turn in itertools.count():
            with contextlib.suppress(OSError, RuntimeError):  # The scenario may stop a node at any time.
                _audit_once(cluster, audit, log, turn)
            if stopped.wait(INTERVAL_SECONDS):
                return

    with ThreadPoolExecutor(1) as pool:
        sampling = pool.submit(sample_until_stopped)
        try:
            yield
        finally:
            stopped.set()
            sampling.result()
            for violation in audit.violations[:10]:
                report.info(str(violation))
    # Empty totals would mean that the state keys have changed and the sums check nothing.
    has_data = audit.complete_samples > 1 and bool(audit.supply) and bool(audit.fee_total)
    report.check(has_data, f"the audit read all rollups {audit.complete_samples} times")
    report.check(
        not audit.violations, f"all {len(markers)} audited bundles are atomic, and assets and fees are conserved"
    )


def _audit_once(cluster: Cluster, audit: StateAudit, log: DecisionLog, turn: int) -> None:
    """Read embedded rollups from a validator and external ones from an executor, using other nodes in each turn."""
    validator = cluster.validators[turn % len(cluster.validators)]
    log.catch_up(cluster, validator)
    sources = {}
    for rollup in cluster.ready["rollups"]:
        executors = [node["name"] for node in cluster.ready["executors"] if node["rollup"] == rollup["name"]]
        if nodes := list(filter(cluster.is_responding, executors or [validator])):
            sources[rollup["name"]] = nodes[turn % len(nodes)]
    height = min(choose_height(log, turn), *map(cluster.get_height, {validator, *sources.values()}))
    states = {rollup: _read_state(cluster, node, rollup, height) for rollup, node in sources.items()}
    system = _read_state(cluster, validator, "system", height)
    audit.check(Sample(height, states, system, len(states) == len(cluster.ready["rollups"])), log.decided)

    # Clients do not use the development method that listed the state, so compare it with the public one.
    for rollup, state in states.items():
        for key in [key for key in state if key.startswith(MARKER_PREFIX)][-CROSS_CHECKED_MARKERS:]:
            response = cluster.call(sources[rollup], "seq_getState", rollup=rollup, key=key, height=height)
            if (response["value"], response["height"]) != (state[key], height):
                audit.violations.append(AuditViolation("consistent_reads", height, f"{key} on {rollup}: {response}"))


def _read_state(cluster: Cluster, node: str, rollup: str, height: int) -> State:
    page = cluster.call(node, "dev_getEntries", rollup=rollup, height=height)
    state = dict(page["entries"])
    while page["next"] is not None:
        page = cluster.call(node, "dev_getEntries", rollup=rollup, height=height, after=page["next"])
        state.update(page["entries"])
    return state
