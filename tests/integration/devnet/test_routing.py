"""Commands and clients find a node of a real devnet that can answer."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from sequencer import sdk
from sequencer.testing import Devnet
from sequencer.testing.devnet.api import wait_until
from tests.support.devnet import DevnetProcess, start_devnet

pytestmark = pytest.mark.slow

WAIT_SECONDS = 60


@pytest.fixture(scope="module")
def process(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevnetProcess]:
    options = ("--rollups", "alpha,beta,gamma:transfer:executors=1", "--full-nodes", "1")
    with start_devnet(tmp_path_factory.mktemp("routing"), *options) as process:
        yield process


@pytest.fixture
def network(process: DevnetProcess) -> Iterator[Devnet]:
    network = Devnet.attach(process.ready_file)
    yield network
    network.heal()
    for node in network.nodes:
        network.wait_until_synced(node, network.validators, WAIT_SECONDS)


def pay(client: sdk.SyncClient) -> sdk.Status:
    builder = sdk.BundleBuilder(client.fetch_genesis())
    alice, bob, *_ = (sdk.Account(entry.seed) for entry in client.get_dev_accounts())
    builder.add_leg("alpha", alice, [sdk.operation("transfer", "gold", bob.address, 1)])
    return client.transact(builder, alice).status


def test_named_node_is_the_only_one_that_a_command_asks(process: DevnetProcess) -> None:
    assert process.run_json("status", "--rpc", "gamma-0")["name"] == "gamma-0"
    result = process.run("account", "balance", "alice", "--asset", "silver", "--rollup", "gamma", "--rpc", "val1")
    assert "query an executor (gamma-0)" in result.stderr


def test_executor_answers_questions_about_its_rollup(process: DevnetProcess, tmp_path: Path) -> None:
    assert int(process.run_json("account", "balance", "bob", "--asset", "silver", "--rollup", "gamma")["gamma/silver"])
    process.run_json("proof", "get", "state", "--rollup", "gamma", "--key", "kv/x", "--out", str(tmp_path / "proof"))
    condition = {"kind": "equals", "key": "kv/absent", "value": 5}
    leg = {"rollup": "gamma", "signer": "bob", "conditions": [condition], "operations": []}
    draft = tmp_path / "draft.json"
    draft.write_text(json.dumps({"payer": "bob", "legs": [leg]}))
    assert json.loads(process.run("bundle", "simulate", str(draft), "--json").stdout)["predicted_status"] == "abort"
    assert "would abort" in process.run("bundle", "send", str(draft), "--preflight").stderr
    sent = json.loads(process.run("bundle", "send", str(draft), "--json").stdout)
    assert process.run_json("bundle", "trace", sent["id"], "--rpc", "val0")["failures"] == []
    (failure,) = process.run_json("bundle", "trace", sent["id"])["failures"]
    assert (failure["rollup"], failure["expected"]) == ("gamma", "5")


@pytest.mark.parametrize("fault", ["kill", "pause", "partition"])
def test_commands_work_without_the_first_validator(process: DevnetProcess, network: Devnet, fault: str) -> None:
    getattr(network, fault)("val0")
    sent = process.run_json("account", "send", "--from", "alice", "--to", "bob", "--amount", "1")
    assert process.run_json("bundle", "trace", sent["id"])["status"] == "committed"
    assert process.run_json("status")["name"] != "val0"
    process.run_json("proof", "receipt", sent["id"], "--out", str(network.directory / "receipt"))
    process.run_json("query", "reserves", "gold")
    process.run_json("example", "swap")
    process.run_json("load", "--rate", "10", "--seconds", "1")


def test_script_keeps_its_client_when_the_node_in_use_is_paused(network: Devnet) -> None:
    with network.client() as client:
        assert pay(client) is sdk.Status.COMMIT
        network.pause(client.get_status().name)
        assert pay(client) is sdk.Status.COMMIT


def test_client_does_not_take_a_sequence_number_from_a_node_that_is_cut_off(network: Devnet) -> None:
    urls = [network.get_url("full0"), network.get_url("val0")]
    network.partition(["full0"])
    with sdk.SyncClient(urls[1]) as client:
        assert pay(client) is sdk.Status.COMMIT
    with sdk.SyncClient(urls) as client:
        assert pay(client) is sdk.Status.COMMIT
    wait_until(lambda: "no_peers" in network.call("full0", "seq_status")["problems"], WAIT_SECONDS, "full0 to notice")
    with sdk.SyncClient(urls) as client:
        assert pay(client) is sdk.Status.COMMIT
