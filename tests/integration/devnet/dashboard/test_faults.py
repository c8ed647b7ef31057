"""During faults, the dashboard follows the chain and shows nothing as a fact that its node cannot know."""

import json
import os
import re
import signal
from contextlib import contextmanager

import pytest

pytest.importorskip("playwright", reason="needs `uv sync --group browser`")

from playwright.sync_api import expect

from sequencer.testing import Devnet, wait_until
from tests.support.browser import get_field, get_row, search
from tests.support.devnet import start_devnet
from tests.support.repository import ROOT
from tests.support.tools import needs_chromium

pytestmark = [needs_chromium, pytest.mark.release]

SWAP = str(ROOT / "docs/examples/bundles/swap.json")


@contextmanager
def pause(pid):
    os.kill(pid, signal.SIGSTOP)
    try:
        yield
    finally:
        os.kill(pid, signal.SIGCONT)


@pytest.fixture(scope="module")
def process(tmp_path_factory):
    with start_devnet(tmp_path_factory.mktemp("dashboard")) as process:
        yield process


def test_open_bundle_names_what_it_awaits_and_follows_its_timeout(process, devnet, page):
    devnet.pause("gamma-0")
    sent = json.loads(
        process.run("bundle", "send", SWAP, "--no-wait", "--json", "--rpc", devnet.get_url("val0")).stdout
    )
    page.goto(f"{devnet.ready['dashboard']}#{sent['id']}")
    expect(get_field(page, "Waiting for")).to_have_text("a verdict from gamma")
    pending = devnet.call("val0", "seq_getBundleReceipt", id=sent["id"])
    expect(get_field(page, "Timeout")).to_have_text(f"not before height {pending['deadline']:,}")
    expect(get_field(page, "Fee held")).to_have_text(f"{int(pending['fee']):,}")
    expect(page.locator("#details h3")).to_have_text(["Leg 0 on alpha", "Leg 1 on gammaawaits a verdict"])

    expect(get_field(page, "Status")).to_contain_text("aborted", timeout=120_000)
    aborted = devnet.call("val0", "seq_getBundleReceipt", id=sent["id"])
    expect(get_field(page, "Fee")).to_have_text(f"{int(aborted['fee']):,}")
    expect(get_field(page, "Timeout")).to_have_count(0)
    page.locator("#details .trace li", has_text="Decision").get_by_role("link").click()
    expect(page.locator("#details h2")).to_have_text(f"Sequencer block {aborted['decided_at']['height']}")
    expect(page.locator("#details h4 + .scroll tbody tr")).to_contain_text(f"{sent['id'][:10]}aborted")


def test_each_press_gets_an_outcome_although_its_executor_is_cut_off(devnet, page):
    page.goto(devnet.ready["dashboard"])
    devnet.partition("gamma-0")
    ids = []
    for _ in range(4):  # Every second bundle has a leg on gamma.
        with page.expect_response(lambda response: "sample_send" in (response.request.post_data or "")) as answer:
            page.get_by_role("button", name="That commits").click()
        ids.append(answer.value.json()["result"])
        search(page, ids[-1])
        expect(page.locator("#details h2")).to_have_text("Bundle")
    devnet.heal()
    assert len(set(ids)) == len(ids)
    for bundle_id in ids:
        expect(page.locator("#transactions tr", has_text=bundle_id[:10])).to_contain_text(
            re.compile("committed|aborted")
        )
    expect(page.locator("#blocks .waiting")).to_have_count(0)


def test_only_a_validator_says_that_it_has_received_no_vote(devnet, page):
    page.goto(f"{devnet.get_url('gamma-0')}/dashboard")
    expect(page.locator("#nodes .vote.unknown").first).to_be_visible()
    expect(page.locator("#nodes .vote.absent")).to_have_count(0)
    page.goto(devnet.ready["dashboard"])
    for name in devnet.validators:
        devnet.kill(name)
    expect(page.locator("#node")).to_contain_text("gamma-0")
    devnet.heal()
    expect(page.locator("#node")).to_contain_text("(validator")


def test_node_that_is_cut_off_speaks_only_of_itself_and_shows_its_old_state_on_request(devnet, page):
    url = f"{devnet.get_url('val0')}/dashboard"
    devnet.partition("val0")
    page.goto(f"{url}#alice")
    expect(page.locator("#details h2")).to_have_text("Unavailable")
    search(page, str(devnet.get_height("val0") + 1))
    expect(page.locator("#details")).to_contain_text("above this node's latest height")
    search(page, "alice")
    page.get_by_role("link", name="Show its old state").click()
    expect(get_field(page, "Name")).to_have_text("alice")


def test_slow_restart_is_shown_as_starting_and_cannot_be_repeated(devnet, page):
    page.goto(devnet.ready["dashboard"])
    row = get_row(page, "val3")
    page.get_by_role("button", name="Kill val3").click()
    restart = page.get_by_role("button", name="Restart val3")
    expect(restart).to_be_enabled()
    killed = devnet.get_pid("val3")
    restart.dblclick()
    wait_until(lambda: devnet.get_pid("val3") != killed, 30, "the new process")
    with pause(started := devnet.get_pid("val3")):
        expect(row).to_contain_text("starting")
        expect(page.get_by_role("button", name="Heal")).to_be_disabled()
        page.wait_for_timeout(21_000)  # The page's other requests give up after 20 s.
    expect(row).to_contain_text("running")
    expect(page.locator("#control-error")).to_be_hidden()
    assert devnet.get_pid("val3") == started


def test_sides_of_a_partition_are_marked(devnet, page):
    page.goto(devnet.ready["dashboard"])
    page.get_by_role("button", name="Partition").click()
    expect(page.locator("#nodes .side")).to_have_text(["side 1", "side 1", "side 2", "side 2"])
    page.get_by_role("button", name="Heal").click()
    expect(page.locator("#nodes .side")).to_have_count(0)


def test_outage_is_reported_as_one_and_the_open_result_returns(page, browser, tmp_path):
    with start_devnet(tmp_path, "--validators", "1", "--rollups", "alpha") as process:
        devnet = Devnet.attach(process.ready_file)
        page.goto(devnet.ready["dashboard"])
        with browser.new_context() as context:
            own = context.new_page()
            own.goto(f"{devnet.get_url('val0')}/dashboard")
            expect(get_row(own, "val0")).to_contain_text("running")
            devnet.kill("val0")
            expect(get_row(own, "val0")).to_contain_text("unreachable")
        search(page, "alice")
        expect(page.locator("#details h2")).to_have_text("Unavailable")
        expect(page.locator("#details")).to_contain_text("no node is running")
        devnet.heal()
        expect(get_field(page, "Name")).to_have_text("alice")

        process.stop(signal.SIGINT)
        expect(page.locator("#health")).to_contain_text("cannot be reached")
        expect(get_row(page, "val0")).to_contain_text("unknown")
        expect(page.locator(".figure strong")).to_have_text(["–"] * 4)
        expect(page.locator("section.outdated #blocks")).to_be_visible()
        expect(page.locator("#nodes .vote")).to_have_count(0)
        expect(page.locator("#details h2")).to_have_text("Unavailable")
