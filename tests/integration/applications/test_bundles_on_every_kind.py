"""Clients and tools send, find and explain a bundle in the same way on embedded, attested and geth rollups."""

import json
import os
import re
import shutil
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path
from typing import TypeAlias

import pytest

from sequencer.api.encoding import to_hex
from sequencer.api.mnemonic import derive_key
from sequencer.cli.main import main
from sequencer.protocol.errors import VerificationError
from sequencer.sdk import Account, DroppedError
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, EvmClient, RevertedError, SyncEvmClient
from sequencer.sdk.evm.signing import read_version
from sequencer.sdk.evm.wrappers import identify_wrapper
from tests.support.devnet import DevnetProcess, start_devnet
from tests.support.geth import needs_geth
from tests.support.repository import ROOT
from tests.support.tools import NODE_MODULES, needs_chromium, needs_node
from tests.support.typescript import compile_package, run_node
from tests.unit.specs.markdown import read_document, read_fenced

pytestmark = [pytest.mark.release, needs_geth, pytest.mark.timeout(400)]

KINDS = {"embedded": "evm", "attested": "evm:executors=1", "geth": "geth:executors=1"}
PAIRS = [*((kind, kind) for kind in KINDS), ("embedded", "attested"), ("attested", "geth"), ("geth", "embedded")]
KEY = derive_key(2)
OTHER_KEY = derive_key(3)
RECIPIENT = bytes([7]) * 20
TRANSFER = encode_call("transfer(address,uint256)", RECIPIENT, 5)
# CODECOPY(0, 10, 68) and REVERT(0, 68), followed by the error.
REVERTING_INITCODE = bytes.fromhex("6044600a5f3960445ffd") + encode_call("Unprofitable(uint256,uint256)", 1, 2)
DECODED_ERROR = "Unprofitable(proceeds: 1, minimum: 2)"
Command: TypeAlias = Callable[..., str]


@pytest.fixture(scope="module")
def network(tmp_path_factory: pytest.TempPathFactory) -> Iterator[DevnetProcess]:
    rollups = ",".join(f"{kind}-{side}:{settings}" for kind, settings in KINDS.items() for side in "ab")
    with start_devnet(tmp_path_factory.mktemp("kinds"), "--validators", "1", "--rollups", rollups) as devnet:
        yield devnet


@pytest.fixture(scope="module")
def url(network: DevnetProcess) -> str:
    return str(network.ready["validators"][0]["rpc"])


@pytest.fixture(scope="module")
def examples(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return compile_package(tmp_path_factory.mktemp("typescript")) / "dist/examples"


@pytest.fixture
def run(url: str, capsys: pytest.CaptureFixture[str]) -> Command:
    """Runs a command against the validator alone, and returns its output."""

    def run_command(*arguments: str) -> str:
        assert main([*arguments, "--rpc", url]) == 0
        return capsys.readouterr().out

    return run_command


def send_aborting_bundle(url: str, kind: str) -> str:
    """Return the id of a bundle whose second leg has reverted with a custom error."""
    calls = [
        Call(f"{kind}-a", RECIPIENT, TRANSFER, key=KEY, gas=100_000),
        Call(f"{kind}-b", b"", REVERTING_INITCODE, key=KEY, gas=100_000),
    ]
    seed = bytes.fromhex(DevnetProcess.call(url, "dev_accounts")[0]["seed"][2:])
    with SyncEvmClient(url) as evm, pytest.raises(RevertedError) as raised:
        evm.send_bundle(calls, payer=None if kind == "embedded" else Account(seed))
    assert raised.value.revert_data == REVERTING_INITCODE[10:]
    assert raised.value.outcome is not None
    assert raised.value.outcome.item is not None
    return to_hex(raised.value.outcome.item.id)


@needs_node
@pytest.mark.parametrize(("first", "second"), PAIRS)
def test_arbitrage_of_the_readme_commits_and_is_traced_on_each_pair_of_kinds(
    examples: Path, url: str, run: Command, first: str, second: str
) -> None:
    cheap = f"{first}-a"
    dear = f"{second}-b"
    output = run_node(ROOT, examples / "arbitrage.js", cheap, dear, SEQUENCER_RPC=url)
    (shown,) = read_fenced(read_document("clients/typescript/README.md"), "text")
    expected = shown.strip().replace("left", cheap).replace("right", dear)
    assert re.fullmatch(re.escape(expected).replace("…", ".+"), output.strip())
    trace = run("bundle", "trace", output.split()[1])
    assert f"sends message 1, which leg 1 on {dear} takes" in trace
    assert ".sell(token: 0x" in trace


@needs_node
def test_arbitrages_beside_a_rival_abort_only_for_an_outdated_message(examples: Path, url: str) -> None:
    """The share that commits depends on the machine's load. To measure it, set ARBITRAGES=20 and pass `-n0 -s`."""
    count = os.environ.get("ARBITRAGES", "2")
    output = run_node(ROOT, examples / "contention.js", "geth-a", "geth-b", count, SEQUENCER_RPC=url)
    print(output)
    result = json.loads(output)
    assert result["swapsPerSecond"] > 0
    assert all("MESSAGE_MISMATCH" in reason for reason in result["aborts"])


@pytest.mark.parametrize("kind", KINDS)
def test_printed_id_works_in_every_command_and_receipts_name_the_bundle(
    network: DevnetProcess, url: str, run: Command, tmp_path: Path, capsys: pytest.CaptureFixture[str], kind: str
) -> None:
    legs = [word for side in "ab" for word in ("--leg", f"{kind}-{side}", to_hex(RECIPIENT))]
    sent = json.loads(run("bundle", "send", *legs, "--private-key", KEY.hex(), "--json"))
    ordered_id = sent.get("wrapper_id", sent["id"])
    leg_hash = sent["legs"][0]["hash"]
    for given in (sent["id"], sent["id"][:12], leg_hash):
        assert json.loads(run("bundle", "trace", given, "--json"))["id"] == ordered_id
    out = ("--out", str(tmp_path / "proof"))
    assert "committed" in run("proof", "receipt", sent["id"], *out)
    run("proof", "get", "inclusion", "--id", sent["id"], *out)
    if kind == "geth":
        for given in (sent["id"], leg_hash):
            assert main(["proof", "get", "effects", "--id", given, "--rpc", url, *out]) != 0
            assert "prove its outcome" in capsys.readouterr().err
            run("proof", "get", "outcome", "--id", given, *out)
    assert DevnetProcess.call(url, "seq_getProof", kind="outcome", id=sent["id"])["proof"]
    rollup = f"{kind}-a"
    height = json.loads(run("bundle", "trace", ordered_id, "--json"))["ordered_at"]["height"]
    run("proof", "get", "list", "--rollup", rollup, "--height", str(height), *out)
    verify = ["proof", "verify", out[1], "--genesis", network.ready["genesis"]]
    assert (main(verify), main([*verify, "--absent", sent["id"]])) == (0, 1)
    with SyncEvmClient(url) as evm:
        receipt = evm.request(rollup, "eth_getTransactionReceipt", leg_hash)
        assert receipt["bundleHash"] == ordered_id
        assert receipt in evm.request(rollup, "eth_getBlockReceipts", receipt["blockNumber"])
        plain = evm.transact(Call(rollup, RECIPIENT, TRANSFER, key=KEY)).item
        assert "bundleHash" not in evm.request(rollup, "eth_getTransactionReceipt", plain.id)
    assert ".transfer(to: 0x" in run("bundle", "trace", to_hex(plain.id))
    is_proven = main(["proof", "receipt", to_hex(plain.id), *out, "--rpc", url]) == 0
    assert is_proven == (kind == "embedded")  # A wrapper commits even if its plain transaction fails.


@pytest.mark.parametrize("kind", KINDS)
def test_trace_of_an_abort_decodes_the_calls_and_the_custom_error(url: str, run: Command, kind: str) -> None:
    trace = run("bundle", "trace", send_aborting_bundle(url, kind))
    assert ".transfer(to: 0x" in trace
    assert f"reverts with {DECODED_ERROR}" in trace


@pytest.mark.parametrize("kind", KINDS)
async def test_A30_wait_finds_the_outcome_after_another_signer_has_changed_the_hash(url: str, kind: str) -> None:
    theirs = Call(f"{kind}-a", RECIPIENT, key=OTHER_KEY, gas=50_000, max_fee_per_gas=10**11)
    own = replace(theirs, rollup=f"{kind}-b", key=KEY)
    async with EvmClient(url) as evm:
        item = await evm.sign_bundle([theirs, own])
        changed = await evm.sign_bundle([replace(theirs, max_fee_per_gas=10**12), own], valid_until=item.valid_until)
        await evm.submit(changed)
        if item.wrapper is not None:  # Only its payer can replace a wrapper, and a leg's hash then finds the version.
            await evm.wait(changed)
            with pytest.raises(DroppedError, match="replaced"):
                await evm.wait(item)
            assert (await evm.find_report(item, item.hashes[1])).status == "committed"
            return
        outcome = await evm.wait(item)
    assert outcome.is_committed
    assert outcome.item is not None
    assert outcome.item.id == changed.id != item.id


async def test_node_cannot_pass_off_another_bundle_as_a_version_or_as_the_wrapper(url: str) -> None:
    calls = [Call("attested-a", RECIPIENT, key=KEY)]
    async with EvmClient(url) as evm:
        other = (await evm.send_bundle(calls)).item
        assert other is not None
        report = await evm.find_report(other)
        assert report is not None
        assert report.wrapper is not None
        item = await evm.sign_bundle(calls)
        with pytest.raises(VerificationError):
            read_version(item, [other.transactions[0].raw])
        with pytest.raises(VerificationError):
            identify_wrapper(report.wrapper, item.id, evm.client.genesis)


@needs_chromium
def test_dashboard_decodes_calls_and_errors_on_every_kind(network: DevnetProcess, url: str) -> None:
    browsers = pytest.importorskip("playwright.sync_api", reason="needs `uv sync --group browser`")
    with SyncEvmClient(url) as evm:
        committed = evm.send_bundle([Call(f"{kind}-a", RECIPIENT, TRANSFER, key=KEY) for kind in KINDS]).item
    aborted = send_aborting_bundle(url, "geth")
    with browsers.sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
        page.goto(f"{network.ready['dashboard']}#{aborted}")
        browsers.expect(page.locator("#details")).to_contain_text(DECODED_ERROR, timeout=45_000)
        browsers.expect(page.locator("#details")).to_contain_text("transfer(")
        page.goto(f"{network.ready['dashboard']}#{to_hex(committed.id)[:12]}")
        browsers.expect(page.locator(".calls")).to_contain_text(["transfer("] * len(KINDS), timeout=45_000)


@needs_node
def test_scripts_of_the_template_say_what_bundles_and_calls_on_external_rollups_need(url: str, tmp_path: Path) -> None:
    (tmp_path / "node_modules").symlink_to(NODE_MODULES)
    for path in (ROOT / "sequencer/cli/template/script").glob("*.mjs"):
        (tmp_path / path.name).write_text(path.read_text().replace("evm-a", "geth-a").replace("evm-b", "attested-b"))
    program = """import { rejects } from "node:assert/strict";
        import { sendBundle } from "./bundle.mjs";
        import { a, account, b, send } from "./chains.mjs";
        const legs = [a, b].map((client) => ({ client, account, to: account.address }));
        await rejects(send(legs, "committed"), /needs a payer/);
        await rejects(sendBundle(legs, { conditions: [] }), /conditions is not supported/);
        await rejects(sendBundle([{ ...legs[0], nonce: 0 }]), /nonce is not supported/);"""
    run_node(tmp_path, "--input-type=module", "--eval", program, SEQUENCER_RPC=url)
    with pytest.raises(AssertionError, match="calls need embedded rollups"):
        run_node(tmp_path, "deploy.mjs", SEQUENCER_RPC=url)
