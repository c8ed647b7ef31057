"""Break the latency of transactions on real validators into its stages.

    uv run python -m scripts.benchmarks.stages [--workload data] [--rates 5 1000 3000]

Each validator notes when its replica handles an event, and writes the times to a file when it stops. All processes
read the same monotonic clock. A write to the disk counts towards the stage that waits for it. The table has means,
because they add up to the whole.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from itertools import pairwise
from pathlib import Path
from typing import NoReturn, TypeAlias

import trio

from scripts.support.tables import Row, format_table
from sequencer.node.home.home import read_home
from sequencer.node.hooks import NodeHooks
from sequencer.node.node import NodeAddresses
from sequencer.node.process import run_process
from sequencer.protocol.chain.batch import decode_payload
from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.host.effects import Broadcast, Effect, PersistBatch, StoreCommitmentCertificate, StoreExecution
from sequencer.protocol.host.events import Event, ItemsSubmitted
from sequencer.protocol.items.item import peek_bundle_id
from sequencer.protocol.primitives import Digest, Instant
from sequencer.replica.replica import Replica
from sequencer.sdk.verification.finality import FinalBlock
from sequencer.testing.bench.network import BenchReport, bench_network
from sequencer.testing.devnet.temporary import temporary_directory
from sequencer.testing.load.generator import Phase
from sequencer.testing.load.tracker import LoadReport, TxTracker
from sequencer.testing.load.traffic import LoadTx

STAGES = ("Submit", "Batch", "Propose", "Vote and execute", "Certify", "Deliver")
"""Each stage includes the wait for the step that names it."""
WARM_UP = Phase(20, 1)

Times: TypeAlias = dict[str, float]
"""Monotonic seconds by a milestone and its transaction id or height, such as "proposed 12"."""


class RecordingReplica:
    """Runs a replica, and notes the time of each submission and effect."""

    def __init__(self, replica: Replica, records: list[tuple[float, Event | Effect]]) -> None:
        self._replica = replica
        self._records = records

    def start(self, now: Instant) -> tuple[Effect, ...]:
        return self._replica.start(now)

    def get_timer(self) -> int | None:
        return self._replica.get_timer()

    def handle(self, event: Event, now: Instant) -> tuple[Effect, ...]:
        if isinstance(event, ItemsSubmitted):
            self._records.append((time.monotonic(), event))
        effects = self._replica.handle(event, now)
        for effect in effects:
            self._records.append((time.monotonic(), effect))
        return effects


def list_milestones(record: Event | Effect) -> list[str]:
    """Return the keys in `Times` that an event or effect marks. Most mark none."""
    match record:
        case ItemsSubmitted(_, items):
            return [f"submitted {peek_bundle_id(item).hex()}" for item in items]
        case PersistBatch(batch):
            return [f"batched {peek_bundle_id(item).hex()}" for item in decode_payload(batch.payload)]
        case Broadcast(Proposal(header)):
            return [f"proposed {header.height}"]
        case StoreExecution(block):
            return [f"executed {block.header.height}"]
        case StoreCommitmentCertificate(certificate):
            return [f"certified {certificate.height}"]
        case _:
            return []


def run_validator(home: Path, output: Path) -> None:
    """Run a validator until its standard input closes, and then write its `Times` into the directory `output`."""
    records: list[tuple[float, Event | Effect]] = []

    def announce(addresses: NodeAddresses) -> None:
        print(json.dumps({"rpc": addresses.rpc}), flush=True)

    hooks = NodeHooks(wrap_replica=lambda replica, _: RecordingReplica(replica, records))
    run_process(read_home(home), announce, is_stdin_watched=True, hooks=hooks)
    times = {milestone: seconds for seconds, record in reversed(records) for milestone in list_milestones(record)}
    (output / home.name).write_text(json.dumps(times))


def exec_validator(output: Path, home: Path) -> NoReturn:
    """Replace a forked child with `run_validator`."""
    os.execv(sys.executable, (sys.executable, "-m", "scripts.benchmarks.stages", "--validator", home, output))


class RecordingTracker(TxTracker):
    """Also notes when each transaction was due, and in which block and when the client saw its outcome."""

    def __init__(self) -> None:
        super().__init__()
        self.scheduled: dict[Digest, float] = {}
        self.delivered: dict[Digest, tuple[FinalBlock, float]] = {}

    def on_sent(self, tx: LoadTx, report: LoadReport, scheduled_at: float) -> None:
        super().on_sent(tx, report, scheduled_at)
        self.scheduled[tx.id] = scheduled_at - trio.current_time() + time.monotonic()

    def on_block(self, block: FinalBlock, now: float) -> None:
        super().on_block(block, now)
        for transaction in block.transactions:
            if transaction.item_id in self.scheduled:
                self.delivered.setdefault(transaction.item_id, (block, time.monotonic()))


def describe_run(report: BenchReport, tracker: RecordingTracker, times: dict[str, list[float]]) -> Row:
    """Return the mean milliseconds of each stage. `times` has each milestone's times on all validators."""
    durations: defaultdict[str, list[float]] = defaultdict(list)
    for item_id, (block, delivered_at) in tracker.delivered.items():
        by_first = [f"submitted {item_id.hex()}", f"batched {item_id.hex()}", f"proposed {block.height}"]
        by_all = [f"executed {block.height}", f"certified {block.height}"]
        if not times.keys() >= {*by_first, *by_all}:
            continue  # The block was certified through a later one.
        moments = [tracker.scheduled[item_id]]
        moments += [min(times[milestone]) for milestone in by_first]
        moments += [statistics.median(times[milestone]) for milestone in by_all]
        moments.append(delivered_at)
        for stage, (start, end) in zip(STAGES, pairwise(moments), strict=True):
            durations[stage].append(1_000 * (end - start))
    fields = report.to_json()
    return {
        "Offered/s": report.load.rate,
        **{stage: statistics.fmean(durations[stage]) for stage in STAGES},
        "p50": fields["p50_ms"],
        "Blocks/s": fields["blocks_per_s"],
        "CPU in %": 100 * report.cpu_seconds / report.load.seconds,
        "V in µs": report.verify_us,
    }


def measure_stages(workload: str, rates: Sequence[float], seconds: float, validators: int = 4) -> list[Row]:
    """Run each rate for `seconds` on one network, and return a row of milliseconds for each."""
    runs = []
    times: defaultdict[str, list[float]] = defaultdict(list)
    with temporary_directory() as output:
        with bench_network(workload, validators=validators, run_node=partial(exec_validator, output)) as network:
            network.run(WARM_UP)
            for rate in rates:
                tracker = RecordingTracker()
                network.generator.tracker = tracker
                runs.append((network.run(Phase(rate, seconds)), tracker))
        for path in output.iterdir():
            for milestone, moment in json.loads(path.read_text()).items():
                times[milestone].append(moment)
    return [describe_run(report, tracker, times) for report, tracker in runs]


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--workload", choices=("data", "transfer", "bundle"), default="data")
    parser.add_argument("--rates", type=float, nargs="+", default=(5, 1_000, 3_000), metavar="RATE")
    parser.add_argument("--seconds", type=float, default=10, help="duration of each rate")
    parser.add_argument("--validator", type=Path, nargs=2, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.validator:
        run_validator(*options.validator)
    else:
        print(format_table(measure_stages(options.workload, options.rates, options.seconds)))


if __name__ == "__main__":
    main()
