"""Optimistic rollups on a devnet: the example, the guide and the dashboard."""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

from sequencer.protocol.secured_rollups.records import StepStatus
from sequencer.sdk import Account, BundleBuilder, Client, operation
from sequencer.testing.devnet.api import Devnet
from tests.support.repository import ROOT
from tests.support.terminal import Terminal
from tests.support.tools import needs_chromium, needs_foundry

pytestmark = [pytest.mark.release, pytest.mark.timeout(400)]


@needs_foundry
@pytest.mark.guide("secured-rollups", "example fraud")
def test_example_fraud_stops_the_theft_only_with_a_watcher(terminal: Terminal) -> None:
    # The window is longer, because the watcher may get little CPU beside other tests.
    program = "from examples import fraud; fraud.WINDOW_SECONDS = 12; from sequencer.cli.main import main; exit(main())"
    terminal.run("example fraud", replace={"sequencer": f"env PYTHONPATH='{ROOT}' python -c '{program}'"})


@pytest.mark.guide("secured-rollups", "Start one", "Run a watcher")
def test_step_of_the_guide_commits_and_its_watcher_becomes_healthy(terminal: Terminal) -> None:
    terminal.start_pruned_devnet("--validators 1")
    terminal.follow(before="bundle trace")
    terminal.run("bundle trace", replace={"ID": "$ID"})
    assert "running" in terminal.run("sequencer status")["window_clock"]
    terminal.run("init", f"--rpc {terminal.get_address(8700)}")
    terminal.follow()
    terminal.wait_until_healthy(8700)


async def escape(url: str, amount: int) -> str:
    """Send gold out of the rollup without a verdict, and return the bundle's id."""
    async with Client(url) as client:
        genesis = await client.fetch_genesis()
        alice = next(Account(each.seed) for each in await client.get_dev_accounts() if each.name == "alice")
        send = operation("send", genesis.get_rollup_by_name("alpha").id, "gold", alice.address, amount)
        receipt = await client.transact(BundleBuilder(genesis).add_leg("vault", alice, [send]), alice, escape=True)
        assert (await client.get_receipt(receipt.bundle_id)).steps == {"vault": StepStatus.PROVISIONAL}
        return f"0x{receipt.bundle_id.hex()}"


@needs_chromium
def test_dashboard_shows_an_open_window_and_a_provisional_receipt() -> None:
    from playwright.sync_api import expect, sync_playwright

    options = ["--param", "challenge_ms=3600000"]
    with Devnet(1, "alpha,vault:executors=1:security=optimistic", options=options) as devnet, sync_playwright() as tool:
        expect.set_options(timeout=60_000)
        page = tool.chromium.launch(executable_path=shutil.which("chromium")).new_page()
        page.goto(f"{devnet.get_url('val0')}/dashboard")
        section = page.locator("#security")
        expect(section).to_contain_text("optimistic")
        with ThreadPoolExecutor() as pool:  # Playwright runs an event loop in this thread.
            bundle_id = pool.submit(trio.run, escape, devnet.get_url("val0"), 5).result()
        expect(section).to_contain_text("vault, segment 0")
        expect(section).to_contain_text("The window clock is running")
        page.get_by_role("searchbox").fill(bundle_id)
        page.get_by_role("button", name="Search").click()
        expect(page.get_by_text("provisional on vault")).to_be_visible()
