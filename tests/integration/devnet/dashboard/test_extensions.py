"""Each view of an extension agrees with the RPC, both in a page that outlives a restart and in a new one."""

import json
from contextlib import contextmanager

import pytest

pytest.importorskip("playwright", reason="needs `uv sync --group browser`")

from playwright.sync_api import expect

from sequencer.cli.commands.bundle import EXAMPLE_DRAFT
from sequencer.sdk import Account, BundleBuilder, format_address, operation
from sequencer.testing import Devnet, wait_until
from tests.support.browser import get_field, get_row, search
from tests.support.devnet import start_devnet
from tests.support.repository import ROOT
from tests.support.tools import TOOL_PATH, needs_chromium, needs_engine, needs_foundry

pytestmark = [needs_chromium, pytest.mark.release]

PAYEE = format_address(b"\xbb" * 20)


@contextmanager
def open_devnet(page, directory, *options):
    with start_devnet(directory, *options) as process:
        page.goto(process.ready["dashboard"])
        yield process, Devnet.attach(process.ready_file)


def across_restart(page, devnet):
    """Yield now, after every node has restarted under the open page, and after a reload."""
    yield
    for name in devnet.nodes:
        devnet.kill(name)
    expect(page.locator("#health")).to_contain_text("Disconnected")
    expect(page.locator("section:visible:not(.outdated):has(table):not(:has(#nodes, #endpoints))")).to_have_count(0)
    devnet.heal()
    expect(page.locator("#health")).to_contain_text("Live")
    expect(page.locator(".outdated:visible")).to_have_count(0)
    yield
    page.reload()
    yield


@needs_engine
def test_evm_chains(page, tmp_path):
    with open_devnet(page, tmp_path, "--validators", "1", "--rollups", "evm-a:evm,evm-b:evm") as (_, devnet):

        def call(method, *params):
            request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
            return page.request.post(f"{devnet.get_url('val0')}/evm/evm-a", data=request).json()["result"]

        page.locator("#endpoints tr", has_text="evm-a").get_by_role("link").click()
        for _ in across_restart(page, devnet):
            search(page, "EVM-A latest")
            expect(page.locator("#details h2")).to_contain_text("of evm-a")
            sent = call("eth_sendTransaction", {"from": call("eth_accounts")[0], "to": PAYEE, "value": hex(10**18)})
            receipt = call("eth_getTransactionReceipt", sent)
            expect(get_field(page, "Hash")).to_have_text(receipt["blockHash"])
            expect(page.locator("#details tbody")).to_contain_text(f"{PAYEE[:10]}1 ethersucceeded")
            page.locator("#details").get_by_role("link", name=PAYEE[:10]).click()
            ether = int(call("eth_getBalance", PAYEE, "latest"), 16) // 10**18
            expect(get_field(page, "Balance")).to_have_text(f"{ether} ether")
            expect(page.locator("#details tbody tr")).to_have_count(ether)
            chain_id = int(call("eth_chainId"), 16)
            expect(page.locator("#endpoints")).to_contain_text(f"evm-a{chain_id}{devnet.get_url('val0')}/evm/evm-a")


@needs_foundry
def test_bridge(page, tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", TOOL_PATH)
    options = ("--validators", "1", "--rollups", "alpha", "--l1", "anvil")
    with open_devnet(page, tmp_path, *options) as (process, devnet):
        cells = page.locator("#bridge tbody tr").first.locator("td")
        expect(cells.first).to_have_text("Open")
        deposit = process.run_json("bridge", "deposit", "alpha", "2ether", "--to", "alice")
        search(page, deposit["id"])
        expect(page.locator("#details h2")).to_have_text("Deposit")
        expect(get_field(page, "Amount")).to_have_text("2 ether")
        expect(get_field(page, "Rollup")).to_have_text("alpha")
        get_field(page, "Recipient").get_by_role("link").click()
        expect(get_field(page, "Name")).to_have_text("alice")
        expect(page.locator("#details")).to_contain_text("alphaeth10,002 ether")
        process.run_json("account", "pay", "--from", "alice", "--to", "bob", "--amount", "5")
        # Two later checkpoints must not push the user's transactions down the list.
        anchored = devnet.call("val0", "seq_bridgeStatus")["anchored_epochs"]
        wait_until(lambda: devnet.call("val0", "seq_bridgeStatus")["anchored_epochs"] > anchored + 1, 90, "checkpoints")
        for row, rollups in enumerate(("system", "alpha")):
            expect(page.locator("#transactions tbody td:nth-child(3)").nth(row)).to_have_text(rollups)

        def agrees():
            # Each checkpoint changes the status, so both are read again.
            status = devnet.call("val0", "seq_bridgeStatus")
            return cells.all_inner_texts()[:4] == [
                "Open",
                f"{status['anchored_height']}, epoch {status['anchored_epochs'] - 1}",
                f"{status['inbox_count']} executed",
                f"{int(status['ether_deposited']) // 10**9:,} ether",
            ]

        contract = devnet.call("val0", "seq_bridgeStatus")["contract"]
        for _ in across_restart(page, devnet):
            wait_until(agrees, 60, "the bridge's status")
            expect(page.locator("#bridge")).to_contain_text(format_address(bytes.fromhex(contract[2:])))


def test_secured_rollup(page, tmp_path):
    options = ("--rollups", "alpha,vault:executors=1:security=optimistic", "--param", "challenge_ms=3600000")
    with open_devnet(page, tmp_path, "--validators", "1", *options) as (_, devnet):
        cells = page.locator("#security tbody tr").first.locator("td")
        expect(cells.nth(2)).to_have_text("Final")
        with devnet.client() as client:
            genesis = client.fetch_genesis()
            alice = next(Account(each.seed) for each in client.get_dev_accounts() if each.name == "alice")
            send = operation("send", genesis.get_rollup_by_name("alpha").id, "gold", alice.address, 5)
            receipt = client.transact(BundleBuilder(genesis).add_leg("vault", alice, [send]), alice, escape=True)
        search(page, receipt.bundle_id.hex())
        for _ in across_restart(page, devnet):
            expect(page.locator("#security")).to_contain_text("vault, segment 0")
            expect(page.locator("#security")).to_contain_text("The window clock is running")
            (vault,) = devnet.call("val0", "seq_getSecurity")
            numbers = [
                vault[name] for name in ("provisional_height", "final_height", "provisional_steps", "open_windows")
            ]
            expect(cells).to_have_text(
                ["vault", "optimistic", "Provisional", *map(str, numbers), "0 queued, 0 successful"]
            )
            expect(get_field(page, "Steps")).to_have_text("provisional on vault")
            expect(get_field(page, "Status")).to_have_text("published")
            expect(page.locator("#transactions tr", has_text=receipt.bundle_id.hex()[:8])).to_contain_text("published")


def test_slashing(page, tmp_path):
    options = ("--rollups", "alpha", "--misbehave", "val3=equivocating_leader")
    with open_devnet(page, tmp_path, *options) as (_, devnet):
        wait_until(lambda: bool(devnet.call("val0", "seq_getSlashings")), 60, "the slashing")
        (slashing,) = devnet.call("val0", "seq_getSlashings")
        names = {stake["account"]: stake["name"] for stake in devnet.call("val0", "seq_getStakes")["stakes"]}
        offence = f"{slashing['rule']} in epoch {slashing['epoch']}"
        for _ in across_restart(page, devnet):
            expect(page.locator("#slashings td")).to_have_text(
                [
                    "val3",
                    offence,
                    str(slashing["height"]),
                    f"{int(slashing['amount']):,}",
                    names.get(slashing["accuser"], "-"),
                ]
            )
            expect(get_row(page, "val3")).to_contain_text("slashed")


def test_encrypted_bundle(page, tmp_path):
    (file := tmp_path / "bundle.json").write_text(EXAMPLE_DRAFT)
    with open_devnet(page, tmp_path, "--validators", "2") as (process, devnet):
        sent = process.run_json("bundle", "send", str(file), "--encrypt")
        for _ in across_restart(page, devnet):
            expect(page.locator("#transactions tr", has_text=sent["id"][:10])).to_contain_text("(decrypted)committed")
            expect(page.locator("#transactions")).not_to_contain_text(sent["encrypted_id"][:10])
            search(page, sent["encrypted_id"])
            expect(page.locator("#details h2")).to_have_text("Encrypted bundle")
            expect(page.locator("#details .lines")).to_contain_text("decrypt(")
            receipt = devnet.call("val0", "seq_getBundleReceipt", id=sent["encrypted_id"])
            expect(get_field(page, "Fee")).to_have_text(f"{int(receipt['fee']):,}")
            get_field(page, "Plaintext").get_by_role("link", name=receipt["plaintext_id"][:10]).click()
            expect(page.locator("#details .lines").first).to_contain_text('transfer("gold", bob, 7)')
            expect(get_field(page, "Origin")).to_have_text("decrypted after its block was finalized")


def test_rollup_with_several_executors(page, tmp_path):
    options = ("--validators", "1", "--rollups", "alpha,gamma:transfer:executors=3")
    with open_devnet(page, tmp_path, *options) as (process, devnet):
        devnet.kill("gamma-1")
        swap = str(ROOT / "docs/examples/bundles/swap.json")
        process.run_json("bundle", "send", swap)
        aborted = json.loads(process.run("bundle", "send", swap, "--json").stdout)["id"]
        expect(get_row(page, "gamma-1")).to_contain_text("dead")
        for _ in across_restart(page, devnet):
            for name in ("gamma-0", "gamma-2"):
                expect(get_row(page, name)).to_contain_text("gamma executorrunning")
            page.locator("#transactions tr", has_text="committed").get_by_role("link").first.click()
            expect(page.locator("#details .trace")).to_contain_text("yes on gamma, signed by gamma-0, gamma-2")
            search(page, aborted)
            reason = devnet.call("val0", "seq_getBundleReceipt", id=aborted)["reason"]
            expect(get_field(page, "Reason").locator("span")).to_have_attribute("title", reason)
            search(page, "bob")
            balances = process.run_json("account", "balance", "bob")
            expect(page.locator("#details")).to_contain_text(f"gammasilver{int(balances['gamma/silver']):,}")


def test_epochs_and_solvency(page, tmp_path):
    options = ("--validators", "1", "--rollups", "alpha", "--epoch-seconds", "5")
    with open_devnet(page, tmp_path, *options) as (_, devnet):
        expect(page.locator("#epochs tbody tr").first).to_be_visible()

        def agrees():
            # Each epoch changes both cards, so the node is asked again.
            solvency = devnet.call("val0", "seq_getSolvency")
            (gold,) = (asset for asset in solvency["assets"] if asset["asset"] == "gold")
            amounts = [gold[name] for name in ("supply", "balances", "in_transit", "withdrawn", "remainder", "claims")]
            epoch, height, _, change = page.locator("#epochs tbody tr").first.locator("td").all_inner_texts()
            return (
                (epoch, height, change) == (str(solvency["epoch"] + 1), str(solvency["height"] + 1), "no change")
                and f"At the end of epoch {solvency['epoch']}," in page.locator("#solvency").inner_text()
                and page.locator("#solvency tr", has_text="gold").locator("td").all_inner_texts()
                == ["gold", *(f"{int(amount):,}" for amount in amounts), "equals the supply"]
            )

        for _ in across_restart(page, devnet):
            expect(page.locator("#epochs tbody tr").first).to_be_visible()
            wait_until(agrees, 60, "the cards of epochs and solvency")
            expect(page.locator("#next-epoch")).to_have_text("Committee of the next epoch: no change.")
