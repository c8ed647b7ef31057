"""End-to-end tests on a devnet of four validator processes, one executor and one full node."""

import json
import re
import secrets
import signal
import urllib.request
from collections.abc import Iterator
from contextlib import aclosing
from pathlib import Path

import psutil
import pytest
import trio

from sequencer.cli.commands.bundle import EXAMPLE_DRAFT
from sequencer.node.home.home import read_home
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.light import VerifiedReceipt
from sequencer.sdk import Account, BundleBuilder, Client, request_funds, sign_bundle
from sequencer.testing import Devnet
from sequencer.testing.rpc import call
from tests.support.devnet import DevnetProcess, start_devnet


@pytest.fixture(scope="module")
def devnet(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevnetProcess]:
    """Share one network between the tests, and check that it shuts down cleanly."""
    with start_devnet(tmp_path_factory.mktemp("devnet"), "--evm", "--seed", "7", "--full-nodes", "1") as running:
        yield running
        assert running.stop(signal.SIGINT) == 0
        assert running.wait_for_orphans() == []


def test_ready_file_has_stable_fields(devnet: DevnetProcess) -> None:
    ready = json.loads(devnet.ready_file.read_text())
    assert list(ready) == [
        "rpc",
        "control",
        "dashboard",
        "network_id",
        "profile",
        "extensions",
        "is_exposed",
        "genesis",
        "rollups",
        "validators",
        "executors",
        "full_nodes",
        "ethereum",
        "accounts",
    ]
    assert list(ready["validators"][0]) == ["name", "peer_ids", "p2p", "rpc", "pid", "home"]
    assert list(ready["full_nodes"][0]) == ["name", "peer_ids", "p2p", "rpc", "pid", "home"]
    assert [(rollup["name"], rollup["vm"]) for rollup in ready["rollups"]] == [
        ("alpha", "transfer"),
        ("beta", "amm"),
        ("gamma", "transfer"),
        ("evm-a", "evm"),
        ("evm-b", "evm"),
    ]
    assert all(Path(account["key_file"]).is_file() for account in ready["accounts"])


def test_each_node_process_listens_on_exactly_its_advertised_ports(devnet: DevnetProcess) -> None:
    entries = (*devnet.ready["validators"], *devnet.ready["executors"], *devnet.ready["full_nodes"])
    for node, entry in zip(devnet.nodes, entries, strict=True):
        listening = {c.laddr.port for c in node.net_connections("tcp") if c.status == psutil.CONN_LISTEN}
        assert {role: address.partition("/p2p/")[2] for role, address in entry["p2p"].items()} == entry["peer_ids"]
        advertised = {int(address.split("/")[4]) for address in entry["p2p"].values()}
        advertised.add(int(entry["rpc"].rpartition(":")[2]))
        assert listening == advertised
        assert max(listening) < 32_768
    assert len({node.pid for node in devnet.nodes}) == 6


def test_example_swap_passes_and_appears_in_the_block_output(devnet: DevnetProcess) -> None:
    assert devnet.run_json("example", "swap")["passed"]
    while not (bundles := devnet.wait_for_event("block")["bundles"]):
        pass
    assert "alpha+beta" in bundles[0]


def test_trace_of_a_bundle_sent_to_the_executor_shows_its_whole_path(devnet: DevnetProcess) -> None:
    committed, aborted = devnet.run_json("example", "external_swap")["ids"]
    trace = devnet.run_json("bundle", "trace", committed)
    observations = [(seen["node"], seen["action"]) for seen in trace["gossip"]]
    assert observations[0] == ("gamma-0", "published")
    assert (trace["batched_by"], "received") in observations
    path = "published by gamma-0.*received by.*ordered.*beta verdict yes.*gamma verdict yes.*gamma-0.*committed"
    assert re.search(path, " ".join(trace["steps"]))
    text = devnet.run("bundle", "trace", aborted).stdout
    assert "no verdict from gamma was needed" in text
    assert re.search(r"operation 0: swap\(.*\n +failed: .*below its minimum; expected", text)


def test_executor_follows_test_controls_and_samples_can_be_mined_by_hand(devnet: DevnetProcess) -> None:
    chain = f"{devnet.ready['rpc']}/evm/evm-a"
    snapshot = call(chain, "evm_snapshot")
    call(chain, "evm_increaseTime", 10**6)
    call(chain, "anvil_mine", "0x3")
    call(chain, "anvil_loadState", call(chain, "anvil_dumpState"))
    assert call(chain, "evm_revert", snapshot)
    call(chain, "anvil_reset")
    call(chain, "evm_setAutomine", False)
    try:
        *_, evm_sample = (devnet.call(devnet.ready["control"], "sample_send", outcome="commit") for _ in range(3))
        call(chain, "evm_mine")
        assert call(chain, "seq_getRawBundle", evm_sample)["status"] == "committed"
        assert devnet.run_json("example", "external_swap")["passed"]
    finally:
        call(chain, "evm_setAutomine", True)


def test_example_message_passes(devnet: DevnetProcess) -> None:
    assert devnet.run_json("example", "transfer")["passed"]


def test_load_over_all_validators_finalizes_every_transaction(devnet: DevnetProcess) -> None:
    result = devnet.run_json("load", "--rate", "30", "--seconds", "3", "--bundles", "0.2")
    assert (result["sent"], result["final"], result["unknown"], result["bundles_partial"]) == (90, 90, 0, 0)


def test_transaction_sent_to_a_full_node_commits(devnet: DevnetProcess) -> None:
    url = devnet.ready["full_nodes"][0]["rpc"]
    assert devnet.run_json("status", "--rpc", url)["role"] == "full"
    arguments = ("--from", "bob", "--to", "dave", "--amount", "3", "--rpc", url)
    assert devnet.run_json("account", "send", *arguments)["status"] == "committed"


async def test_transaction_sent_to_every_validator_executes_once(devnet: DevnetProcess) -> None:
    payer, recipient = (Account(secrets.token_bytes(32)) for _ in range(2))
    urls = [entry["rpc"] for entry in devnet.ready["validators"]]
    receipts: list[VerifiedReceipt] = []

    async def send(url: str) -> None:
        async with Client(url, genesis) as client:
            async with aclosing(client.follow_final(height)) as blocks:
                await anext(blocks)  # The validator rejects the payer until it has executed the funding.
            receipts.append(await client.send_and_wait(signed, 60))
            # Each lane is ordered in sequence, so this payment follows any copy that the validator batched.
            await client.pay(payer, recipient.address, 1, nonce_key=1 + urls.index(url))

    async with Client(urls[0]) as client:
        genesis = await client.fetch_genesis()
        await request_funds(client, payer.address, asset_amount=0)
        height = (await client.get_status()).height
        builder = BundleBuilder(genesis).add_payment(payer, recipient.address, 1_000)
        signed = sign_bundle(builder.build(payer, 0, height), [payer])
        async with trio.open_nursery() as nursery:
            for url in urls:
                nursery.start_soon(send, url)
        await client.pay(payer, recipient.address, 1)
        assert (await client.get_account(recipient.address)).fee_balance == 1_000 + len(urls) + 1
        assert (await client.get_account(payer.address)).sequences[0] == 2
    assert {(receipt.status, receipt.height) for receipt in receipts} == {(Status.COMMIT, receipts[0].height)}


def test_encrypted_bundle_commits_through_a_full_node_while_a_validator_is_stopped(
    devnet: DevnetProcess, tmp_path: Path
) -> None:
    (file := tmp_path / "bundle.json").write_text(EXAMPLE_DRAFT)
    faults = Devnet.attach(devnet.ready_file)
    url = devnet.ready["full_nodes"][0]["rpc"]
    faults.pause("val3")
    try:
        result = devnet.run_json("bundle", "send", str(file), "--encrypt", "--rpc", url)
    finally:
        faults.resume("val3")
    encrypted, plaintext = (
        devnet.call(url, "seq_getBundleReceipt", id=result[name]) for name in ("encrypted_id", "id")
    )
    assert (result["status"], encrypted["plaintext_id"], plaintext["is_decrypted"]) == ("committed", result["id"], True)
    assert int(result["fee"]) == int(encrypted["fee"]) + int(plaintext["fee"])
    block = devnet.call(url, "seq_getBlock", height=result["height"], items=True)
    assert (block["plaintext_count"], block["results"][0]["id"]) == (1, result["id"])
    assert block["committed_encrypted_ids"] == [result["encrypted_id"]]
    assert len(block["items"]) == len(block["results"])
    assert f"decrypted to {result['id']}" in devnet.run("bundle", "trace", result["encrypted_id"], "--rpc", url).stdout
    faults.wait_until_synced("val3", ["val0"], 60)


def test_receipt_of_a_transfer_verifies_against_the_genesis_file(devnet: DevnetProcess, tmp_path: Path) -> None:
    sent = devnet.run_json("account", "send", "--from", "carol", "--to", "dave", "--amount", "3")
    devnet.run_json("proof", "receipt", sent["id"], "--out", str(tmp_path / "receipt"))
    assert (
        devnet.run_json("proof", "verify", str(tmp_path / "receipt"), "--genesis", devnet.ready["genesis"])["verified"]
        == 1
    )


def test_nodes_agree_on_the_commitment_of_a_height(devnet: DevnetProcess) -> None:
    urls = [entry["rpc"] for entry in (*devnet.ready["validators"], *devnet.ready["full_nodes"])]
    height = min(devnet.call(url, "seq_status")["height"] for url in urls)
    blocks = [devnet.call(url, "seq_getBlock", height=height) for url in urls]
    assert len({block["commitment"]["digest"] for block in blocks}) == 1


def test_second_process_on_a_home_exits_2(devnet: DevnetProcess) -> None:
    """Two processes with one consensus key would equivocate."""
    home = devnet.ready["validators"][0]["home"]
    result = devnet.run("node", "--home", home)
    assert result.returncode == 2
    assert "Traceback" not in result.stderr
    assert read_home(Path(home)).config.name == "val0"


def test_every_node_serves_prometheus_metrics(devnet: DevnetProcess) -> None:
    for node in (*devnet.ready["validators"], *devnet.ready["full_nodes"]):
        with urllib.request.urlopen(f"{node['rpc']}/metrics", timeout=30) as response:
            assert b"# TYPE" in response.read()
