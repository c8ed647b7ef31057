"""Runs the rebalancing agent in processes that kill themselves at a given point. Forking saves the import time.

Usage: `python -m tests.support.agent_launcher URL JOURNAL`. Each input line is a point and the occurrence at which the
process dies. The output is a line for each bundle that it sends, followed by its exit status.
"""

import os
import signal
import sys
from fractions import Fraction
from pathlib import Path
from typing import Any
from unittest.mock import patch

import trio

from examples.markets.rebalancer import Policy, Progress, open_agent
from examples.markets.routing import Holding
from sequencer.sdk import Account, Client
from sequencer.sdk.connection.transport import Params

OWNER = Account(bytes([77]) * 32)
POLICY = Policy(
    targets={Holding("alpha", "gold"): Fraction(1, 2), Holding("beta", "silver"): Fraction(1, 2)},
    prices={"gold": 1, "silver": 1},
    tolerance=Fraction(15, 1000),
    max_slippage=Fraction(1, 100),
    loss_budget=10**6,
    fee_budget=10**8,
)


async def run_agent(url: str, path: Path, fatal_point: str, remaining: int) -> None:
    """Run the agent with the journal at `path`, and kill the process on reaching `fatal_point` `remaining` times."""

    def reach(point: str) -> None:
        nonlocal remaining
        if point == fatal_point:
            remaining -= 1
            if remaining == 0:
                os.kill(os.getpid(), signal.SIGKILL)

    def replace(source: Path, target: Path) -> None:
        reach("written")
        os.rename(source, target)
        reach("stored")

    class ObservedClient(Client):
        async def call(self, method: str, parameters: Params, path: str = "", *, rollup: str | None = None) -> Any:
            result = await super().call(method, parameters, path, rollup=rollup)
            reach("response")
            return result

        async def send(self, signed):
            print(f"sending {signed.id.hex()}", flush=True)
            status = await super().send(signed)
            reach("sent")
            return status

    with trio.fail_after(60), patch("os.replace", replace):
        async with ObservedClient(url) as client:
            await client.fetch_genesis()
            with open_agent(client, OWNER, POLICY, path) as agent:
                assert await agent.run() is Progress.BALANCED


if __name__ == "__main__":
    for line in sys.stdin:
        child = os.fork()
        if child == 0:
            name, occurrence = line.split()
            trio.run(run_agent, sys.argv[1], Path(sys.argv[2]), name, int(occurrence))
            os._exit(0)
        _, wait_status = os.waitpid(child, 0)
        print(os.waitstatus_to_exitcode(wait_status), flush=True)
