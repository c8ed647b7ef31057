"""The dashboard never draws "unknown" as "no", and checks addresses as the commands do."""

import json

import pytest

pytest.importorskip("playwright", reason="needs `uv sync --group browser`")

from playwright.sync_api import expect

from sequencer.api.mnemonic import derive_key
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.sdk import Account, BundleBuilder, SyncClient, format_address, operation, sign_bundle
from sequencer.sdk.evm import Call, SyncEvmClient
from tests.support.browser import get_field, get_row, search
from tests.support.devnet import start_devnet
from tests.support.repository import ROOT
from tests.support.tools import needs_chromium, needs_engine

pytestmark = [needs_chromium, needs_engine, pytest.mark.release]

SWAP = str(ROOT / "docs/examples/bundles/swap.json")
SENDER = format_address(get_address(derive_key(0)))


@pytest.fixture(scope="module")
def process(tmp_path_factory):
    with start_devnet(tmp_path_factory.mktemp("dashboard"), "--evm") as process:
        yield process


def get_alice(client):
    return next(Account(each.seed) for each in client.get_dev_accounts() if each.name == "alice")


@pytest.mark.parametrize("is_own_page", [False, True], ids=["devnet", "node"])
def test_addresses_have_checksums_and_a_wrong_one_is_refused(devnet, page, title, is_own_page):
    with devnet.client() as client:
        alice = format_address(get_alice(client).address)
    page.goto(f"{devnet.get_url('val0')}/dashboard" if is_own_page else devnet.ready["dashboard"])
    for address, kind in ((alice, "Account"), (SENDER, "Address")):
        for typed in (address, address.lower(), address[2:].upper()):
            search(page, typed)
            expect(title).to_have_text(kind)
            expect(page.locator("#details code").first).to_have_text(address)
            search(page, address[:-1] + ("7" if address[-1] != "7" else "8"))
            expect(title).to_have_text("Mistyped")


def test_checksums_are_refused_for_too_many_or_malformed_addresses(devnet, page):
    url = f"{devnet.get_url('val0')}/dashboard/checksums?"
    assert page.request.get(f"{url}address={SENDER.lower()}").json() == [SENDER]
    for query in ("address=0x12", f"address={SENDER}&" * 33):
        assert page.request.get(url + query).status == 400


def test_account_with_funds_only_on_an_unreachable_rollup_is_unknown(devnet, page, title):
    stranger = Account(bytes([9]) * 32).address
    with devnet.client() as client:
        alice = get_alice(client)
        payment = [operation("transfer", "silver", stranger, 5)]
        client.transact(BundleBuilder(client.genesis).add_leg("gamma", alice, payment), alice)
    page.goto(f"{devnet.get_url('val0')}/dashboard#{stranger.hex()}")
    expect(title).to_have_text("Unknown")
    page.goto(f"{devnet.ready['dashboard']}#{stranger.hex()}")
    expect(page.locator("#details")).to_contain_text("gammasilver5")
    for fault in (devnet.pause, devnet.partition):
        fault("gamma-0")
        expect(title).to_have_text("Unknown")
        expect(page.locator("#details")).to_contain_text("The balances on gamma are missing")
        assert "stale" not in page.locator("#details").inner_html()
        devnet.heal()
        expect(title).to_have_text("Account")


def test_transaction_that_waits_at_another_node_is_found(devnet, page, title):
    url = devnet.get_url("val2")
    with SyncEvmClient(url) as evm:
        item = evm.sign_transaction(Call("evm-a", bytes(20), value=1, key=derive_key(3), gas=50_000, nonce=5))
        sent = evm.request("evm-a", "eth_sendRawTransaction", item.transactions[0].raw)
    for dashboard in (f"{url}/dashboard", devnet.ready["dashboard"]):
        page.goto(f"{dashboard}#{sent}")
        expect(get_field(page, "Status")).to_have_text("waiting")
        expect(get_field(page, "Sender")).to_contain_text("with nonce 5")
    devnet.pause("val2")
    expect(title).to_have_text("Unknown")
    expect(page.locator("#details")).to_contain_text("a node that does not answer: val2")


def test_bundle_that_one_side_of_a_partition_holds_is_waiting(devnet, page):
    page.goto(devnet.ready["dashboard"])
    expect(page.locator("#health")).to_contain_text("Live")
    with devnet.client() as client:
        alice = get_alice(client)
        builder = BundleBuilder(client.genesis).add_leg("alpha", alice, [operation("add", "kv/held", 1)])
        signed = sign_bundle(builder.build(alice, 0, client.get_status().height, nonce_key=7), [alice])
    with SyncClient(devnet.get_url("val3"), client.genesis) as isolated:
        devnet.partition("val3")
        isolated.send(signed)
    search(page, signed.id.hex())
    expect(get_field(page, "Status")).to_have_text("waiting")
    expect(page.locator("#details")).to_contain_text("It is waiting at val3.")


@pytest.mark.parametrize("width", [360, 320])
def test_newest_votes_and_all_buttons_fit_a_narrow_page(devnet, page, width):
    page.set_viewport_size({"width": width, "height": 800})
    page.goto(devnet.ready["dashboard"])
    expect(get_row(page, "val0").locator(".vote")).to_have_count(16)
    is_cut_off = """parts => parts.some((part) =>
        part.getBoundingClientRect().right > part.closest("td").getBoundingClientRect().right)"""
    assert not page.locator("#nodes .vote, #nodes button").evaluate_all(is_cut_off)
    assert page.evaluate("document.documentElement.scrollWidth") == width


def test_button_uses_the_rollups_that_the_page_has_announced(devnet, page):
    page.goto(devnet.ready["dashboard"])
    for rollups in (("alpha", "gamma"), ("alpha", "beta")):
        expect(page.locator("#controls")).to_contain_text(f"that commits uses {' and '.join(rollups)},")
        page.get_by_role("button", name="That commits").click()
        expect(page.locator("#transactions tbody tr").first).to_contain_text(f"{', '.join(rollups)}committed")


def test_isolated_node_shows_no_rate_and_names_the_cards_that_it_cannot_load(devnet, page):
    devnet.partition("val1")
    page.goto(f"{devnet.get_url('val1')}/dashboard")
    expect(page.locator("#unloaded")).to_contain_text("Slashings")
    page.reload()
    rate = page.locator(".figure", has_text="Throughput").locator("strong")
    assert rate.inner_text() == "–"
    assert "Live" not in page.locator("#health").inner_text()
    devnet.heal()
    expect(rate).not_to_have_text("–")
    expect(page.locator("#unloaded")).to_be_hidden()


def test_overview_and_open_bundle_use_the_same_words_and_omitted_reasons_are_counted(process, devnet, page):
    page.goto(devnet.ready["dashboard"])
    for count in (1, 2, 3):
        page.get_by_role("button", name="That aborts").click()
        expect(page.locator("#aborts > div")).to_have_count(count)
    devnet.pause("gamma-0")
    sent = json.loads(process.run("bundle", "send", SWAP, "--no-wait", "--json").stdout)
    search(page, sent["id"])
    row = page.locator("#transactions tr", has_text=sent["id"][:10])
    expect(get_field(page, "Status")).to_have_text("pending")
    expect(row).to_contain_text("pendingIt waits for a verdict from gamma.")
    for place in (get_field(page, "Reason"), row.locator(".reason")):
        expect(place).to_have_text("The bundle timed out without a verdict on gamma.", timeout=120_000)
    expect(page.locator("#aborts")).to_contain_text("These are the first 3 of 4 reasons.")
