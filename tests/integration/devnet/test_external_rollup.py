"""A devnet with an external rollup, whose executor runs in a separate node."""

import json
import signal
from contextlib import aclosing
from fractions import Fraction
from pathlib import Path
from typing import Any

import trio

from examples.markets.routing import Holding, Order
from examples.markets.solver import Solver
from examples.markets.solver_client import SolverClient
from examples.markets.solver_server import SolverServer
from examples.route import trade
from examples.session import ExampleSession
from sequencer.sdk import Account, Client
from sequencer.testing import Devnet, wait_until
from tests.support.devnet import DevnetProcess, run_json, start_devnet

SMALL = ("--validators", "1", "--rollups", "alpha,gamma:key_value:executors=1")


def send_marker(devnet: DevnetProcess, directory: Path, key: str) -> dict[str, Any]:
    """Send a bundle that sets `key` on both rollups."""
    legs = [
        {"rollup": rollup, "signer": "alice", "operations": [{"name": "set", "arguments": [key, "1"]}]}
        for rollup in ("alpha", "gamma")
    ]
    (directory / "draft.json").write_text(json.dumps({"payer": "alice", "legs": legs}))
    return devnet.run_json("bundle", "send", str(directory / "draft.json"))


def read_marker(devnet: DevnetProcess, url: str, rollup: str, key: str) -> object:
    return devnet.call(url, "seq_getState", rollup=rollup, key=key)["value"]


def test_executor_attests_bundles_and_retains_its_state_across_a_restart(tmp_path: Path) -> None:
    home = ("--home", str(tmp_path / "net"))
    with start_devnet(tmp_path, *SMALL, *home) as first:
        (entry,) = first.ready["executors"]
        assert (entry["name"], entry["rollup"], sorted(entry["p2p"])) == ("gamma-0", "gamma", ["open"])
        assert first.run_json("status", "--rpc", entry["rpc"])["role"] == "executor"
        assert send_marker(first, tmp_path, "kv/first")["status"] == "committed"
        height = first.call(first.ready["rpc"], "seq_status")["height"]
        wait_until(lambda: first.call(entry["rpc"], "seq_status")["height"] >= height, 60, "the executor to commit")
        assert first.stop(signal.SIGINT) == 0
        assert first.wait_for_orphans() == []
    with start_devnet(tmp_path, *home) as second:
        (resumed,) = second.ready["executors"]
        assert all(resumed[key] == entry[key] for key in ("name", "peer_ids", "p2p", "home"))
        assert read_marker(second, resumed["rpc"], "gamma", "kv/first") == "1"
        assert send_marker(second, tmp_path, "kv/second")["status"] == "committed"
        second.nodes[1].kill()
        event = second.wait_for_event("node_exited")
        assert (event["name"], event["has_quorum"]) == ("gamma-0", False)
        second.stop(signal.SIGINT)


async def exit_through_a_solver(url: str) -> list[int]:
    """Sell gold on delta to a solver that pays on alpha, and return the changes to the trader's two balances."""
    source = Holding("delta", "gold")
    target = Holding("alpha", "gold")
    async with Client(url) as client, trio.open_nursery() as nursery:
        genesis = await client.fetch_genesis()
        accounts = {each.name: Account(each.seed) for each in await client.get_dev_accounts()}
        session = ExampleSession(client, accounts, print)
        solver = Solver(genesis, session.bob, {(source, target): Fraction(99, 100)}, {target: 1_000})
        async with SolverClient(await SolverServer(solver, client).start(nursery)) as remote:
            quote = await remote.quote(Order(source, target, 1_000))
            assert quote is not None
            paid, received = await trade(session, quote, remote)
        nursery.cancel_scope.cancel()
    return [-paid, received]


def test_examples_and_a_fast_exit_pass_with_an_external_rollup(tmp_path: Path) -> None:
    with Devnet(1, "alpha,beta,delta:executors=1", profile="development", time="virtual", seed=1) as devnet:
        executor = devnet.ready["executors"][0]["rpc"]
        swapped = run_json(devnet, "example", "external_swap", "--rpc", executor)
        assert (swapped["passed"], swapped["rollup"], swapped["swapped"]) == (True, "delta", "COMMIT")
        guarded = run_json(devnet, "example", "guard")
        assert guarded["passed"]
        assert guarded["aborted"].startswith("ABORT NO:delta:BELOW_MINIMUM")
        assert trio.run(exit_through_a_solver, executor) == [-1_000, 990]


def test_A23_data_leg_that_an_executor_decided_is_served_from_disk_at_the_decision_height(tmp_path: Path) -> None:
    legs = [
        {"rollup": "feed", "signer": "alice", "entries": ["0xabcd"]},
        {"rollup": "delta", "signer": "alice", "operations": []},
    ]
    (tmp_path / "draft.json").write_text(json.dumps({"payer": "alice", "legs": legs}))

    async def read(url: str) -> list[tuple[bytes, ...]]:
        async with Client(url) as client:
            await client.fetch_genesis()
            async with aclosing(client.follow_data("feed", joint["height"] + 1)) as stream:
                blocks = [await anext(stream) for _ in range(joint["height"], last["height"])]
        return [publication.entries for block in blocks for publication in block.publications]

    with Devnet(1, "feed:data,delta:executors=1", profile="development", time="virtual", seed=1) as devnet:
        joint = run_json(devnet, "bundle", "send", str(tmp_path / "draft.json"))
        assert joint["status"] == "committed"
        last = run_json(devnet, "bundle", "publish", "feed", "hello")
        devnet.restart("val0")
        assert trio.run(read, devnet.ready["rpc"]) == [(b"\xab\xcd",), (b"hello",)]
