"""Measure ordering latency in a simulated network without faults, block pacing or disk delays.

One client per validator submits transfers at random times. A batch's latency runs from the moment its creator has
stored it until the last validator has stored a finalized block that contains it. Messages take either a fixed delay or
half the round-trip time between two cloud regions. `sequencer simulate --latency` prints the result.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from statistics import mean, median, quantiles

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import FinalizedBlock, Proposal
from sequencer.protocol.errors import LocalError
from sequencer.protocol.host.peer_messages import PeerMessage, encode_message
from sequencer.protocol.host.recovery import VoteRecord
from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE, Parameters
from sequencer.protocol.primitives import Digest
from sequencer.testing.simulation.fault_free import FaultFreeNetwork
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, SECOND, Scheduler
from sequencer.testing.simulation.runtime.store import StoreRecord

REGIONS = (
    "Dallas",
    "Toronto",
    "Washington",
    "Frankfurt",
    "London",
    "Madrid",
    "Osaka",
    "Sydney",
    "Tokyo",
    "São Paulo",
)

ROUND_TRIPS_MS = (
    (34, 31, 123, 113, 119, 150, 186, 143, 146),
    (19, 93, 82, 108, 168, 215, 162, 129),
    (91, 75, 87, 172, 214, 164, 118),
    (13, 29, 232, 250, 233, 198),
    (27, 244, 261, 243, 188),
    (257, 275, 258, 209),
    (122, 9, 293),
    (115, 328),
    (284,),
)
"""Row i holds the round-trip times from region i to each later region.

The figures are IBM Cloud's published inter-region averages for 27 July to 25 August 2024.
"""

LOCAL_ROUND_TRIP_MS = 2
"""The round-trip time within one region."""


def get_delay_us(source: int, target: int) -> int:
    """Return the one-way delay between two validators, which are assigned to regions round-robin."""
    left, right = sorted((source % len(REGIONS), target % len(REGIONS)))
    round_trip_ms = LOCAL_ROUND_TRIP_MS if left == right else ROUND_TRIPS_MS[left][right - left - 1]
    return round_trip_ms * 1_000 // 2


WARM_UP_US = 3 * SECOND
"""The initial period, in which connections open and nothing is measured."""
DRAIN_US = 5 * SECOND
"""The final period, in which the last batches become final."""


@dataclass(frozen=True, slots=True)
class LatencyOptions:
    """The network and duration of a latency measurement."""

    validators: int = 4
    delay_ms: int | None = 100
    """The one-way delay of every message, from 1 to 10,000. None spreads the validators over `REGIONS`."""
    seconds: int = 30
    """The length of the measured period in simulated seconds."""
    seed: int = 0

    def verify(self) -> None:
        """Raise `LocalError`, naming the option, if an option is out of range."""
        if not 2 <= self.validators <= MAX_COMMITTEE_SIZE:
            raise LocalError(f"validators: must be 2..{MAX_COMMITTEE_SIZE}, got {self.validators}")
        if self.delay_ms is not None and not 1 <= self.delay_ms <= 10_000:
            raise LocalError(f"delay_ms: must be 1..10000, got {self.delay_ms}")
        if self.seconds < 1:
            raise LocalError(f"seconds: must be at least 1, got {self.seconds}")

    def make_parameters(self) -> Parameters:
        """Return parameters without pacing. Across regions, larger committees send less often to limit traffic."""
        if self.delay_ms is None:
            return Parameters(
                view_timeout_base_ms=400,
                pace_ms=0,
                batch_interval_ms=max(20, 2 * self.validators),
                have_interval_ms=max(10, self.validators),
            )
        return Parameters(
            view_timeout_base_ms=4 * self.delay_ms,
            pace_ms=0,
            idle_ms=10 * self.delay_ms,
            batch_interval_ms=1,
            have_interval_ms=1,
        )

    @property
    def interval_us(self) -> int:
        """Mean time between two transfers of one client: about one batch per lane and block."""
        if self.delay_ms is None:
            return SECOND
        return 2 * self.delay_ms * MILLISECOND


@dataclass(frozen=True, slots=True)
class LatencyResult:
    """The raw samples of a latency measurement."""

    options: LatencyOptions
    latencies_us: tuple[int, ...]
    """For each batch, the time from its creation until the last validator finalized it."""
    finalities_us: tuple[int, ...]
    """For each block, the time from its proposal until the last validator finalized it."""
    unfinished: int
    """The number of batches and proposals that were not final on every validator at the end."""
    bytes_per_second: tuple[float, ...]
    """The rate at which each validator sent encoded messages."""

    def to_json(self) -> dict[str, object]:
        """Return the output of `simulate --latency --json`. The `*_delays` fields are in units of one message delay."""
        value: dict[str, object] = {
            "validators": self.options.validators,
            "delay_ms": self.options.delay_ms,
            "batches": len(self.latencies_us),
            "unfinished": self.unfinished,
            "blocks": len(self.finalities_us),
            "p50_ms": round(median(self.latencies_us) / 1_000, 1),
            "p99_ms": round(_get_percentile(self.latencies_us, 99) / 1_000, 1),
            "finality_p50_ms": round(median(self.finalities_us) / 1_000, 1),
            "bytes_per_validator_second": round(mean(self.bytes_per_second)),
            "max_bytes_per_second": round(max(self.bytes_per_second)),
        }
        if self.options.delay_ms is not None:
            unit_us = self.options.delay_ms * 1_000
            value |= {
                "p50_delays": round(median(self.latencies_us) / unit_us, 2),
                "p99_delays": round(_get_percentile(self.latencies_us, 99) / unit_us, 2),
                "finality_p50_delays": round(median(self.finalities_us) / unit_us, 2),
            }
        return value


def measure_latency(options: LatencyOptions) -> LatencyResult:
    """Run the measurement. Raise `LocalError` if the options are invalid or no block became final."""
    options.verify()
    run = _LatencyRun(options)
    run.run()
    return run.make_result()


class LatencyRecorder(Observer):
    """Record when batches and blocks are created and when the last validator finalizes them."""

    def __init__(self, scheduler: Scheduler, size: int) -> None:
        self._scheduler = scheduler
        self._size = size
        self.started_us: dict[Digest, int] = {}
        """The creation time of each batch and block that is not yet final everywhere."""
        self._counts: dict[Digest, int] = {}
        self.batches_us: list[tuple[int, int]] = []
        """The (creation time, latency) of each batch."""
        self.blocks_us: list[tuple[int, int]] = []
        """The (proposal time, latency) of each block."""

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        if isinstance(message, Proposal):
            self.started_us.setdefault(message.header.digest, self._scheduler.now_us)

    def on_durable(self, node: SimulatedNode, votes: Sequence[VoteRecord], records: Sequence[StoreRecord]) -> None:
        for record in records:
            if isinstance(record, Batch) and record.header.lane == node.index:
                self.started_us[record.digest] = self._scheduler.now_us
            elif isinstance(record, FinalizedBlock):
                self._record_finalized(record.header.digest, self.blocks_us)
                for batch in record.batches:
                    self._record_finalized(batch.digest, self.batches_us)

    def _record_finalized(self, digest: Digest, done: list[tuple[int, int]]) -> None:
        self._counts[digest] = self._counts.get(digest, 0) + 1
        if self._counts[digest] == self._size and digest in self.started_us:
            started_us = self.started_us.pop(digest)
            done.append((started_us, self._scheduler.now_us - started_us))


class _LatencyRun:
    """One network and its clients."""

    def __init__(self, options: LatencyOptions) -> None:
        self.options = options
        self._scheduler = Scheduler()
        self._end_us = WARM_UP_US + options.seconds * SECOND
        self._recorder = LatencyRecorder(self._scheduler, options.validators)
        self._sent_bytes = [0] * options.validators
        self._last_encoded: tuple[PeerMessage | None, int] = (None, 0)

    def run(self) -> None:
        """Run the warm-up, measurement and drain periods."""
        options = self.options
        network = FaultFreeNetwork(
            self._scheduler,
            options.validators,
            options.make_parameters(),
            self._recorder,
            options.seed,
        )
        for node in network.nodes:
            node.sync_us = (0, 0)
        network.start(self._intercept)
        network.schedule_load(SECOND, self._end_us, options.interval_us)
        self._scheduler.run_until(self._end_us + DRAIN_US)

    def make_result(self) -> LatencyResult:
        """Return the samples of the measured period."""
        batches = [latency for started, latency in self._recorder.batches_us if started >= WARM_UP_US]
        blocks = [latency for started, latency in self._recorder.blocks_us if WARM_UP_US <= started < self._end_us]
        if len(batches) < 2 or not blocks:
            raise LocalError("no block became final: the network is too slow for the time that was simulated")
        waiting = sum(WARM_UP_US <= started < self._end_us for started in self._recorder.started_us.values())
        rates = tuple(sent / self.options.seconds for sent in self._sent_bytes)
        return LatencyResult(self.options, tuple(batches), tuple(blocks), waiting, rates)

    def _intercept(self, source: int, target: int, message: PeerMessage) -> int:
        """Count the message's bytes and return its delay."""
        if WARM_UP_US <= self._scheduler.now_us < self._end_us:
            if self._last_encoded[0] is not message:  # A broadcast passes the same object once per peer.
                self._last_encoded = (message, len(encode_message(message)))
            self._sent_bytes[source] += self._last_encoded[1]
        if self.options.delay_ms is None:
            return get_delay_us(source, target)
        return self.options.delay_ms * MILLISECOND


def _get_percentile(values: Sequence[int], percent: int) -> float:
    return quantiles(values, n=100, method="inclusive")[percent - 1]
