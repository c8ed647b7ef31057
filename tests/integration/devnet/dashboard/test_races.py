"""The dashboard draws no conclusion from a late answer, or from two answers between which the network has changed."""

import json

import pytest

pytest.importorskip("playwright", reason="needs `uv sync --group browser`")

from playwright.sync_api import expect

from sequencer.sdk import Account, BundleBuilder, SyncClient, operation, sign_bundle
from sequencer.testing import wait_until
from tests.support.browser import get_field, search
from tests.support.devnet import start_devnet
from tests.support.repository import ROOT
from tests.support.tools import needs_chromium

pytestmark = [needs_chromium, pytest.mark.release]

SWAP = str(ROOT / "docs/examples/bundles/swap.json")
RECORD_TEXTS = """selector => {
    window.texts = new Set();
    const record = () => window.texts.add(document.querySelector(selector)?.textContent);
    new MutationObserver(record).observe(document.body, { childList: true, subtree: true });
}"""
MEASURE_CONTRASTS = """() => ["healthy", "slow", "unhealthy"].map((tone) => {
    const banner = document.createElement("div");
    banner.className = `banner status ${tone}`;
    document.body.append(banner);
    const context = new OffscreenCanvas(1, 1).getContext("2d");
    const [darker, lighter] = ["color", "backgroundColor"].map((name) => {
        context.fillStyle = getComputedStyle(banner)[name];
        context.fillRect(0, 0, 1, 1);
        const linearize = (byte) => ((byte / 255 + 0.055) / 1.055) ** 2.4;
        const [red, green, blue] = [...context.getImageData(0, 0, 1, 1).data].map(linearize);
        return 0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05;
    }).sort();
    return lighter / darker;
})"""


@pytest.fixture(scope="module")
def process(tmp_path_factory):
    options = ("--rollups", "alpha,gamma:transfer:executors=3")
    with start_devnet(tmp_path_factory.mktemp("dashboard"), *options) as process:
        yield process


def open_dashboard(page, devnet):
    page.goto(devnet.ready["dashboard"])
    expect(page.locator("#health")).to_contain_text("Live")


def hold_calls(page, method):
    """Keep the page's calls of a method from the server, and return the list that collects them."""
    held = []

    def handle(route):
        if route.request.post_data_json["method"] == method:
            held.append(route)
        else:
            route.continue_()

    page.route(lambda url: url.endswith("/"), handle)
    return held


def wait_for_call(page, held):
    wait_until(lambda: page.evaluate("true") and bool(held), 30, "the page's call")  # Routes run only within a call.


def test_bundle_is_found_by_its_prefix_and_while_it_leaves_the_mempool(devnet, page, title):
    open_dashboard(page, devnet)
    with devnet.client() as client:
        alice = next(Account(each.seed) for each in client.get_dev_accounts() if each.name == "alice")
        builder = BundleBuilder(client.genesis).add_leg("alpha", alice, [operation("add", "kv/held", 1)])
        signed = sign_bundle(builder.build(alice, 0, client.get_status().height, nonce_key=7), [alice])
        with SyncClient(devnet.get_url("val3"), client.genesis) as isolated:
            devnet.partition("val3")
            isolated.send(signed)
        page.evaluate(RECORD_TEXTS, "#details h2")
        search(page, f"0x{signed.id.hex()}"[:10])
        expect(page.locator("#details")).to_contain_text("It is waiting at val3.")

        # The page's node has denied the bundle, and the others are asked only after it has committed.
        held = hold_calls(page, "cluster_survey")
        wait_for_call(page, held)
        devnet.heal()
        client.wait_for_final(signed.id)
    wait_until(lambda: devnet.call("val3", "seq_getBundleReceipt", id=f"0x{signed.id.hex()}")["is_final"], 30, "val3")
    held[0].continue_()
    expect(get_field(page, "Status")).to_contain_text("committed")
    assert page.evaluate("[...window.texts].filter(Boolean)") in (["Transaction"], ["Searching…", "Transaction"])


def test_height_is_not_found_only_if_every_node_lacks_it(devnet, page, title):
    devnet.partition("val3")
    height = devnet.get_height("val3") + 3
    devnet.wait_for_height(["val0"], height)
    page.goto(f"{devnet.get_url('val3')}/dashboard#{height}")
    expect(title).to_have_text("Unknown")

    def answer_from_isolated_node(route):
        if route.request.post_data_json["method"] == "seq_getBlock":
            route.fulfill(json=page.request.post(devnet.get_url("val3"), data=route.request.post_data_json).json())
        else:
            route.continue_()

    page.route(lambda url: url.endswith("/"), answer_from_isolated_node)
    page.goto(f"{devnet.ready['dashboard']}#{height}")
    expect(page.locator("#details")).to_contain_text("these nodes have it: val0")
    search(page, "123456789")
    expect(title).to_have_text("Not found")
    devnet.pause("gamma-2")
    expect(title).to_have_text("Unknown")
    page.unroute_all(behavior="ignoreErrors")


def test_path_counts_the_blocks_between_the_order_and_the_decision(process, devnet, page):
    devnet.wait_until_synced("gamma-2", devnet.validators)
    for name in devnet.validators:
        devnet.delay(name, 50)
    for name in ("gamma-1", "gamma-2"):
        devnet.delay(name, 250)
    sent = json.loads(process.run("bundle", "send", SWAP, "--json", "--rpc", devnet.get_url("gamma-0")).stdout)
    receipt = devnet.call("gamma-0", "seq_getBundleReceipt", id=sent["id"])
    ordered = receipt["ordered_at"]["height"]
    # Whether a slow verdict is still early depends on the machine, so the page gets each case from this receipt.
    receipt["verdict_path"] = "early"
    page.route(
        lambda url: url.endswith("/"),
        lambda route: (
            route.fulfill(json={"result": receipt})
            if route.request.post_data_json["method"] == "cluster_trace"
            else route.continue_()
        ),
    )
    page.goto(f"{devnet.ready['dashboard']}#{sent['id']}")
    for height, text in ((ordered + 1, "two blocks: the executors signed early, but their"), (ordered, "one block")):
        for entry in (receipt["decided_at"], *receipt["certificates"]):
            entry["height"] = height
        expect(page.locator("#details .trace li", has_text="Path")).to_contain_text(text)


def test_dead_executors_and_a_late_poll_are_no_stall(devnet, page):
    open_dashboard(page, devnet)
    banner = page.locator("#health")
    page.evaluate(RECORD_TEXTS, "#health .status")
    devnet.kill("gamma-0")
    expect(banner).to_have_text("Livegamma-0 was killed.")
    devnet.kill("gamma-2")
    expect(banner).to_contain_text("gamma needs 2 of its 3 executors.")
    held = hold_calls(page, "seq_status")
    expect(banner).to_contain_text("Connecting")
    held[0].continue_()
    page.unroute_all(behavior="ignoreErrors")
    expect(banner).to_contain_text("Live")
    assert "Stalled" not in page.evaluate("[...window.texts]")


def test_words_of_the_banner_have_enough_contrast(devnet, page):
    page.goto(devnet.ready["dashboard"])
    for scheme in ("light", "dark"):
        page.emulate_media(color_scheme=scheme)
        assert min(page.evaluate(MEASURE_CONTRASTS)) >= 4.5
