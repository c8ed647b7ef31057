"""The dashboard in Chromium, against one devnet."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
import trio
from eth_abi.abi import encode
from playwright.sync_api import Browser, Page, expect, sync_playwright

from sequencer.cli.bundle import EXAMPLE_DRAFT
from sequencer.sdk.evm import Call, EvmClient, SignedItem
from sequencer.testing.devnet.genesis.evm_genesis import derive_key
from tests.support.devnet import DevnetProcess, start_devnet
from tests.support.tools import needs_chromium

pytestmark = [needs_chromium, pytest.mark.slow]

TIMEOUT_MS = 45_000
HOSTILE_TEXT = '<img id="injected" src=x onerror=alert(1)>'


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevnetProcess]:
    with start_devnet(tmp_path_factory.mktemp("dashboard"), "--validators", "2") as devnet:
        yield devnet


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    expect.set_options(timeout=TIMEOUT_MS)
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=shutil.which("chromium"))


@pytest.fixture
def page(browser: Browser) -> Iterator[Page]:
    """A page that must log no error. Chromium also logs failed requests and violations of the security policy."""
    errors: list[str] = []
    with browser.new_context() as context:
        page = context.new_page()
        page.on("console", lambda message: errors.append(message.text) if message.type == "error" else None)
        page.on("pageerror", lambda error: errors.append(str(error)))
        yield page
    assert errors == []


def search(page: Page, query: str) -> None:
    page.get_by_role("searchbox").fill(query)
    page.get_by_role("button", name="Search").click()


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


def test_start_page_of_a_node_links_to_a_live_dashboard_without_controls(network: DevnetProcess, page: Page) -> None:
    page.goto(network.ready["rpc"])
    page.get_by_role("link", name="Dashboard").click()
    expect(page.locator("#health")).to_contain_text("Live")
    expect(page.locator("#votes .vote.finalize").first).to_be_visible()
    expect(page.locator(".figure", has_text="Latency").locator("strong")).not_to_have_text("–")
    expect(page.locator("#controls")).to_be_hidden()
    expect(page.locator("#committee tbody tr")).to_have_count(2)
    expect(page.locator("#epochs")).to_contain_text("has not ended yet")
    expect(page.locator("#stakes tr", has_text="val0")).to_contain_text("serving")
    expect(page.locator("#slashings")).to_contain_text("No validator has been slashed")


def test_search_finds_a_block_by_height_and_by_hash(network: DevnetProcess, page: Page) -> None:
    digest = network.call(network.ready["rpc"], "seq_getBlock", height=1)["digest"]
    page.goto(f"{network.ready['rpc']}/dashboard#1")
    expect(page.locator("#details")).to_contain_text(digest)
    expect(page.locator("#votes .vote").first).to_be_visible()
    search(page, "0x" + "0" * 64)
    expect(page.locator("#details h2")).to_have_text("Not found")
    search(page, digest)
    expect(page.locator("#details h2")).to_have_text("Block 1")


def test_encrypted_bundle_links_to_its_plaintext(network: DevnetProcess, page: Page, tmp_path: Path) -> None:
    (file := tmp_path / "bundle.json").write_text(EXAMPLE_DRAFT)
    result = network.run_json("bundle", "send", str(file), "--encrypt")
    page.goto(f"{network.ready['dashboard']}#{result['encrypted_id']}")
    expect(page.get_by_role("heading", name="Encrypted bundle")).to_be_visible()
    page.locator("#details").get_by_role("link", name=result["id"][:10]).click()
    expect(page.locator("#details")).to_contain_text("decrypted after its block was finalized")


def test_markup_in_a_revert_reason_or_a_query_is_shown_as_text(network: DevnetProcess, page: Page) -> None:
    item = trio.run(send_reverting_bundle, network.ready["rpc"], HOSTILE_TEXT)
    page.set_viewport_size({"width": 390, "height": 800})
    page.goto(f"{network.ready['rpc']}/dashboard")
    expect(page.locator("#transactions")).to_contain_text("NO:evm-b:REVERT@legs[1]")
    for query, title in ((item.hashes[0].hex(), "Bundle"), (HOSTILE_TEXT, "Not found")):
        search(page, query)
        expect(page.locator("#details h2")).to_have_text(title)
        expect(page.locator("#details")).to_contain_text(HOSTILE_TEXT)
        expect(page.locator("#injected")).to_have_count(0)
        assert page.evaluate("document.documentElement.scrollWidth") == 390


def test_sample_bundles_commit_and_abort_across_built_in_and_evm_rollups(network: DevnetProcess, page: Page) -> None:
    page.goto(network.ready["dashboard"])
    latest = page.locator("#transactions tbody tr").first
    for button, rollups, status, reason in (
        ("That commits", "alpha, beta", "committed", ""),
        ("That commits", "evm-a, evm-b", "committed", ""),
        ("That aborts", "alpha, beta", "aborted", "NO:beta:INSUFFICIENT"),
        ("That aborts", "evm-a, evm-b", "aborted", "NO:evm-b:REVERT"),
    ):
        page.get_by_role("button", name=button).click()
        expect(latest).to_contain_text(rollups + status + reason)
        bundle = page.locator("#blocks .bundle").last
        expect(bundle).to_have_class(f"bundle {status}")
        expect(bundle.locator("circle")).to_have_count(2)
    expect(page.locator("#aborts")).to_contain_text("1 × NO:beta:INSUFFICIENT")
    page.locator("#blocks .bundle circle").last.click()
    expect(page.locator("#details")).to_contain_text("execution reverted")


def test_partition_stalls_the_chain_until_it_is_healed(network: DevnetProcess, page: Page) -> None:
    page.goto(network.ready["dashboard"])
    page.get_by_role("button", name="Partition").click()
    expect(page.locator("#controls")).to_contain_text("partition (val0 | val1)")
    expect(page.locator("#health")).to_contain_text("Stalled")
    expect(page.locator("#health")).to_contain_text("only 1 of 2 validators are reachable")
    expect(page.locator("#votes .vote.nullify").first).to_be_visible()  # No certificate contains this vote.
    page.get_by_role("button", name="Heal").click()
    expect(page.locator("#health")).to_contain_text("Live")


def test_page_reads_from_another_node_when_its_node_is_killed(network: DevnetProcess, page: Page) -> None:
    page.goto(network.ready["dashboard"])
    expect(page.locator("#node")).to_contain_text("val")
    first, second = ("val0", "val1") if "val0" in page.locator("#node").inner_text() else ("val1", "val0")
    page.get_by_role("button", name=f"Kill {first}").click()
    expect(page.locator("#node")).to_contain_text(second)
    page.get_by_role("button", name=f"Restart {first}").click()
    expect(page.get_by_role("button", name=f"Kill {first}")).to_be_visible()
