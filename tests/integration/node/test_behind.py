"""A node that is behind presents no state as the current one, whereas a halted chain stays readable."""

from pathlib import Path
from typing import Any

import pytest

from sequencer import sdk
from sequencer.api.encoding import to_hex
from sequencer.api.min_height import BEHIND_REASON
from sequencer.node.monitoring.lag import Lag, LagTracker
from sequencer.node.rpc.methods import HANDLERS
from sequencer.testing import Devnet, wait_until
from sequencer.testing.rpc import call_batch, send
from tests.support.addresses import make_address
from tests.support.devnet import run_cli, run_json
from tests.support.waiting import wait_virtual_time

PAYEE = make_address(0)
PAYMENTS = 22
OPEN_METHODS = {
    *("seq_status", "seq_votes", "seq_getEvidence", "seq_genesis", "seq_subscribe", "rpc.discover", "dev_accounts"),
    *("seq_getBlock", "seq_getBlocks"),
    *("seq_findBlocks", "seq_validators", "seq_getEpochChanges", "seq_getClaims", "seq_getSolvency"),
    *("dev_getRoots", "seq_getRollupState", "seq_getClientBlocks"),
}


def request(devnet: Devnet, method: str, node: str = "public", **parameters: object) -> dict[str, Any]:
    (response,) = call_batch(devnet.get_url(node), method, [parameters], 30)
    return response


def is_refused(response: dict[str, Any]) -> bool:
    data = response.get("error", {}).get("data") or {}
    return data.get("reason") == BEHIND_REASON


def read_gold(devnet: Devnet, node: str = "public", rollup: str = "gamma") -> int | None:
    response = request(devnet, "seq_getBalances", node, rollup=rollup, address="0x" + PAYEE.hex())
    return None if is_refused(response) else int(response["result"]["balances"].get("gold", 0))


def pay(devnet: Devnet, node: str = "val0") -> sdk.VerifiedReceipt:
    """Pay one gold on alpha through a node."""
    with sdk.SyncClient(devnet.get_url(node)) as client:
        client.fetch_genesis()
        account = next(sdk.Account(entry.seed) for entry in client.get_dev_accounts() if entry.name == "load0")
        builder = sdk.BundleBuilder(client.genesis)
        builder.add_leg("alpha", account, [sdk.operation("transfer", "gold", PAYEE, 1)])
        return client.transact(builder, account)


def wait_for_gold(devnet: Devnet, node: str, amount: int) -> None:
    """Wait until a node serves the payee's balance on alpha, and fail if it first serves another."""

    def serves() -> bool:
        gold = read_gold(devnet, node, "alpha")
        assert gold in (None, amount)
        return gold is not None

    wait_until(serves, 60, f"the current state on {node}")


@pytest.mark.devnet(1, "alpha,gamma:transfer:executors=1", time="virtual", seed=1)
def test_node_that_has_lost_its_blocks_refuses_all_reads_of_state_and_then_serves_no_older_one(devnet: Devnet) -> None:
    devnet.add_rollup_node("public", "gamma")
    with devnet.client() as client:
        account = next(sdk.Account(entry.seed) for entry in client.get_dev_accounts() if entry.name == "load0")
        for _ in range(PAYMENTS):
            builder = sdk.BundleBuilder(client.genesis)
            builder.add_leg("gamma", account, [sdk.operation("transfer", "gold", PAYEE, 1)])
            client.transact(builder, account)
    wait_until(lambda: read_gold(devnet) == PAYMENTS, 30, "the last payment")

    devnet.kill("public")
    home = devnet.get_home("public")
    for path in [*home.glob("index.sqlite*"), *home.glob("blocks/*"), *home.glob("snapshots/*")]:
        path.unlink()
    devnet.kill("val0")
    devnet.kill("gamma-0")
    devnet.restart("public")
    assert {method for method in HANDLERS if not is_refused(request(devnet, method))} == OPEN_METHODS

    def has_caught_up() -> bool:
        gold = read_gold(devnet)
        assert gold in (None, PAYMENTS)
        return gold is not None

    devnet.restart("val0")
    devnet.delay("val0", 300)
    wait_until(has_caught_up, 60, "the current state")


@pytest.mark.devnet(4, "alpha", full_nodes=1, time="virtual", seed=1)
@pytest.mark.parametrize(
    "group",
    [
        pytest.param(["full0"], marks=pytest.mark.release),
        pytest.param(["val3"], marks=pytest.mark.release),
        ["val3", "full0"],
    ],
    ids="+".join,
)
def test_partitioned_node_serves_only_final_results_unless_asked_for_its_old_state(
    devnet: Devnet, group: list[str]
) -> None:
    node = group[-1]
    earlier = pay(devnet, node)
    devnet.partition(group)
    wait_virtual_time(20)
    later = pay(devnet)

    assert read_gold(devnet, node, "alpha") is None
    assert send(f"{devnet.get_url(node)}/ready", "", 5, method="GET")[0] == 503
    for method, parameters in [("seq_getTransactionReceipt", {}), ("seq_getProof", {"kind": "outcome"})]:
        assert request(devnet, method, node, id=to_hex(earlier.bundle_id), **parameters)["result"]["proof"]
        assert is_refused(request(devnet, method, node, id=to_hex(later.bundle_id), **parameters))
    proof = {"kind": "fee_balance", "address": to_hex(PAYEE)}
    assert request(devnet, "seq_getProof", node, **proof, height=earlier.height)["result"]["proof"]
    assert is_refused(request(devnet, "seq_getProof", node, **proof))
    assert devnet.call(node, "seq_getBalances", rollup="alpha", address=to_hex(PAYEE))["balances"]["gold"] == "1"
    assert send(f"{devnet.get_url(node)}/?allow_stale=yes", "{}", 5)[0] == 400

    devnet.heal(wait=False)
    wait_for_gold(devnet, node, 2)


@pytest.mark.devnet(4, "alpha", full_nodes=1, time="virtual", seed=1)
@pytest.mark.parametrize("node", ["full0", "val3"])
@pytest.mark.parametrize(("stop", "start"), [("kill", "restart"), ("pause", "resume")])
def test_node_that_was_away_serves_no_old_state(devnet: Devnet, node: str, stop: str, start: str) -> None:
    devnet.delay(node, 400)
    getattr(devnet, stop)(node)
    wait_virtual_time(15)
    pay(devnet)
    getattr(devnet, start)(node)
    wait_for_gold(devnet, node, 1)


@pytest.mark.devnet(4, "alpha", full_nodes=1, time="virtual", seed=1)
def test_chain_without_a_quorum_stays_readable_also_on_nodes_that_restart(devnet: Devnet) -> None:
    pay(devnet)
    devnet.kill("val2")
    devnet.kill("val3")
    for _ in range(30):
        wait_virtual_time(1)
        assert [read_gold(devnet, node, "alpha") for node in ("val0", "full0")] == [1, 1]
    devnet.restart("val0")
    assert read_gold(devnet, "val0", "alpha") == 1
    devnet.restart("full0")
    wait_for_gold(devnet, "full0", 1)


@pytest.mark.devnet(4, "alpha", full_nodes=2, time="virtual", seed=1)
def test_last_nodes_of_a_devnet_stay_readable_if_they_have_seen_the_validators_stop(devnet: Devnet) -> None:
    devnet.partition(["full1"])
    wait_virtual_time(6)
    pay(devnet)
    for name in ("val1", "val2", "val3"):
        devnet.kill(name)
    for seconds in (1, 20):
        wait_virtual_time(seconds)
        assert [read_gold(devnet, node, "alpha") for node in ("val0", "full0", "full1")] == [1, 1, None]
    devnet.kill("val0")
    wait_virtual_time(1)
    assert read_gold(devnet, "full0", "alpha") == 1
    devnet.restart("full0")  # It cannot know what has happened meanwhile.
    assert read_gold(devnet, "full0", "alpha") is None


@pytest.mark.devnet(1, "alpha", full_nodes=1, options=["--epoch-seconds", "2"], time="virtual", seed=1)
def test_new_client_gets_the_registered_rollups_and_a_proof_from_a_node_without_validators(
    devnet: Devnet, tmp_path: Path
) -> None:
    """An exit begins in the same way."""
    run_json(devnet, "rollup", "register", "notes", "--vm", "key_value", "--key", "alice", "--wait")
    receipt = pay(devnet, "full0")
    devnet.kill("val0")
    devnet.restart("full0")
    assert read_gold(devnet, "full0", "alpha") is None
    with sdk.SyncClient(devnet.get_url("full0")) as client:
        assert "notes" in [rollup.name for rollup in client.fetch_genesis().rollups]
        assert client.wait_for_final(receipt.bundle_id).height == receipt.height
    source = ("--rpc", devnet.get_url("full0"), "--out", str(tmp_path / "proof"))
    assert run_json(devnet, "proof", "receipt", to_hex(receipt.bundle_id), *source)["status"] == "committed"
    url = devnet.get_url("full0") + "/?allow_stale=true"
    assert run_json(devnet, "account", "balance", to_hex(PAYEE), "--rpc", url)["address"] == to_hex(PAYEE)


@pytest.mark.release
@pytest.mark.devnet(4, "alpha,gamma:transfer:executors=1", full_nodes=1, time="virtual", seed=1)
@pytest.mark.parametrize(("delay_ms", "cpu_ms"), [(0, 10), (300, 2)])
def test_distant_or_overloaded_node_is_never_behind(
    devnet: Devnet, monkeypatch: pytest.MonkeyPatch, delay_ms: int, cpu_ms: int
) -> None:
    lags = []
    find_lag = LagTracker.find_lag

    def record(tracker: LagTracker) -> Lag | None:
        lags.append(find_lag(tracker))
        return lags[-1]

    for node in devnet.nodes:
        devnet.delay(node, delay_ms)
        devnet.cpu_cost(node, cpu_ms)
    monkeypatch.setattr(LagTracker, "find_lag", record)
    run_cli(devnet, "load", "--rate", "150", "--seconds", "30")
    assert set(lags) == {None}
