"""Measure the effects of many rollups, distance and failures, in a model that gives each node its own core.

    python -m scripts.benchmarks.many_rollups --idle embedded evm external --rollups 2 64 256 --chart rollups.svg
    python -m scripts.benchmarks.many_rollups --load evm-bundle --rate 5 40 100
    python -m scripts.benchmarks.many_rollups --check
    python -m scripts.benchmarks.many_rollups --load hot-pools --validators 4 --delay-ms 50 200 --failing 0 0.3
    python -m scripts.benchmarks.many_rollups --load evm-bundle-max-gas --by-gossip --rate 600 --max-open 512

One or two *busy* rollups get the load, and the others are idle. `network_model` says what is real and what is modelled.
Costs are the measured CPU time of a replica in V, the time of one Ed25519 verification. They exclude the transport, and
with it the cost of sending each block to each executor.
"""

from __future__ import annotations

import argparse
import itertools
import math
import random
import statistics
import sys
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from scripts.support import hot_pools
from scripts.support.network_model import (
    MESSAGE_CPU_SECONDS,
    START_SECONDS,
    IdleExecutors,
    ModelNetwork,
    Node,
)
from scripts.support.replicas import list_replica_configs
from scripts.support.tables import Row, format_table
from sequencer.node.genesis.network import NetworkSpec
from sequencer.protocol.chain.kinds import MAX_GAS_PER_SECOND
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import LocalError
from sequencer.protocol.host import effects, events
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.bench import external
from sequencer.testing.bench.chart import COLOURS, draw_series
from sequencer.testing.bench.failures import DEFAULT_FAILURES, LEGS_BY_SIDE, Failures
from sequencer.testing.bench.idle_rollups import add_idle_rollups, list_busy_rollups
from sequencer.testing.bench.workloads import prepare_builtin
from sequencer.testing.devnet.network import DevnetConfig
from sequencer.testing.load.traffic import LoadTx, Traffic

DRAIN_SECONDS = 8.0
REQUESTS_PER_SECOND = 100
BLOCK_INTERVAL_MS = 25
IDLE_KINDS = {
    "embedded": "transfer",
    "data": "data",
    "evm": "evm",
    "external": "transfer:executors=1",
    "external-evm": "evm:executors=1",
    "geth": "geth:executors=1",
    "optimistic": "transfer:executors=1:security=optimistic",
}


@dataclass(frozen=True)
class Load:
    """The busy rollups as a value of `--rollups`, and the function that generates their network and transactions."""

    rollups: str
    prepare: Callable[[DevnetConfig, Sequence[bytes], Failures], tuple[NetworkSpec, Traffic]]


LOADS = {
    "transfer": Load("alpha:transfer", prepare_builtin),
    "builtin-bundle": Load("left:transfer:executors=1,right:transfer:executors=1", prepare_builtin),
    "hot-pools": Load("left:amm:executors=1,right:amm:executors=1", hot_pools.prepare),
    "evm-bundle": Load(external.describe_rollups("evm", 2), external.prepare),
    "evm-bundle-max-gas": Load(external.describe_rollups("evm", 2, MAX_GAS_PER_SECOND), external.prepare),
    "geth-bundle": Load(external.describe_rollups("geth", 2), external.prepare),
    "evm-plain": Load(external.describe_rollups("evm", 1, MAX_GAS_PER_SECOND), external.prepare),
}


@dataclass(frozen=True)
class Setup:
    """The network and the load of one run."""

    load: str = "transfer"
    idle: str = "embedded"
    rollups: int = 2
    """The number of busy and idle rollups together."""
    rate: float = 20
    seconds: float = 4
    warm_up_seconds: float = 2
    """How long the load runs before the measurement begins."""
    failures: Failures = DEFAULT_FAILURES
    has_infinite_cpu: bool = False
    max_open: float = math.inf
    """The client sends nothing while this many transactions are undecided, and so finds the peak rate."""
    is_gossiped: bool = False
    """Whether the client sends everything to the first executor, instead of spreading it over the validators."""
    delay_ms: float = 0.3
    """The one-way time between any two nodes."""
    validators: int = 1
    executors: int = 1
    """For each external rollup."""
    accounts: int = 1_000
    wrapper_size: int = 1
    """The transactions in each wrapper of the load `evm-plain`."""
    seed: int = 0


@dataclass(frozen=True)
class Result:
    """The figures of one run. The validator and the executor are the first of their kind."""

    setup: Setup
    final_per_s: float
    latencies_ms: Sequence[float]
    """From submission to the commitment certificate, in ascending order."""
    blocks_per_s: float
    items_per_s: float
    validator_v_per_tx: float
    validator_busy_percent: float
    executor_busy_percent: float | None
    geth_busy_percent: float | None
    mean_fee: float | None
    """In fee units, over the decisions after the warm-up."""
    timeouts: int
    """The bundles of the whole run that were aborted at a deadline."""
    errors: Counter[str]
    """The transactions that were rejected, stayed undecided or had an unexpected outcome, by reason."""

    def get_latency_ms(self, percentile: int) -> float:
        """Return a percentile of the latencies, which is infinite if nothing became final."""
        if not self.latencies_ms:
            return float("inf")
        return self.latencies_ms[len(self.latencies_ms) * percentile // 100]

    def to_row(self) -> Row:
        return {
            "Load": f"{self.setup.load} at {self.setup.rate:g}/s",
            "Idle kind": self.setup.idle,
            "Rollups": self.setup.rollups,
            "Delay ms": self.setup.delay_ms,
            "Failing %": 100 * self.setup.failures.share if "," in LOADS[self.setup.load].rollups else None,
            "Final/s": self.final_per_s,
            "p50 ms": self.get_latency_ms(50),
            "p99 ms": self.get_latency_ms(99),
            "Samples": len(self.latencies_ms),
            "Blocks/s": self.blocks_per_s,
            "Items/s": self.items_per_s,
            "Validator V/tx": self.validator_v_per_tx,
            "Validator %": self.validator_busy_percent,
            "Executor %": self.executor_busy_percent,
            "geth %": self.geth_busy_percent,
            "Mean fee": self.mean_fee,
            "Timeouts": self.timeouts,
            "Errors": ", ".join(f"{count} {reason}" for reason, count in self.errors.items()),
        }


def _prepare(setup: Setup) -> tuple[NetworkSpec, Traffic]:
    """Return a network in which only the busy rollups have the load's accounts, and the load."""
    load = LOADS[setup.load]
    idle_count = setup.rollups - len(load.rollups.split(","))
    rollups = add_idle_rollups(load.rollups, idle_count, IDLE_KINDS[setup.idle])
    config = DevnetConfig(setup.validators, rollups.replace("executors=1", f"executors={setup.executors}"), seed=None)
    keys = [random.Random(number).randbytes(32) for number in range(setup.accounts)]
    return load.prepare(config, keys, setup.failures)


class _Run:
    """Sends the load, and follows its outcomes at the first validator."""

    def __init__(self, setup: Setup) -> None:
        spec, traffic = _prepare(setup)
        self._setup = setup
        self._start = START_SECONDS + setup.warm_up_seconds
        self._end = self._start + setup.seconds
        self._network = ModelNetwork(
            spec.genesis, setup.delay_ms / 1_000, self._observe, has_infinite_cpu=setup.has_infinite_cpu
        )
        self._idle_executors: IdleExecutors | None = None
        self._unsent: deque[tuple[float, Node, Sequence[LoadTx]]] = deque()
        """The requests that the client has yet to send, each with its scheduled time and its node."""
        self._undecided: dict[Digest, tuple[float, LoadTx]] = {}
        """Each transaction with the time of its submission."""
        self._requests: list[Sequence[bytes]] = []
        """The items of each request, by its number."""
        self._uncertified: deque[ExecutedBlock] = deque()
        self._counts: Counter[str] = Counter()
        self._errors: Counter[str] = Counter()
        self._latencies_ms: list[float] = []
        self._fees: list[int] = []
        self._add_nodes(spec)
        self._schedule_load(traffic)

    def _add_nodes(self, spec: NetworkSpec) -> None:
        busy = {rollup.id for rollup in list_busy_rollups(spec.genesis)}
        idle = []
        for config in list_replica_configs(spec, verify_ed25519):
            if config.rollup_node is None or config.rollup_node.rollup in busy:
                self._network.add_node(config)
            else:
                idle.append(config.rollup_node)
        if idle:
            self._idle_executors = IdleExecutors(self._network, idle)

    def _schedule_load(self, traffic: Traffic) -> None:
        """Sign Poisson arrivals in advance, and group them into requests as the load generator does."""
        setup = self._setup
        rng = random.Random(setup.seed)
        requests: defaultdict[tuple[float, int], list[LoadTx]] = defaultdict(list)
        arrival = START_SECONDS
        for number in itertools.count():
            arrival += rng.expovariate(setup.rate / setup.wrapper_size)
            if arrival >= self._end:
                break
            transaction = traffic.make(number, setup.wrapper_size)
            sent_at = int(arrival * REQUESTS_PER_SECOND) / REQUESTS_PER_SECOND
            node_index = setup.validators if setup.is_gossiped else transaction.payer[0] % setup.validators
            requests[sent_at, node_index].append(transaction)
        for (sent_at, node_index), transactions in requests.items():
            self._unsent.append((sent_at, self._network.nodes[node_index], transactions))
            self._network.call_at(sent_at, self._send_due)

    def _send_due(self) -> None:
        """Send the requests whose time has come, unless too many transactions are undecided or the load has ended."""
        now = self._network.now
        while self._unsent and self._unsent[0][0] <= now < self._end and len(self._undecided) < self._setup.max_open:
            _, node, transactions = self._unsent.popleft()
            self._undecided |= {transaction.id: (now, transaction) for transaction in transactions}
            self._submit_at(now, node, [transaction.item_bytes for transaction in transactions])

    def _submit_at(self, sent_at: float, node: Node, items: Sequence[bytes]) -> None:
        event = events.ItemsSubmitted(len(self._requests), tuple(items))
        self._requests.append(items)
        self._network.call_at(sent_at, partial(node.post, event, 2 * MESSAGE_CPU_SECONDS))

    def _on_response(self, node: Node, request: int, results: Sequence[effects.SubmissionResult]) -> None:
        """Count the rejected transactions, but send those again that a busy node has refused, as the SDK does."""
        refused = []
        retry_ms = 0
        for item, result in zip(self._requests[request], results, strict=True):
            if result.retry_after_ms:
                refused.append(item)
                retry_ms = result.retry_after_ms
            elif result.rejection is not None:
                self._errors[result.rejection.reason.value] += 1
        if refused:
            self._submit_at(self._network.now + retry_ms / 1_000, node, refused)

    def _observe(self, node: Node, effect: effects.Effect) -> None:
        match effect:
            case effects.RespondToSubmission(request, results):
                self._on_response(node, request, results)
            case effects.PersistBlock(block) if node.index == 0 and self._idle_executors is not None:
                self._idle_executors.on_block(block)
            case effects.StoreExecution(executed) if node.index == 0:
                self._uncertified.append(executed)
                self._count(blocks=1, items=len(executed.results))
            case effects.StoreCommitmentCertificate(certificate) if node.index == 0:
                while self._uncertified and self._uncertified[0].header.height <= certificate.height:
                    self._record_outcomes(self._uncertified.popleft())
                self._send_due()

    def _record_outcomes(self, block: ExecutedBlock) -> None:
        for result in block.results:
            if result.status is Status.INADMISSIBLE and result.item_id in self._undecided:
                self._errors[result.reason] += 1
        for decision in block.decisions:
            sent_at, transaction = self._undecided.pop(decision.item_id)
            if self._network.now >= self._start:
                self._fees.append(decision.fee)
            # A bundle that must fail counts only if a verdict has aborted it.
            outcome = decision.reason.partition(":")[0] or "COMMIT"
            if outcome != ("COMMIT" if transaction.expected is Status.COMMIT else "NO"):
                self._errors[outcome] += 1
                continue
            self._count(final=transaction.weight)
            if sent_at >= self._start:
                self._latencies_ms.append(1_000 * (self._network.now - sent_at))

    def _count(self, **amounts: int) -> None:
        """Add to the counts, unless the measured period is yet to begin or has ended."""
        if self._start <= self._network.now < self._end:
            self._counts.update(amounts)

    def _is_done(self) -> bool:
        return not self._undecided or self._network.now >= self._end + DRAIN_SECONDS

    def measure(self) -> Result:
        measurement = self._network.measure(self._start, self._end, self._is_done)
        usages = measurement.usages
        counts = self._counts
        seconds = self._setup.seconds
        executor = next(iter(usages[self._setup.validators :]), None)
        return Result(
            setup=self._setup,
            final_per_s=counts["final"] / seconds,
            latencies_ms=sorted(self._latencies_ms),
            blocks_per_s=counts["blocks"] / seconds,
            items_per_s=counts["items"] / seconds,
            validator_v_per_tx=1e6 * usages[0].cpu_seconds / measurement.verify_us / max(1, counts["final"]),
            validator_busy_percent=100 * usages[0].busy_seconds / seconds,
            executor_busy_percent=100 * executor.busy_seconds / seconds if executor else None,
            geth_busy_percent=100 * executor.geth_seconds / seconds if executor and executor.geth_seconds else None,
            mean_fee=statistics.fmean(self._fees) if self._fees else None,
            timeouts=self._errors["TIMEOUT"],
            errors=self._errors + Counter(undecided=len(self._undecided)),
        )


def measure(setup: Setup) -> Result:
    """Run the model once, and return its figures. Call this outside `trio.run`."""
    return _Run(setup).measure()


def draw_costs(results: Sequence[Result]) -> str:
    """Return an SVG of the validator's cost. Each of up to four idle kinds needs one result per number of rollups."""
    series: defaultdict[str, list[float]] = defaultdict(list)
    for result in sorted(results, key=lambda result: result.setup.rollups):
        series[result.setup.idle].append(result.validator_v_per_tx)
    setup = results[0].setup
    return draw_series(
        title="A validator's CPU time per transaction beside idle rollups",
        subtitle=f"Modelled network, {setup.load} at {setup.rate:g} per second, by the kind of the idle rollups",
        x_title="Rollups",
        y_unit="V",
        xs=sorted({result.setup.rollups for result in results}),
        series=series,
    )


def draw_throughput(results: Sequence[Result]) -> str:
    """Return an SVG of throughput against the share of failures. Each of up to four delays needs every share."""
    series: defaultdict[str, list[float]] = defaultdict(list)
    for result in sorted(results, key=lambda result: result.setup.failures.share):
        series[f"{result.setup.delay_ms:g} ms one way"].append(result.final_per_s)
    setup = results[0].setup
    processors = "infinitely fast processors" if setup.has_infinite_cpu else "one core each"
    return draw_series(
        title="Bundles decided by verdicts per second",
        subtitle=f"Model of {setup.validators} validators with {processors}, {setup.load} at {setup.rate:g} per second",
        x_title=f"Percentage of bundles that fail ({setup.failures.side} side)",
        y_unit="/s",
        xs=sorted({100 * result.setup.failures.share for result in results}),
        series=series,
    )


def check_targets(base: Setup) -> bool:
    """Print ratios between runs, in which the machine's speed cancels out, and return whether all meet their limits."""
    baseline = statistics.median(measure(base).validator_v_per_tx for _ in range(3))
    ratios = []
    for idle, (rollups, limit) in itertools.product(("embedded", "data", "evm", "external"), ((64, 2.0), (256, 3.0))):
        cost = measure(replace(base, idle=idle, rollups=rollups)).validator_v_per_tx
        ratios.append((f"CPU beside {rollups - 1} idle rollups ({idle}), over that beside one", cost / baseline, limit))
    median_ms = measure(replace(base, load="builtin-bundle")).get_latency_ms(50)
    ratios.append(("Median of an external bundle, in block intervals", median_ms / BLOCK_INTERVAL_MS, 3.5))
    for name, ratio, limit in ratios:
        print(f"{'ok  ' if ratio <= limit else 'MISS'} {name}: {ratio:.2f} (at most {limit})")
    return all(ratio <= limit for _, ratio, limit in ratios)


def main() -> None:
    """Run every combination of the listed kinds, numbers of rollups, rates, delays and shares of failures."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--load", choices=LOADS, default=Setup.load)
    parser.add_argument("--idle", choices=IDLE_KINDS, nargs="+", default=[Setup.idle])
    parser.add_argument("--rollups", type=int, nargs="+", default=[Setup.rollups])
    parser.add_argument("--rate", type=float, nargs="+", default=[Setup.rate])
    parser.add_argument("--seconds", type=float, default=Setup.seconds)
    parser.add_argument("--warm-up-seconds", type=float, default=Setup.warm_up_seconds)
    parser.add_argument("--delay-ms", type=float, nargs="+", default=[Setup.delay_ms], help="one way, between nodes")
    parser.add_argument("--failing", type=float, nargs="+", default=[DEFAULT_FAILURES.share], help="a share, 0 to 1")
    parser.add_argument("--failing-side", choices=LEGS_BY_SIDE, default=DEFAULT_FAILURES.side)
    parser.add_argument("--infinite-cpu", action="store_true", help="let replicas take no time")
    parser.add_argument("--by-gossip", action="store_true", help="send the load to an executor")
    parser.add_argument("--max-open", type=float, default=Setup.max_open, help="the most undecided transactions")
    counts = ("validators", "executors", "accounts", "wrapper_size", "seed")
    for name in counts:
        parser.add_argument(f"--{name.replace('_', '-')}", type=int, default=getattr(Setup, name))
    parser.add_argument("--chart", type=Path, help="an SVG file for the validator's cost against the rollups")
    parser.add_argument("--failure-chart", type=Path, help="an SVG file for throughput against the share of failures")
    parser.add_argument("--check", action="store_true", help="exit with 1 if a target is missed")
    options = parser.parse_args()
    if options.max_open < 1:
        parser.error("--max-open: must be at least 1")
    if options.by_gossip and "executors" not in LOADS[options.load].rollups:
        parser.error(f"--by-gossip: the load {options.load} has no executor; choose one with external rollups")
    try:
        all_failures = [Failures(share, options.failing_side, options.seed) for share in options.failing]
    except LocalError as error:
        parser.error(str(error))
    fixed = {name: getattr(options, name) for name in ("load", "max_open", "seconds", "warm_up_seconds", *counts)}
    base = Setup(
        **fixed, delay_ms=options.delay_ms[0], has_infinite_cpu=options.infinite_cpu, is_gossiped=options.by_gossip
    )
    if options.check:
        sys.exit(0 if check_targets(base) else 1)
    cases = itertools.product(options.idle, options.rollups, options.rate, options.delay_ms, all_failures)
    setups = [
        replace(base, idle=idle, rollups=rollups, rate=rate, delay_ms=delay_ms, failures=failures)
        for idle, rollups, rate, delay_ms, failures in cases
    ]
    if options.chart and len(setups) != len(options.idle[: len(COLOURS)]) * len(options.rollups):
        parser.error(f"--chart: vary only --rollups and up to {len(COLOURS)} kinds after --idle")
    if options.failure_chart and len(setups) != len(options.delay_ms[: len(COLOURS)]) * len(all_failures):
        parser.error(f"--failure-chart: vary only --failing and up to {len(COLOURS)} values of --delay-ms")
    results = [measure(setup) for setup in setups]
    print(format_table([result.to_row() for result in results]))
    if options.chart:
        options.chart.write_text(draw_costs(results))
    if options.failure_chart:
        options.failure_chart.write_text(draw_throughput(results))


if __name__ == "__main__":
    main()
