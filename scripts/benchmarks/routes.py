"""Measure bundles on two external rollups on real processes, for each route that a user can take and each distance.

    python -m scripts.benchmarks.routes
    python -m scripts.benchmarks.routes --vm geth --routes validator --delay-ms 0
    python -m scripts.benchmarks.routes --delay-ms 0 --distant-ms 300

On the route `validator`, the user pays for a wrapper and sends it to a validator. On `gossip`, she sends it to an
executor, which passes it on.

The delay applies to all peer-to-peer links, but not to RPC. Goodput counts the bundles that verdicts have decided, per
second from the first decision to the last. The exit status is 1 if an outcome is missing or wrong, or is a timeout.
"""

import argparse
import gc
import itertools
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

from p2p.network import Network, NetworkConfig
from scripts.support.tables import Row, format_table
from sequencer.cli.output import print_diagnostic, print_json
from sequencer.node.home.home import read_home
from sequencer.node.hooks import NodeHooks, make_libp2p_network
from sequencer.node.node import NodeAddresses
from sequencer.node.process import preload, run_process
from sequencer.protocol.errors import LocalError
from sequencer.testing.bench.failures import Failures
from sequencer.testing.bench.network import bench_network
from sequencer.testing.bench.workloads import make_bundle_workload
from sequencer.testing.devnet.fault_types import NodeFaults
from sequencer.testing.devnet.faults.links import Interface
from sequencer.testing.load.generator import Phase
from sequencer.testing.load.tracker import LoadReport

ROUTES = ("validator", "gossip")
WARM_UP = Phase(rate=10, seconds=1)


@dataclass(frozen=True)
class Setup:
    """The options of the command. Each pair of a delay and a route gets a new network, which runs all rates in turn."""

    vm: str = "evm"
    routes: Sequence[str] = ROUTES
    delay_ms: Sequence[float] = (0, 50, 200)
    distant_ms: float = 0
    """A further delay on everything that the last validator sends. That validator gets no bundles from the client."""
    rates: Sequence[float] = (25, 100)
    """The default gas budget has its lowest price for up to 125 of these bundles per second."""
    seconds: float = 6
    failing: float = 0.3
    validators: int = 4
    gas_per_second: int | None = None


def _run_delayed_node(setup: Setup, delay_ms: float, path: Path) -> int:
    """Run a node in a forked child, with a devnet's delay on everything that it sends to its peers.

    Return the node's exit status.
    """
    home = read_home(path, None)
    if home.config.name == f"val{setup.validators - 1}":
        delay_ms += setup.distant_ms
    interface = Interface(NodeFaults(delay_seconds=delay_ms / 1_000))

    def make_network(config: NetworkConfig) -> Network:
        return make_libp2p_network(replace(config, wrap_socket=interface.wrap_socket))

    def announce(addresses: NodeAddresses) -> None:
        print_json({"rpc": addresses.rpc})

    preload()
    gc.freeze()  # `sequencer node` also excludes its modules from collections.
    return run_process(home, announce, is_stdin_watched=True, hooks=NodeHooks(make_network))


def _measure_route(setup: Setup, delay_ms: float, route: str) -> Sequence[LoadReport]:
    """Send bundles along the route in a new network, and return a report for each rate, without the warm-up."""
    failures = Failures(setup.failing)
    phases = [WARM_UP, *(Phase(rate, setup.seconds) for rate in setup.rates)]
    with bench_network(
        workload=make_bundle_workload(setup.vm, failures, setup.gas_per_second),
        accounts=sum(phase.count for phase in phases),
        validators=setup.validators,
        run_node=partial(_run_delayed_node, setup, delay_ms),
    ) as network:
        near_validators = network.nodes[:-1] if setup.distant_ms else network.nodes
        entry = replace(network, nodes=near_validators if route == "validator" else [network.executors[0]])
        return [entry.run(phase).load for phase in phases][1:]


def measure_routes(setup: Setup, problems: list[str]) -> Iterator[Row]:
    """Yield a row for each delay, route and rate, and add missing or wrong outcomes to `problems`."""
    for delay_ms, route in itertools.product(setup.delay_ms, setup.routes):
        print_diagnostic(f"  {route} at {delay_ms:g} ms")
        for load in _measure_route(setup, delay_ms, route):
            if not load.is_clean:
                problems.append(f"{route} at {delay_ms:g} ms had {load.unknown} unknown outcomes and {load.mismatches}")
            if load.timeouts:
                problems.append(f"{route} at {delay_ms:g} ms had {load.timeouts} timeouts")
            yield {
                "Delay in ms": delay_ms,
                "Route": route,
                "Offered/s": load.rate,
                "Goodput/s": load.goodput_per_s,
                "Timeouts": load.timeouts,
                "p50 in ms": load.get_latency_ms(50),
                "p90 in ms": load.get_latency_ms(90),
                "Sent": load.sent,
                "Refused": load.rejected,
                "Unknown": load.unknown,
            }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--vm", choices=("evm", "geth"), default=Setup.vm)
    parser.add_argument("--routes", choices=ROUTES, nargs="+", default=Setup.routes)
    parser.add_argument("--delay-ms", type=float, nargs="+", default=Setup.delay_ms, help="one way, between nodes")
    parser.add_argument("--distant-ms", type=float, default=0, help="a further delay for the last validator")
    parser.add_argument("--rates", type=float, nargs="+", default=Setup.rates, help="bundles per second, ascending")
    parser.add_argument("--seconds", type=float, default=Setup.seconds, help="the duration of each rate")
    parser.add_argument("--failing", type=float, default=Setup.failing, help="the share that fails, on either rollup")
    parser.add_argument("--validators", type=int, default=Setup.validators)
    parser.add_argument("--gas-per-second", type=int, help="each rollup's gas budget, in place of the default")
    setup = Setup(**vars(parser.parse_args()))
    if setup.distant_ms and setup.validators < 2:
        parser.error("--distant-ms: needs at least two validators")
    problems: list[str] = []
    try:
        print(format_table(list(measure_routes(setup, problems))))
    except LocalError as error:
        parser.error(str(error))
    for problem in problems:
        print_diagnostic(problem, "red")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main())
