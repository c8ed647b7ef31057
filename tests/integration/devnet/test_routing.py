"""Commands and clients find a node of a devnet that can answer."""

import json
from pathlib import Path

import pytest

from sequencer import sdk
from sequencer.testing import Devnet, wait_until
from tests.support.devnet import run_cli, run_json

pytestmark = [
    pytest.mark.release,
    pytest.mark.devnet(rollups="alpha,beta,gamma:transfer:executors=1", full_nodes=1, time="virtual", seed=1),
]

WAIT_SECONDS = 60


def pay(client: sdk.SyncClient) -> sdk.Status:
    builder = sdk.BundleBuilder(client.fetch_genesis())
    alice, bob, *_ = (sdk.Account(entry.seed) for entry in client.get_dev_accounts())
    builder.add_leg("alpha", alice, [sdk.operation("transfer", "gold", bob.address, 1)])
    return client.transact(builder, alice).status


def test_named_node_is_the_only_one_that_a_command_asks(devnet: Devnet) -> None:
    assert run_json(devnet, "status", "--rpc", "gamma-0")["name"] == "gamma-0"
    result = run_cli(devnet, "account", "balance", "alice", "--asset", "silver", "--rollup", "gamma", "--rpc", "val1")
    assert "query an executor (gamma-0)" in result.stderr


def test_executor_answers_questions_about_its_rollup(devnet: Devnet, tmp_path: Path) -> None:
    assert int(run_json(devnet, "account", "balance", "bob", "--asset", "silver", "--rollup", "gamma")["gamma/silver"])
    run_json(devnet, "proof", "get", "state", "--rollup", "gamma", "--key", "kv/x", "--out", str(tmp_path / "proof"))
    condition = {"kind": "equals", "key": "kv/absent", "value": 5}
    leg = {"rollup": "gamma", "signer": "bob", "conditions": [condition], "operations": []}
    draft = tmp_path / "draft.json"
    draft.write_text(json.dumps({"payer": "bob", "legs": [leg]}))
    assert json.loads(run_cli(devnet, "bundle", "simulate", str(draft), "--json").stdout)["predicted_status"] == "abort"
    assert "would abort" in run_cli(devnet, "bundle", "send", str(draft), "--preflight").stderr
    sent = json.loads(run_cli(devnet, "bundle", "send", str(draft), "--json").stdout)
    assert run_json(devnet, "bundle", "trace", sent["id"], "--rpc", "val0")["failures"] == []
    (failure,) = run_json(devnet, "bundle", "trace", sent["id"])["failures"]
    assert (failure["rollup"], failure["expected"]) == ("gamma", "5")


def test_misspelt_operation_is_named_together_with_the_valid_ones(devnet: Devnet, tmp_path: Path) -> None:
    draft = tmp_path / "draft.json"
    for rollup in ("alpha", "gamma"):
        leg = {"rollup": rollup, "signer": "bob", "operations": [{"name": "tranfer", "arguments": []}]}
        draft.write_text(json.dumps({"payer": "bob", "legs": [leg]}))
        for command in (["simulate"], ["send"], ["send", "--preflight"], ["send", "--encrypt"]):
            result = run_cli(devnet, "bundle", *command, str(draft))
            assert all(name in result.stdout + result.stderr for name in ("tranfer", "transfer")), result


def test_status_of_a_stalled_follower_begins_with_the_missing_quorum_of_the_validators(devnet: Devnet) -> None:
    devnet.kill("val0")
    devnet.kill("val1")
    wait_until(lambda: "stalled" in run_json(devnet, "status")["problems"], WAIT_SECONDS, "the stall")
    assert "no_quorum on val2, val3" in run_cli(devnet, "status").stdout.splitlines()[0]


def read_health(devnet: Devnet) -> str:
    """Return the value in the first line of `sequencer status`."""
    first_line = run_cli(devnet, "status").stdout.splitlines()[0]
    return first_line.removeprefix("health").strip()


def has_problem(devnet: Devnet, node: str, problem: str) -> bool:
    return problem in devnet.call(node, "seq_status")["problems"]


def test_status_begins_with_the_stall_of_a_partitioned_network_until_it_is_healed(devnet: Devnet) -> None:
    for _ in range(2):
        devnet.partition(["val0", "val1"], ["val2", "val3"])
        wait_until(
            lambda: all(has_problem(devnet, name, "no_quorum") for name in devnet.validators),
            WAIT_SECONDS,
            "the validators to notice",
        )
        assert read_health(devnet).startswith(("no quorum", "stalled"))
        wait_until(lambda: read_health(devnet).startswith("stalled at height"), WAIT_SECONDS, "the stall")
        devnet.heal()
        wait_until(lambda: read_health(devnet) == "ok", WAIT_SECONDS, "the recovery")


def test_status_does_not_take_one_stalled_validator_for_a_stalled_network(devnet: Devnet) -> None:
    devnet.partition(["val0"])
    wait_until(lambda: has_problem(devnet, "val0", "stalled"), WAIT_SECONDS, "val0 to stall")
    assert read_health(devnet).startswith("ok on this node, but")


@pytest.mark.parametrize("fault", ["kill", "pause", "partition"])
def test_commands_work_without_the_first_validator(devnet: Devnet, fault: str) -> None:
    getattr(devnet, fault)("val0")
    sent = run_json(devnet, "account", "send", "--from", "alice", "--to", "bob", "--amount", "1")
    assert run_json(devnet, "bundle", "trace", sent["id"])["status"] == "committed"
    assert run_json(devnet, "status")["name"] != "val0"
    run_json(devnet, "proof", "receipt", sent["id"], "--out", str(devnet.directory / "receipt"))
    run_json(devnet, "query", "reserves", "gold")
    run_json(devnet, "example", "swap")
    run_json(devnet, "load", "--rate", "10", "--seconds", "1")


def test_script_keeps_its_client_when_the_node_in_use_is_paused(devnet: Devnet) -> None:
    with devnet.client() as client:
        assert pay(client) is sdk.Status.COMMIT
        devnet.pause(client.get_status().name)
        assert pay(client) is sdk.Status.COMMIT


def test_client_does_not_take_a_sequence_number_from_a_node_that_is_cut_off(devnet: Devnet) -> None:
    urls = [devnet.get_url("full0"), devnet.get_url("val0")]
    devnet.partition(["full0"])
    with sdk.SyncClient(urls[1]) as client:
        assert pay(client) is sdk.Status.COMMIT
    with sdk.SyncClient(urls) as client:
        assert pay(client) is sdk.Status.COMMIT
    wait_until(lambda: "no_peers" in devnet.call("full0", "seq_status")["problems"], WAIT_SECONDS, "full0 to notice")
    with sdk.SyncClient(urls) as client:
        assert pay(client) is sdk.Status.COMMIT


def test_status_names_a_dead_node(devnet: Devnet) -> None:
    devnet.kill("val1")
    assert "no status from val1" in run_cli(devnet, "status").stdout
