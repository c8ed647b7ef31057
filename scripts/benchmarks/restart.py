"""Kill validators with SIGKILL under load, and measure how long each takes to restart and catch up.

Each round kills the next validator and starts `sequencer node` again at once. The time runs from the kill until the
node is connected to all peers, is neither an observer nor alarmed, and has reached the height that its peers had 0.1 s
earlier. The rounds share one chain, so the snapshot and the number of replayed blocks vary. The exit status is 1 if
a round exceeds the limit or a transaction has no outcome.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
from contextlib import AsyncExitStack, ExitStack, suppress

import trio

from sequencer.api import methods
from sequencer.api.results.status import StatusResponse
from sequencer.cli.output import print_json
from sequencer.sdk.client import Client
from sequencer.sdk.errors import UnreachableError
from sequencer.sdk.transport import Endpoint
from sequencer.testing.bench.network import DEFAULT_ACCOUNTS, BenchNetwork, bench_network, measure_verify_us
from sequencer.testing.bench.workloads import WORKLOADS
from sequencer.testing.devnet.process import NodeProcess
from sequencer.testing.load.generator import Phase

LOAD_BEFORE_KILL_SECONDS = 3.0
LOAD_AFTER_LIMIT_SECONDS = 1.0
POLL_SECONDS = 0.1
TIMEOUT_SECONDS = 60.0


class Restarter:
    """Replaces validator processes. `cleanup` stops the replacements."""

    def __init__(self, cleanup: ExitStack) -> None:
        self._cleanup = cleanup
        self._processes: dict[str, subprocess.Popen[bytes]] = {}

    async def restart(self, node: NodeProcess) -> None:
        if process := self._processes.get(node.name):
            process.kill()
            await trio.to_thread.run_sync(process.wait)
        else:
            node.kill()
            await node.wait()
        self._start(node)

    def _start(self, node: NodeProcess) -> None:
        command = [sys.executable, "-m", "sequencer", "node", "--home", str(node.home), "--json"]
        process = subprocess.Popen(
            [*command, "--stop-when-stdin-closes"],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            start_new_session=True,
        )
        self._processes[node.name] = self._cleanup.enter_context(process)
        self._cleanup.callback(process.kill)


async def read_status(endpoint: Endpoint) -> StatusResponse:
    """Return a node's status as soon as it responds."""
    while True:
        with suppress(UnreachableError):
            return await endpoint.request(methods.STATUS, methods.NoParams())
        await trio.sleep(POLL_SECONDS)


async def measure_restart(network: BenchNetwork, node: NodeProcess, restarter: Restarter) -> dict[str, float]:
    """Return the seconds from the kill to each stage. Stages that are not reached within the timeout are omitted."""
    stages: dict[str, float] = {}
    async with AsyncExitStack() as stack:
        endpoints = {each.name: await stack.enter_async_context(Endpoint(each.rpc)) for each in network.nodes}
        victim, killed_at = endpoints.pop(node.name), trio.current_time()

        def record(stage: str) -> None:
            stages[stage] = round(trio.current_time() - killed_at, 2)

        with trio.move_on_after(TIMEOUT_SECONDS):
            await restarter.restart(node)
            await read_status(victim)
            record("listening_s")
            while (await read_status(victim)).peers < len(endpoints):  # noqa: ASYNC110 # polls another process
                await trio.sleep(POLL_SECONDS)
            record("connected_s")
            while "caught_up_s" not in stages:
                height = max([(await read_status(peer)).height for peer in endpoints.values()])
                await trio.sleep(POLL_SECONDS)
                status = await read_status(victim)
                if status.height >= height and status.observer_reason is None and status.alarm is None:
                    record("caught_up_s")
    return stages


async def run_round(network: BenchNetwork, node: NodeProcess, restarter: Restarter, phase: Phase) -> dict[str, float]:
    result: dict[str, float] = {}

    async def interrupt() -> None:
        await trio.sleep(LOAD_BEFORE_KILL_SECONDS)
        result.update(await measure_restart(network, node, restarter))

    async with Client([each.rpc for each in network.nodes], network.genesis) as client, trio.open_nursery() as nursery:
        nursery.start_soon(interrupt)
        (load,) = await network.generator.run(client, [phase])
    return {**result, "sent": load.sent, "final": load.final, "unknown": load.unknown}


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--rate", type=float, default=750, help="transactions or data entries per second")
    parser.add_argument("--workload", choices=WORKLOADS, default="transfer")
    parser.add_argument("--accounts", type=int, default=DEFAULT_ACCOUNTS)
    parser.add_argument("--limit", type=float, default=5.0, help="seconds allowed for catching up")
    options = parser.parse_args()

    phase, passed = Phase(options.rate, LOAD_BEFORE_KILL_SECONDS + options.limit + LOAD_AFTER_LIMIT_SECONDS), 0
    with bench_network(options.workload, options.accounts) as network, ExitStack() as cleanup:
        restarter = Restarter(cleanup)
        for number in range(options.rounds):
            node = network.nodes[number % len(network.nodes)]
            network.generator.presign([phase])
            result = trio.run(run_round, network, node, restarter, phase)
            passed += "caught_up_s" in result and result["caught_up_s"] <= options.limit and not result["unknown"]
            print_json({"round": number + 1, "node": node.name, **result})
    print_json({"rounds": options.rounds, "passed": passed, "verify_us": measure_verify_us()})
    return 0 if passed == options.rounds else 1


if __name__ == "__main__":
    sys.exit(main())
