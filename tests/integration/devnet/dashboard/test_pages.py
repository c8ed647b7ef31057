"""The overview, the search and the buttons of the dashboard."""

import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import trio
from eth_abi.abi import encode

from sequencer.testing import Devnet, wait_until
from sequencer.testing.checker.checker import Checker

pytest.importorskip("playwright", reason="needs `uv sync --group browser`")

from playwright.sync_api import Page, expect

from sequencer.api.contracts import CREATE2_DEPLOYER, compute_create2_address, load_contract
from sequencer.api.encoding import to_hex
from sequencer.api.mnemonic import derive_key
from sequencer.cli.main import main
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.sdk import format_address
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, EvmClient, SignedItem
from tests.support.browser import search
from tests.support.devnet import COMMAND_TIMEOUT_SECONDS, DevnetProcess, start_devnet
from tests.support.repository import ROOT
from tests.support.tools import SOLC, TOOL_PATH, needs_chromium, needs_foundry, needs_node

pytestmark = needs_chromium

PAYEE = b"\xbb" * 20
SHORT_PAYEE = format_address(PAYEE)[:10]
ORDERS = {"name": "orders", "type": "tuple[]", "components": [{"type": "string"}, {"type": "int8[2]"}]}
ORDERS_ABI = [{"type": "function", "name": "place", "inputs": [ORDERS, {"type": "bytes2"}, {"type": "bool"}]}]
HOSTILE_TEXT = '<img id="injected" src=x onerror=alert(1)>'


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevnetProcess]:
    with start_devnet(tmp_path_factory.mktemp("dashboard"), "--evm", "--validators", "2") as devnet:
        yield devnet


def count_copies(devnet: Devnet) -> int:
    """Return how often a validator has put a gossiped transaction into its lane."""
    return sum(devnet.call(name, "seq_status")["gossip"]["included"] for name in devnet.validators)


async def send_reverting_bundle(url: str, message: str) -> SignedItem:
    """Send a bundle whose second leg creates a contract that reverts with `message`."""
    data = bytes.fromhex("08c379a0") + encode(["string"], [message])
    # CODECOPY(0, 12, size), REVERT(0, size), followed by the data.
    initcode = bytes.fromhex(f"60{len(data):02x}600c60003960{len(data):02x}6000fd") + data
    key = derive_key(0)
    async with EvmClient(url) as client:
        calls = [Call("evm-a", bytes(20), key=key, gas=100_000), Call("evm-b", b"", initcode, key=key, gas=100_000)]
        await client.submit(item := await client.sign_bundle(calls))
        await client.wait(item)
    return item


async def bridge_tokens(url: str) -> tuple[str, SignedItem, SignedItem]:
    """Return a new token's address, a bundle that bridges 70 of it to `PAYEE`, and one whose second leg aborts it."""
    key = derive_key(1)
    arguments = ["Silver", "SLV", get_address(key), 1_000, [901, 902]]
    initcode = load_contract("BridgedToken").bytecode
    initcode += encode(["string", "string", "address", "uint256", "uint256[]"], arguments)
    async with EvmClient(url) as client:
        token, _ = [await client.deploy(name, initcode, key=key, salt=bytes(32)) for name in ("evm-a", "evm-b")]
        burn = Call(
            "evm-a", token, encode_call("bridge(uint256,address,uint256)", 902, PAYEE, 70), key=key, gas=200_000
        )
        claim, wrong_claim = (
            Call("evm-b", token, encode_call("claim(uint256,address)", 901, to), key=key, gas=200_000)
            for to in (PAYEE, token)
        )
        await client.submit(committed := await client.sign_bundle([burn, claim]))
        await client.wait(committed)
        await client.submit(aborted := await client.sign_bundle([burn, wrong_claim, claim]))
        await client.wait(aborted)
    return format_address(token), committed, aborted


async def deploy_remotely(url: str) -> SignedItem:
    """Send a transaction on evm-a that creates a contract on evm-b, whose constructor emits a log."""
    data = encode_call("call(uint256,address,bytes)", 902, CREATE2_DEPLOYER, bytes(32) + bytes.fromhex("5f5fa0"))
    async with EvmClient(url) as client:
        await client.submit(item := await client.sign_bundle([Call("evm-a", CALLS_ADDRESS, data, key=derive_key(2))]))
        await client.wait(item)
    return item


@pytest.mark.release
def test_start_page_of_a_node_links_to_a_live_dashboard_without_controls(network: DevnetProcess, page: Page) -> None:
    page.goto(network.ready["rpc"])
    page.get_by_role("link", name="Dashboard").click()
    expect(page.locator("#health")).to_contain_text("Live")
    expect(page.locator("#nodes .vote.finalize").first).to_be_visible()
    expect(page.locator(".figure", has_text="Latency").locator("strong")).not_to_have_text("–")
    expect(page.locator("#controls")).to_be_hidden()
    expect(page.locator("#endpoints tbody tr").first).to_contain_text(f"901{network.ready['rpc']}/evm/evm-a")
    expect(page.locator("#nodes tbody tr")).to_have_count(2)
    expect(page.locator("#epochs")).to_be_hidden()
    expect(page.locator("#nodes tbody tr").first).to_contain_text("val0 power 1")
    expect(page.locator("#slashings")).to_be_hidden()


@pytest.mark.release
def test_search_finds_a_block_by_height_and_by_hash(network: DevnetProcess, page: Page) -> None:
    digest = network.call(network.ready["rpc"], "seq_getBlock", height=1)["digest"]
    page.goto(f"{network.ready['rpc']}/dashboard#1")
    expect(page.locator("#details")).to_contain_text(digest)
    expect(page.locator("#nodes .vote").first).to_be_visible()
    search(page, "0x" + "0" * 64)
    expect(page.locator("#details h2")).to_have_text("Unknown")  # A validator lacks the balances on gamma.
    search(page, digest)
    expect(page.locator("#details h2")).to_have_text("Sequencer block 1")


@pytest.mark.release
def test_markup_in_a_revert_reason_or_a_query_is_shown_as_text(network: DevnetProcess, page: Page) -> None:
    item = trio.run(send_reverting_bundle, network.ready["rpc"], HOSTILE_TEXT)
    page.set_viewport_size({"width": 390, "height": 800})
    page.goto(f"{network.ready['rpc']}/dashboard")
    expect(page.locator("#transactions")).to_contain_text("evm-b refused leg 1: the transaction reverted.")
    for query, title in ((item.hashes[0].hex(), "Bundle"), (HOSTILE_TEXT, "Not found")):
        search(page, query)
        expect(page.locator("#details h2")).to_have_text(title)
        expect(page.locator("#details")).to_contain_text(HOSTILE_TEXT)
        expect(page.locator("#injected")).to_have_count(0)
        assert page.evaluate("document.documentElement.scrollWidth") == 390


@pytest.mark.release
def test_sample_bundles_commit_and_abort_across_built_in_and_evm_rollups(network: DevnetProcess, page: Page) -> None:
    page.goto(network.ready["dashboard"])
    latest = page.locator("#transactions tbody tr").first
    for button, rollups, status, reason in (
        ("That commits", "alpha, gamma", "committed", ""),
        ("That commits", "alpha, beta", "committed", ""),
        ("That commits", "evm-a, evm-b", "committed", ""),
        ("That aborts", "alpha, gamma", "aborted", "gamma refused operation 0 of leg 1: the balance is too low."),
        ("That aborts", "alpha, beta", "aborted", "beta refused operation 0 of leg 1: the balance is too low."),
        ("That aborts", "evm-a, evm-b", "aborted", "evm-b refused leg 1: the transaction reverted."),
    ):
        page.get_by_role("button", name=button).click()
        expect(latest).to_contain_text(rollups + status + reason)
        bundle = page.locator("#blocks .bundle").last
        expect(bundle).to_have_class(f"bundle {status}")
        expect(bundle.locator("circle")).to_have_count(2)
    expect(page.locator("#aborts")).to_contain_text("1 × beta refused the bundle: the balance is too low.")
    page.locator("#blocks .bundle circle").last.click()
    expect(page.locator("#details")).to_contain_text("execution reverted")
    page.locator("#transactions tbody tr", has_text="gamma refused").get_by_role("link", name="0x").click()
    steps = ["published by gamma-0, received by val", "in a batch of val", "yes on alpha", "no on gamma", "aborted"]
    expect(page.locator("#details .trace li")).to_contain_text(steps)


def test_quick_start_can_be_followed_from_a_shortened_id_to_the_balances(network: DevnetProcess, page: Page) -> None:
    swap = str(ROOT / "docs/examples/bundles/swap.json")
    network.run_json("bundle", "send", swap)
    aborted = json.loads(network.run("bundle", "send", swap, "--json").stdout)["id"]
    balances = network.run_json("account", "balance", "bob")
    details = page.locator("#details")
    page.goto(network.ready["dashboard"])
    search(page, aborted[:10])
    lines = ['transfer("gold", bob, 7)', "nonce of bob is 0", "expected 0, got 1", "transfer("]
    expect(details.locator(".lines li")).to_contain_text(lines)
    details.get_by_role("link", name=balances["address"]).click()
    expect(details.locator("h2")).to_have_text("Account")
    for rollup, asset in (("alpha", "gold"), ("gamma", "silver")):
        expect(details).to_contain_text(f"{rollup}{asset}{int(balances[f'{rollup}/{asset}']):,}")
    for query, title in ((network.ready["network_id"], "Network"), ("alice", "Account"), ("0x0000000000", "Not found")):
        search(page, query)
        expect(details.locator("h2")).to_have_text(title)


@pytest.mark.release
def test_legs_show_their_calls_and_logs_and_link_to_addresses_and_blocks(network: DevnetProcess, page: Page) -> None:
    token, committed, aborted = trio.run(bridge_tokens, network.ready["rpc"])
    sender = format_address(get_address(derive_key(1)))
    receipt = network.call(
        f"{network.ready['rpc']}/evm/evm-b", "eth_getTransactionReceipt", hash=f"0x{committed.hashes[1].hex()}"
    )
    number = int(receipt["blockNumber"], 16)
    page.goto(network.ready["dashboard"])
    title = page.locator("#details h2")
    articles = page.locator("#details article")
    expect(page.locator("#endpoints")).to_contain_text(f"{network.ready['rpc']}/evm/evm-b")

    search(page, aborted.id.hex())
    headings = ["Leg 0 on evm-asucceeded, then undone", "Leg 1 on evm-bfailed", "Leg 2 on evm-bdid not run"]
    expect(articles.locator("h3")).to_have_text(headings)
    expect(articles.locator("details[open] h3")).to_have_text([headings[1]])
    expect(articles.nth(1).locator(".calls [aria-level='2']")).to_contain_text("Mailbox: no such message")
    expect(page.locator("#details")).not_to_contain_text("NO:")

    search(page, committed.hashes[1].hex())
    expect(articles).to_have_count(2)
    for text in (f"Sender{sender}", f"Target{token}", f"Gas{int(receipt['gasUsed'], 16):,} of 200,000"):
        expect(articles.last).to_contain_text(text)
    expect(articles.last.locator(".calls li")).to_contain_text([f"claim(chainId: 901, to: {SHORT_PAYEE})", "take("])
    expect(articles.last.locator(".logs li")).to_contain_text(["Taken(", f"to: {SHORT_PAYEE}, value: 70)"])

    articles.last.get_by_role("link", name=token).click()
    expect(title).to_have_text("Address")
    expect(articles.locator("h3")).to_have_text(["evm-a", "evm-b"])
    expect(articles.last).to_contain_text(f"Created by{format_address(CREATE2_DEPLOYER)}")
    expect(articles.last.locator("tbody .status")).to_have_text(["failed", "failed", "succeeded", "succeeded"])

    for query, expected in (
        (receipt["blockHash"], f"Block {number} of evm-b"),
        ("evm-b 999999999", "Not found"),
        (f"evm-b {number}", f"Block {number} of evm-b"),
    ):
        search(page, query)
        expect(title).to_have_text(expected)
    page.locator("#details").get_by_role("link", name=receipt["transactionHash"][:10]).click()
    expect(title).to_have_text("Bundle")


@pytest.mark.release
def test_cross_chain_call_shows_both_chains_and_links_them(network: DevnetProcess, page: Page) -> None:
    source = f"0x{trio.run(deploy_remotely, network.ready['rpc']).hashes[0].hex()}"
    receipt = network.call(f"{network.ready['rpc']}/evm/evm-a", "eth_getTransactionReceipt", hash=source)
    page.goto(f"{network.ready['dashboard']}#{source}")
    details = page.locator("#details")
    expect(details.locator(".calls strong")).to_have_text(["On evm-a:", "On evm-b:"])
    expect(details.locator(".calls li").first).to_contain_text("call(chainId: 902")
    expect(details.locator("h4").last).to_have_text("Effects on evm-b")
    expect(details.locator(".logs li")).to_have_count(1)

    details.get_by_role("link", name=receipt["remoteTransactions"][0]["hash"][:10]).click()
    expect(details.locator("h2")).to_have_text("System transaction on evm-b")
    details.get_by_role("link", name=source[:10]).click()
    expect(details.locator("h2")).to_have_text("Transaction")


@pytest.mark.release
@needs_node
@needs_foundry
def test_project_compiled_later_is_decoded_and_its_discarded_transactions_disappear(
    page: Page, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert main(["new", str(tmp_path / "project")]) == 0
    monkeypatch.chdir(tmp_path / "project")
    details = page.locator("#details")
    rows = page.locator("#transactions tbody tr", has_text="evm-")
    with start_devnet(tmp_path, "--validators", "1", "--rollups", "evm-a:evm,evm-b:evm") as devnet:

        def call(method: str, *params: object, rollup: str = "evm-a") -> Any:
            request = {"jsonrpc": "2.0", "id": 1, "method": method, "params": params}
            return page.request.post(f"{devnet.ready['rpc']}/evm/{rollup}", data=request).json()["result"]

        def send(to: bytes, data: bytes, rollup: str = "evm-a") -> Any:
            fields = {"from": call("eth_accounts")[0], "to": to_hex(to), "data": to_hex(data), "gas": hex(1_000_000)}
            return call("eth_sendTransaction", fields, rollup=rollup)

        def add_remotely(amount: int, minimum: int) -> Any:
            return send(counter, encode_call("addOn(uint256,uint256,uint256)", 902, amount, minimum))

        page.goto(devnet.ready["dashboard"])
        environment = os.environ | {"PATH": TOOL_PATH, "HOME": str(tmp_path), "FOUNDRY_SOLC": str(SOLC)}
        subprocess.run(
            ["forge", "build", "src/Counter.sol"], env=environment, check=True, timeout=COMMAND_TIMEOUT_SECONDS
        )
        artifact = json.loads(Path("out/Counter.sol/Counter.json").read_text())
        initcode = bytes.fromhex(artifact["bytecode"]["object"][2:])
        counter = compute_create2_address(bytes(32), initcode)
        for rollup in ("evm-a", "evm-b"):
            send(CREATE2_DEPLOYER, bytes(32) + initcode, rollup)
        assert "addOn" not in page.request.get(f"{devnet.ready['rpc']}/dashboard/signatures.json").text()

        # The second round sends the same transactions again.
        for _ in range(2):
            snapshot = call("evm_snapshot")
            search(page, add_remotely(5, 5))
            expect(details.locator(".calls li").first).to_contain_text("addOn(chainId: 902, amount: 5, minimum: 5)")
            expect(details.locator(".calls li").last).to_contain_text("Output 5")
            expect(details.locator(".logs")).to_contain_text("Added(amount: 5, total: 5)")
            page.screenshot(path=tmp_path / "committed.png", full_page=True)

            search(page, aborted := add_remotely(1, 9))
            expect(details.locator("p.failure")).to_contain_text("BelowMinimum(total: 6, minimum: 9)")
            expect(details.locator(".calls li").last).to_contain_text("Added(amount: 1, total: 6) · undone")
            page.screenshot(path=tmp_path / "source-reverts.png", full_page=True)
            assert "emits Added(amount: 1, total: 6), which is undone" in devnet.run("bundle", "trace", aborted).stdout

            search(page, add_remotely(0, 0))
            expect(details.locator(".calls li").last).to_contain_text("NothingToAdd()")
            for place in (details, rows.first, page.locator("#aborts")):
                expect(place).to_contain_text("A call failed on evm-b")
            page.screenshot(path=tmp_path / "target-reverts.png", full_page=True)

            call("evm_revert", snapshot)
            for _ in range(2):
                expect(details.locator("h2")).to_have_text("Discarded")
                expect(page.locator("#blocks .bundle")).to_have_count(2)
                expect(rows.filter(has_text="aborted")).to_have_count(0)
                expect(page.locator("#aborts")).to_be_hidden()
                page.screenshot(path=tmp_path / "discarded.png", full_page=True)
                page.reload()
        call("anvil_reset")
        expect(page.locator("#blocks .bundle")).to_have_count(0)

        Path("out/Orders.json").write_text(json.dumps(ORDERS_ABI))
        data = encode_call(
            "place((string,int8[2])[],bytes2,bool)", [(HOSTILE_TEXT, [-1, 2]), ("é", [3, 4])], b"ab", True
        )
        search(page, send(PAYEE, data))
        expect(details).to_contain_text(
            f'place(orders: [({json.dumps(HOSTILE_TEXT)}, [-1, 2]), ("é", [3, 4])], 0x6162, true)'
        )
        search(page, send(PAYEE, data[:100]))
        expect(details).to_contain_text(to_hex(data[:100]))


@pytest.mark.release
def test_partition_is_named_once_and_stalls_the_chain_until_it_is_healed(network: DevnetProcess, page: Page) -> None:
    page.goto(network.ready["dashboard"])
    page.get_by_role("button", name="Partition").click()
    expect(page.locator("#health")).to_contain_text("partition separates val0 from val1")
    expect(page.locator("#health")).to_contain_text("Stalled")
    expect(page.locator("#symptoms")).to_contain_text("only 1 of 2 validators are reachable")
    expect(page.locator("#symptoms")).to_contain_text("awaits nullify votes from val")
    expect(page.locator("#nodes .vote.nullify").first).to_be_visible()  # No certificate contains this vote.
    for width in (1280, 390):
        page.set_viewport_size({"width": width, "height": 800})
        expect(page.locator("#problems li")).to_have_count(0)
        expect(page.locator("#symptoms")).to_be_hidden()
        assert page.locator("main").inner_text().count("partition") == 1
        assert page.locator("#health .banner").evaluate("banner => banner.scrollHeight <= banner.clientHeight")
        assert page.evaluate("document.documentElement.scrollWidth") == width
    page.get_by_text("What the nodes report").click()
    expect(page.locator("#symptoms")).to_be_visible()
    page.get_by_role("button", name="Heal").click()
    expect(page.locator("#health")).to_contain_text("Live")


@pytest.mark.release
def test_bundle_waits_below_the_buttons_during_a_partition_and_then_appears_once(page: Page) -> None:
    page.set_viewport_size({"width": 1366, "height": 768})
    bundles = page.locator("#blocks .bundle")
    with Devnet(rollups="alpha,beta,gamma:transfer:executors=1") as devnet:
        # The executor reconnects once after the validators have discovered it, and would then not gossip the bundle.
        devnet.wait_for_height(["gamma-0"], 16)
        page.goto(devnet.ready["dashboard"])
        for sent in (1, 2):
            page.get_by_role("button", name="Partition").click()
            expect(page.locator("#health")).to_contain_text("A block needs")
            earlier_copies = count_copies(devnet)
            stalled_height = devnet.call("val0", "seq_status")["height"]
            page.get_by_role("button", name="That commits").click()
            expect(page.locator("#blocks .bundle.waiting")).to_have_count(1)
            page.reload()
            expect(page.locator("#blocks-note")).to_contain_text("1 bundle waits")
            expect(page.locator("#controls + section:has(#blocks)")).to_be_in_viewport(ratio=1)
            wait_until(lambda: count_copies(devnet) > earlier_copies + 1, 45, "a second copy")  # noqa: B023

            page.get_by_role("button", name="Heal").click()
            expect(page.locator("#blocks .bundle.committed")).to_have_count(sent)
            expect(page.locator("#health")).to_have_text("LiveBlocks are being finalized and certified.")
            expect(bundles).to_have_count(sent)
            expect(page.locator("#transactions tbody tr")).to_have_count(sent)

        blocks = devnet.call("val0", "seq_getBlocks", **{"from": stalled_height})["blocks"]
        height = next(
            block["height"] for block in blocks for result in block["results"] if result["reason"] == "SEQUENCE_USED"
        )
        search(page, str(height))
        expect(page.locator("#details .status", has_text="duplicate").first).to_be_visible()
        expect(page.locator("#details")).not_to_contain_text("inadmissible")


@pytest.mark.release
def test_crash_and_stall_that_the_active_fault_does_not_explain_are_shown(page: Page) -> None:
    with Devnet(2, "alpha") as devnet:
        devnet.delay("val0", 10)
        page.goto(devnet.ready["dashboard"])
        expect(page.locator("#health")).to_contain_text("delayed by 10 ms")
        os.kill(devnet.get_node("val1")["pid"], signal.SIGKILL)
        expect(page.locator("#health")).to_contain_text("val1 is dead")
        expect(page.locator("#problems")).to_contain_text("val0: stalled")
        expect(page.locator("#symptoms li")).to_have_count(0)


@pytest.mark.release
def test_page_reads_from_another_node_when_its_node_is_killed(network: DevnetProcess, page: Page) -> None:
    page.goto(network.ready["dashboard"])
    expect(page.locator("#node")).to_contain_text("val")
    first, second = ("val0", "val1") if "val0" in page.locator("#node").inner_text() else ("val1", "val0")
    page.get_by_role("button", name=f"Kill {first}").click()
    expect(page.locator("#node")).to_contain_text(second)
    page.get_by_role("button", name=f"Restart {first}").click()
    expect(page.get_by_role("button", name=f"Kill {first}")).to_be_visible()


@pytest.mark.release
def test_network_stays_live_and_no_button_moves_when_the_first_validator_is_cut_off(page: Page) -> None:
    with Devnet(rollups="alpha,evm-a:evm") as devnet:
        page.goto(devnet.ready["dashboard"])
        with Checker(devnet):  # Its mixed bundles are admitted as pending, and decided in the same block.
            expect(page.locator("#transactions tr", has_text="alpha, evm-a").first).to_be_visible()
        expect(page.locator("#blocks .bundle.pending, #transactions .pending")).to_have_count(0)
        places = [button.bounding_box() for button in page.get_by_role("button").all()]
        page.get_by_role("button", name="Isolate val0").click()
        expect(page.locator("#nodes tbody tr").first).to_contain_text(re.compile(r"\d+ blocks behind"))
        expect(page.locator("#health")).to_have_text("LiveA partition separates val0 from the other nodes.")
        assert [button.bounding_box() for button in page.get_by_role("button").all()] == places


@pytest.mark.release
def test_labels_of_rollup_nodes_follow_the_seat(page: Page) -> None:
    with Devnet(1, "alpha,gamma:transfer:executors=1", options=["--epoch-seconds", "5"]) as devnet:
        devnet.add_rollup_node("standby", "gamma")
        page.goto(devnet.get_url("standby"))
        page.get_by_role("link", name="Dashboard").click()
        expect(page.locator("#node")).to_contain_text("standby (gamma node, no seat)")

        page.goto(devnet.ready["dashboard"])
        labels = page.locator("#nodes tbody td:first-child", has_text="gamma")
        expect(labels).to_have_text(["gamma-0 gamma executor", "standby gamma node, no seat"])
        is_any_cut_off = "labels => labels.some((label) => label.scrollWidth > label.clientWidth)"
        assert not page.locator("#nodes td:first-child, #nodes .role").evaluate_all(is_any_cut_off)
        devnet.set_executor("standby")
        expect(labels).to_have_text(["gamma-0 gamma node, no seat", "standby gamma executor"])
        devnet.kill("gamma-0")
        expect(labels).to_have_text(["gamma-0 gamma node", "standby gamma executor"])
