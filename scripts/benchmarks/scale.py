"""Simulate networks of several sizes across ten regions, and report what one block costs one validator.

    uv run python -m scripts.benchmarks.scale [--validators N ...] [--json]

The validators have the default parameters, no faults, unlimited bandwidth and infinitely fast processors. Each receives
transfers from its own client, so the load grows with the network and every lane is in use. Latency runs from a
transfer's submission until the same validator has executed it and holds a certificate for the result.

Messages and bytes are those that a validator receives, without the framing of the transport. Verifications exclude the
signatures of transactions. The CPU time is that of the replica and of decoding the messages. It excludes signatures,
the stateless checks of transactions, the transport, the disk and garbage collection.
"""

import argparse
import gc
import statistics
import time
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import asdict, astuple, dataclass

from scripts.support.tables import Row, format_table
from sequencer.cli.output import print_result
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.host.effects import Effect
from sequencer.protocol.host.events import Event, MessageReceived
from sequencer.protocol.host.peer_messages import PeerMessage, decode_message, encode_message, get_stream
from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE, Parameters
from sequencer.protocol.primitives import Digest, Height, Instant
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.bench.chart import draw_series
from sequencer.testing.simulation.fault_free import FaultFreeNetwork
from sequencer.testing.simulation.latency import get_delay_us
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, SECOND, Scheduler

SIZES = (4, 16, 50, 100)
RATE_PER_VALIDATOR = 4.0
"""Transfers per second, which make about one batch per lane and block."""
LOAD_START_US = 200 * MILLISECOND
WARM_UP_US = 2 * SECOND
"""The warm-up covers the first blocks, in which no HAVE is deferred (L4)."""
MAX_DRAIN_US = 10 * SECOND
STEP_US = 100 * MILLISECOND
LOCAL = "Local events"
"""The name under which timers, submissions and finished checks are counted."""


@dataclass(slots=True)
class Cost:
    """What the messages of one type have caused, including any execution that they enabled."""

    messages: float = 0
    bytes: float = 0
    verifications: float = 0
    cpu_us: float = 0


@dataclass(frozen=True, slots=True)
class ScaleResult:
    """The measurements of one network. Costs are per block and validator."""

    validators: int
    blocks_per_s: float
    transfers_per_block: float
    p50_ms: float
    p99_ms: float
    costs: dict[str, Cost]

    @property
    def total(self) -> Cost:
        return Cost(*map(sum, zip(*map(astuple, self.costs.values()), strict=True)))


def simulate(validators: int, seconds: float | None = None, rate: float = RATE_PER_VALIDATOR) -> ScaleResult:
    """Measure for `seconds` of simulated time. The default is shorter for a larger network, to save CPU time."""
    gc.disable()  # A collection would traverse all replicas and be charged to one.
    try:
        return _ScaleRun(validators, seconds or max(1.6, 80 / validators), rate).run()
    finally:
        gc.enable()


class _ScaleRun(Observer):
    def __init__(self, validators: int, seconds: float, rate: float) -> None:
        self._scheduler = Scheduler()
        self._seconds = seconds
        self._rate = rate
        self._end_us = WARM_UP_US + round(seconds * SECOND)
        self._network = FaultFreeNetwork(self._scheduler, validators, Parameters(), self)
        self._costs: defaultdict[str, Cost] = defaultdict(Cost)
        self._last_sent: tuple[PeerMessage | None, int, float] = None, 0, 0
        self._blocks = 0
        self._certified = [0] * validators
        self._uncertified: list[list[tuple[Height, Digest]]] = [[] for _ in range(validators)]
        """For each validator, the transfers of its client that it has executed."""
        self._latencies_us: dict[Digest, int] = {}
        self._clock_us = statistics.median(-time.thread_time_ns() + time.thread_time_ns() for _ in range(999)) / 1_000

    @property
    def _is_measuring(self) -> bool:
        return WARM_UP_US <= self._scheduler.now_us < self._end_us

    def run(self) -> ScaleResult:
        network = self._network
        network.start(self._on_transmitted)
        network.schedule_load(LOAD_START_US, self._end_us, round(SECOND / self._rate))
        for now_us in range(STEP_US, self._end_us + MAX_DRAIN_US, STEP_US):
            self._scheduler.run_until(now_us)
            if now_us >= self._end_us and len(self._latencies_us) == len(network.submitted_us):
                break
        else:
            raise RuntimeError("some transfers did not become final")
        latencies_ms = [
            self._latencies_us[item_id] / 1_000
            for item_id, (_, at_us) in network.submitted_us.items()
            if at_us >= WARM_UP_US
        ]
        blocks = self._blocks / len(network.nodes)
        percentiles = statistics.quantiles(latencies_ms, n=100, method="inclusive")
        costs = {name: Cost(*(total / self._blocks for total in astuple(cost))) for name, cost in self._costs.items()}
        return ScaleResult(
            validators=len(network.nodes),
            blocks_per_s=blocks / self._seconds,
            transfers_per_block=len(latencies_ms) / blocks,
            p50_ms=percentiles[49],
            p99_ms=percentiles[98],
            costs=dict(sorted(costs.items())),
        )

    def _on_transmitted(self, source: int, target: int, message: PeerMessage) -> int:
        if self._is_measuring:
            if self._last_sent[0] is not message:  # A broadcast passes the same object once per peer.
                data = encode_message(message)
                start_ns = time.thread_time_ns()
                decode_message(data, get_stream(message))
                self._last_sent = message, len(data), self._measure_us(start_ns)
            cost = self._costs[type(message).__name__]
            cost.messages += 1
            cost.bytes += self._last_sent[1]
            cost.cpu_us += self._last_sent[2]
        return get_delay_us(source, target)

    def _measure_us(self, start_ns: int) -> float:
        return (time.thread_time_ns() - start_ns) / 1_000 - self._clock_us

    def on_started(self, node: SimulatedNode) -> None:
        assert node.replica is not None
        handle = node.replica.handle

        def measure(event: Event, now: Instant) -> tuple[Effect, ...]:
            """Handle an event, and during the measurement add its cost to that of its message type."""
            if not self._is_measuring:
                return handle(event, now)
            cost = self._costs[type(event.message).__name__ if isinstance(event, MessageReceived) else LOCAL]
            verifications = self._network.verifications
            start_ns = time.thread_time_ns()
            effects = handle(event, now)
            cost.cpu_us += self._measure_us(start_ns)
            cost.verifications += self._network.verifications - verifications
            return effects

        node.replica.handle = measure  # type: ignore[method-assign]

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        self._blocks += self._is_measuring
        own = (
            result.item_id for result in block.results if self._network.submitted_us[result.item_id][0] == node.index
        )
        self._uncertified[node.index] += [(block.header.height, item_id) for item_id in own]
        self._record_latencies(node.index)

    def on_certified(self, node: SimulatedNode, certificate: CommitmentCertificate) -> None:
        self._certified[node.index] = certificate.height
        self._record_latencies(node.index)

    def _record_latencies(self, index: int) -> None:
        waiting = self._uncertified[index]
        while waiting and waiting[0][0] <= self._certified[index]:
            _, item_id = waiting.pop(0)
            self._latencies_us.setdefault(item_id, self._scheduler.now_us - self._network.submitted_us[item_id][1])


def format_results(results: Sequence[ScaleResult]) -> str:
    """Return a Markdown table of all networks, and one of the message types in the largest."""
    rows: list[Row] = [
        {
            "Validators": result.validators,
            "Blocks/s": result.blocks_per_s,
            "Transfers per block": result.transfers_per_block,
            "p50 in ms": result.p50_ms,
            "p99 in ms": result.p99_ms,
            **_describe(result.total),
        }
        for result in results
    ]
    largest = max(results, key=lambda result: result.validators)
    title = f"With {largest.validators} validators"
    types: list[Row] = [{title: name, **_describe(cost)} for name, cost in largest.costs.items()]
    return f"{format_table(rows)}\n\n{format_table(types)}"


def _describe(cost: Cost) -> dict[str, float]:
    return {
        "Messages": cost.messages,
        "kB": cost.bytes / 1_000,
        "Verifications": cost.verifications,
        "CPU in ms": cost.cpu_us / 1_000,
    }


def draw_results(results: Sequence[ScaleResult]) -> str:
    """Return an SVG of the costs divided by the number of validators, in which linear growth is a level line."""
    series = {
        "Messages": [result.total.messages / result.validators for result in results],
        "Verifications": [result.total.verifications / result.validators for result in results],
        "CPU µs / 100": [result.total.cpu_us / 100 / result.validators for result in results],
        "Bytes / 100": [result.total.bytes / 100 / result.validators for result in results],
    }
    title = "A validator's cost per block, divided by the number of validators"
    subtitle = "Simulated in ten regions, with every lane in use. A level line means linear growth."
    return draw_series(title, subtitle, "Validators", "", [result.validators for result in results], series)


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    sizes = range(2, MAX_COMMITTEE_SIZE + 1)
    parser.add_argument("--validators", type=int, nargs="+", choices=sizes, metavar="N", default=SIZES)
    parser.add_argument("--seconds", type=float, help="simulated time to measure")
    parser.add_argument("--rate", type=float, default=RATE_PER_VALIDATOR, help="transfers per second and validator")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    results = [simulate(size, options.seconds, options.rate) for size in options.validators]
    if options.json:
        for result in results:
            print_result(asdict(result), as_json=True)
    else:
        print(format_results(results))


if __name__ == "__main__":
    main()
