"""The dashboard finds what has happened while it was not looking, and its links last."""

import json
import re

import pytest

pytest.importorskip("playwright", reason="needs `uv sync --group browser`")

from playwright.sync_api import expect

from sequencer.sdk import Account, BundleBuilder, operation, sign_bundle
from sequencer.testing import Devnet
from tests.support.browser import get_field, get_row, search, set_hidden
from tests.support.devnet import start_devnet
from tests.support.tools import needs_chromium

pytestmark = [needs_chromium, pytest.mark.release]


@pytest.fixture(scope="module")
def process(tmp_path_factory):
    options = ("--validators", "1", "--rollups", "alpha,beta", "--param", "idle_ms=20", "--epoch-seconds", "5")
    with start_devnet(tmp_path_factory.mktemp("dashboard"), *options) as process:
        yield process


@pytest.fixture
def devnet(process):
    return Devnet.attach(process.ready_file)


def test_bundles_stay_after_many_empty_blocks_in_a_hidden_tab_and_after_a_reload(process, devnet, page):
    page.goto(devnet.ready["dashboard"])
    expect(page.locator("#health")).to_contain_text("Live")
    set_hidden(page, True)
    ids = [process.call(devnet.ready["control"], "sample_send", outcome=each) for each in ("commit", "abort", "abort")]
    devnet.wait_for_height(["val0"], devnet.get_height("val0") + 450, 120)
    assert page.locator("#blocks .bundle").count() == 0
    set_hidden(page, False)
    for _ in range(2):
        expect(page.locator("#transactions tbody td:first-child")).to_have_text([each[:10] for each in ids[::-1]])
        expect(page.locator("#blocks .bundle")).to_have_count(3)
        assert sum(map(int, re.findall(r"(\d+) ×", page.locator("#aborts").inner_text()))) == 2
        page.reload()


def test_open_account_follows_a_payment_and_a_long_block_says_what_it_omits(devnet, page):
    page.goto(f"{devnet.ready['dashboard']}#Alice")
    with devnet.client() as client:
        alice = next(Account(each.seed) for each in client.get_dev_accounts() if each.name == "alice")
        account = client.get_account(alice)
        expect(get_field(page, "Fee balance")).to_have_text(f"{account.fee_balance:,}")
        builder = BundleBuilder(client.fetch_genesis()).add_leg("alpha", alice, [operation("set", "kv/a", 1)])
        bundles = [builder.build(alice, sequence, account.height) for sequence in range(60)]
        client.send_many([sign_bundle(bundle, [alice]) for bundle in bundles])
        height = client.wait_for_final(bundles[-1].id).height
        expect(get_field(page, "Fee balance")).to_have_text(f"{client.get_account(alice).fee_balance:,}")
    search(page, f"{height:,}")
    expect(page.locator("#details tbody tr")).to_have_count(50)
    expect(page.locator("#details")).to_contain_text("These are the first 50 of 60 transactions.")


def test_link_to_a_block_that_was_found_by_its_hash_survives_a_reload(devnet, page):
    page.goto(f"{devnet.ready['dashboard']}#1")
    digest = devnet.call("val0", "seq_getBlock", height=1)["digest"]
    expect(get_field(page, "Hash")).to_have_text(digest)
    search(page, "0")
    expect(page.locator("#details")).to_contain_text("The first block of the sequencer has height 1.")
    search(page, digest[:12])
    for _ in range(2):
        expect(page.locator("#details h2")).to_have_text("Sequencer block 1")
        page.reload()


def test_search_takes_what_it_offers_and_moves_the_focus(devnet, page):
    page.goto(devnet.ready["dashboard"])
    expect(page.locator("#health")).to_contain_text("Live")
    expect(page.get_by_role("searchbox")).to_have_attribute("placeholder", "Account, id or height")
    page.get_by_role("searchbox").fill("123,456,789")
    page.keyboard.press("Enter")
    expect(page.locator("#details")).to_contain_text("height 123456789 is above this node's latest height")
    expect(page.locator("#details")).to_be_focused()


def test_page_fits_a_phone_after_an_epoch_and_labels_its_numbers(devnet, page):
    page.set_viewport_size({"width": 390, "height": 800})
    page.goto(devnet.ready["dashboard"])
    expect(page.locator("#solvency table")).to_be_visible()
    assert page.evaluate("document.documentElement.scrollWidth") == 390
    read_labels = "cells => cells.map((cell) => getComputedStyle(cell, '::before').content)"
    labels = get_row(page, "val0").locator("td").evaluate_all(read_labels)
    assert [json.loads(label) for label in labels if label != "none"] == ["Height", "Gossip in / out"]
