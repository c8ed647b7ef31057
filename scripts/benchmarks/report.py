"""Make the measurements and plots of docs/benchmarks.md.

    uv run python -m scripts.benchmarks.report [SECTION ...]

All sections take up to 40 minutes on two idle cores. Each prints Markdown tables and saves them in the output
directory as soon as it ends. report.md joins the latest tables of all sections, so a section can be repeated alone. The
exit status is 1 if a section has failed, or if an outcome is missing or unexpected.
"""

import argparse
import os
import sys
import time
import traceback
from collections.abc import Callable, Sequence
from concurrent.futures import ProcessPoolExecutor
from dataclasses import dataclass, field, replace
from itertools import islice
from pathlib import Path

from scripts.benchmarks import ordering_data, ordinary_calls, peers, publishing, routes, scale
from scripts.benchmarks.anvil_baseline import measure_anvil
from scripts.benchmarks.hostile_bytecode import measure_programs
from scripts.benchmarks.inner_loop import compare_with_anvil
from scripts.support.tables import Row, format_table
from sequencer.cli.output import print_diagnostic
from sequencer.protocol.errors import SequencerError
from sequencer.testing.bench.chart import draw_chart, draw_series
from sequencer.testing.bench.interpreter import describe_interpreter
from sequencer.testing.bench.network import DEFAULT_ACCOUNTS, BenchNetwork, BenchReport, bench_network
from sequencer.testing.bench.sweep import find_peak, run_sweep
from sequencer.testing.devnet.l1.anvil import find_anvil
from sequencer.testing.load.generator import Phase

ROOT = Path(__file__).parents[2]
SIZES = (4, 7, 10, 16)
MIN_P99_SAMPLES = 1_000
FEW_ACCOUNTS = 2_000
"""For the sections that do not depend on the size of the state, because a large genesis delays the start."""
WARM_UP_RATE = 20
WARM_UP_SECONDS = 1
EXECUTOR_WARM_UP_SECONDS = 12
"""A new geth answers at once, but keeps a core busy for about five seconds while it loads its KZG library."""
SWEEP_STEPS = 6
STEP_SECONDS = 8
SATURATION_FACTOR = 2
"""The offered load that saturates a network, relative to the highest throughput of its sweep."""

LOAD = {
    "Offered/s": "rate",
    "Seconds": "seconds",
    "Final/s": "final_per_s",
    "p50 in ms": "p50_ms",
    "p99 in ms": "p99_ms",
}
PER_TRANSACTION = {"CPU each in V": "cpu_v_per_tx", "Blocks/s": "blocks_per_s"}
PER_BLOCK = {
    "Blocks/s": "blocks_per_s",
    "Messages per block": "messages_per_block",
    "Syncs per block": "syncs_per_block",
}
COMMON = {"Unknown": "unknown", "Memory in MB": "rss_mb", "V in µs": "verify_us", "Steal in %": "steal_pct"}


@dataclass(slots=True)
class Session:
    """The settings of one invocation, and the problems that it has found."""

    output: Path
    plots: Path
    time_scale: float = 1
    sizes: Sequence[int] = SIZES
    simulated_sizes: Sequence[int] = scale.SIZES
    problems: list[str] = field(default_factory=list)

    def run(self, network: BenchNetwork, rate: float, seconds: float) -> BenchReport:
        """Measure one rate. The first load on a network is preceded by a warm-up."""
        if not network.generator.tracker.height:
            network.run(Phase(WARM_UP_RATE, WARM_UP_SECONDS))
        report = network.run(Phase(rate, seconds * self.time_scale))
        load = report.load
        print_diagnostic(f"  offered {rate:g}/s, final {load.final_per_s:g}/s, p50 {load.get_latency_ms(50)} ms")
        if not load.is_clean:
            self.problems.append(f"at {rate:g} per second, {load.unknown} unknown outcomes and {load.mismatches}")
        return report

    def saturate(self, network: BenchNetwork, first_rate: float, seconds: float) -> list[BenchReport]:
        """Return the steps of a sweep, followed by a run of `seconds` above the capacity."""
        sweep = run_sweep(lambda phase: self.run(network, phase.rate, phase.seconds), Phase(first_rate, STEP_SECONDS))
        steps = list(islice(sweep, SWEEP_STEPS))
        highest = max(step.load.final_per_s for step in steps)
        return [*steps, self.run(network, round(SATURATION_FACTOR * max(highest, first_rate)), seconds)]


def describe(report: BenchReport, costs: dict[str, str]) -> Row:
    """Return a run's row, with the given columns for its costs. A run with few samples gets no 99th percentile."""
    fields = report.to_json()
    if report.load.samples < MIN_P99_SAMPLES:
        del fields["p99_ms"]
    return {title: fields.get(name) for title, name in (LOAD | costs | COMMON).items()}


def describe_saturation(runs: Sequence[BenchReport]) -> str:
    """Return the table of a result of `Session.saturate`."""
    *steps, saturated = runs
    costs = {"p50 from acceptance": "accepted_p50_ms"} | PER_TRANSACTION
    peak = find_peak(steps)
    named = [("Peak" if step is peak else "Step", step) for step in sorted(steps, key=lambda step: step.load.rate)]
    return format_table([{"Run": name, **describe(run, costs)} for name, run in (*named, ("Saturated", saturated))])


def measure_light_load(session: Session) -> str:
    """Transfers at low rates on four validators."""
    with bench_network() as network:
        lone, paced = (session.run(network, rate, 20) for rate in (5, 50))
    # The pace keeps the CPU time per second about constant, so a block's cost is comparable only with one transfer.
    costs = PER_BLOCK | {"CPU per block in V": "cpu_v_per_block"}
    return format_table([describe(lone, costs), describe(paced, PER_BLOCK)])


def measure_inner_loop(session: Session) -> str:
    """A developer's inner loop on a devnet and on anvil."""
    return format_table(compare_with_anvil((1, 4), 2 * session.time_scale))


def measure_data(session: Session) -> str:
    """Data from its submission to a verifying follower, on four validators of this node and of CometBFT."""
    return ordering_data.compare_ordering(seconds=ordering_data.SECONDS * session.time_scale)


def measure_publishing(session: Session) -> str:
    """Files through `bundle publish` and through the SDK's sender, on four validators."""
    return publishing.compare_publishers(scale=session.time_scale)


def measure_peers(session: Session) -> str:
    """Transfers from separate callers on four validators of this node, of CometBFT with a ledger, and of wasmd."""
    return peers.compare_peers(seconds=peers.SECONDS * session.time_scale)


def measure_calls(session: Session) -> str:
    """Calls of `transact` with the public profile: on four validators, and then on two with a delay of 100 ms."""
    seconds = ordinary_calls.Setup.seconds * session.time_scale
    near = ordinary_calls.Setup(parts=("summary", "callers"), seconds=seconds)
    distant = replace(near, parts=("latency", "overload"), validators=2, delay_ms=100)
    return "\n\n".join(
        table for setup in (near, distant) for table in ordinary_calls.measure_calls(setup, session.problems)
    )


def measure_routes(session: Session) -> str:
    """Bundles on two external rollups with four validators, by delay and route."""
    setup = routes.Setup(seconds=routes.Setup.seconds * session.time_scale)
    return format_table(list(routes.measure_routes(setup, session.problems)))


def measure_distances(session: Session) -> str:
    """Bundles on two external rollups, if one of four validators is 300 ms away from all other nodes."""
    setup = routes.Setup(delay_ms=(0,), distant_ms=300, rates=(25,), seconds=routes.Setup.seconds * session.time_scale)
    return format_table(list(routes.measure_routes(setup, session.problems)))


def measure_executors(session: Session) -> str:
    """Bundles on two external rollups, with one validator and one executor for each rollup."""
    rows: list[Row] = []
    for workload, rates in (("geth-bundle", (25, 80)), ("external-bundle", (40, 100))):
        with bench_network(workload, FEW_ACCOUNTS, 1) as network:
            network.run(Phase(WARM_UP_RATE, EXECUTOR_WARM_UP_SECONDS * session.time_scale))
            for rate in rates:
                run = session.run(network, rate, MIN_P99_SAMPLES / rate)
                rows.append({"Workload": workload, **describe(run, PER_TRANSACTION)})
    return format_table(rows)


def measure_saturation(session: Session) -> str:
    """Transfers up to saturation on four validators."""
    with bench_network() as network:
        runs = session.saturate(network, 200, 20)
    chart = draw_chart(runs[:-1], "Transfers", f"4 validators, {DEFAULT_ACCOUNTS:,} accounts")
    (session.plots / "latency-throughput.svg").write_text(chart)
    return describe_saturation(runs)


def measure_one_validator(session: Session) -> str:
    """Transfers up to saturation on one validator."""
    with bench_network(validators=1) as network:
        return describe_saturation(session.saturate(network, 1_500, 10))


def measure_sizes(session: Session) -> str:
    """50 transfers per second on networks of several sizes."""
    runs = []
    for size in session.sizes:
        with bench_network("transfer", FEW_ACCOUNTS, size) as network:
            runs.append(session.run(network, 50, 20))
    series = {f"p{percentile}": [run.load.get_latency_ms(percentile) or 0 for run in runs] for percentile in (50, 99)}
    subtitle = f"50 transfers per second, fsync, all validators on {os.cpu_count()} cores"
    chart = draw_series("Latency to a verified certificate", subtitle, "Validators", "ms", session.sizes, series)
    (session.plots / "latency-validators.svg").write_text(chart)
    return format_table(
        [{"Validators": size, **describe(run, PER_BLOCK)} for size, run in zip(session.sizes, runs, strict=True)]
    )


def measure_evm(session: Session) -> str:
    """ERC-20 transfers on saturated validators and on anvil."""
    find_anvil()
    rows: list[Row] = []
    for name, size, first_rate in (("Four validators", 4, 600), ("One validator", 1, 1_500)):
        with bench_network("erc20", FEW_ACCOUNTS, size) as network:
            *_, saturated = session.saturate(network, first_rate, 8)
        rows.append({"Node": name, **describe(saturated, PER_TRANSACTION)})
    rows.append({"Node": "anvil", "CPU each in V": measure_anvil(network.genesis.rollups[0], network.keys)})
    return format_table(rows)


def measure_simulation(session: Session) -> str:
    """Simulated networks in ten regions, with costs per block and validator."""
    with ProcessPoolExecutor(2) as pool:  # The largest network takes longer than all others together.
        results = list(pool.map(scale.simulate, sorted(session.simulated_sizes, reverse=True)))[::-1]
    (session.plots / "cost-validators.svg").write_text(scale.draw_results(results))
    return scale.format_results(results)


def measure_bytecode(session: Session) -> str:
    """The most expensive EVM programs that we know."""
    return format_table(measure_programs())


SECTIONS: dict[str, Callable[[Session], str]] = {
    "calls": measure_calls,
    "peers": measure_peers,
    "routes": measure_routes,
    "distances": measure_distances,
    "executors": measure_executors,
    "loop": measure_inner_loop,
    "light": measure_light_load,
    "data": measure_data,
    "publishing": measure_publishing,
    "saturation": measure_saturation,
    "single": measure_one_validator,
    "sizes": measure_sizes,
    "evm": measure_evm,
    "simulation": measure_simulation,
    "bytecode": measure_bytecode,
}


def run_sections(session: Session, names: Sequence[str]) -> None:
    """Run and save each section. One that fails is recorded as a problem, and its earlier tables are kept."""
    for directory in (session.output, session.plots):
        directory.mkdir(parents=True, exist_ok=True)
    for name in names:
        print_diagnostic(f"{name}:")
        start = time.monotonic()
        try:
            text = f"## {(SECTIONS[name].__doc__ or name).rstrip('.')}\n\n{SECTIONS[name](session)}\n"
        except SequencerError:  # The later sections are independent of this one.
            session.problems.append(f"the section {name} failed: {traceback.format_exc()}")
            print_diagnostic(session.problems[-1], "red")
            continue
        text += f"\nThe interpreter was {describe_interpreter()}.\n"
        (session.output / f"{name}.md").write_text(text)
        saved = (session.output / f"{section}.md" for section in SECTIONS)
        (session.output / "report.md").write_text("\n".join(path.read_text() for path in saved if path.exists()))
        print_diagnostic(f"  took {time.monotonic() - start:.0f} s")
        print(text, flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("sections", nargs="*", metavar="SECTION", help=f"any of {', '.join(SECTIONS)} (default: all)")
    parser.add_argument("--output", type=Path, default=ROOT / "benchmark-report", help="directory for the tables")
    parser.add_argument("--plots", type=Path, default=ROOT / "docs", help="directory for the plots")
    parser.add_argument("--time-scale", type=float, default=1, help="factor for the duration of each real load")
    parser.add_argument("--sizes", type=int, nargs="+", default=SIZES, metavar="N", help="numbers of real validators")
    parser.add_argument("--simulated-sizes", type=int, nargs="+", default=scale.SIZES, metavar="N")
    options = parser.parse_args()
    if unknown := set(options.sections) - set(SECTIONS):
        parser.error(f"unknown section {min(unknown)!r}; choose from {', '.join(SECTIONS)}")
    os.environ["PATH"] += f"{os.pathsep}{ROOT / 'node_modules' / '.bin'}"  # `npm install` puts anvil there.
    session = Session(
        output=options.output,
        plots=options.plots,
        time_scale=options.time_scale,
        sizes=options.sizes,
        simulated_sizes=options.simulated_sizes,
    )
    run_sections(session, options.sections or list(SECTIONS))
    for problem in session.problems:
        print_diagnostic(problem, "red")
    return 1 if session.problems else 0


if __name__ == "__main__":
    sys.exit(main())
