"""The tools work with a client rollup on real processes (A58)."""

import json
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from sequencer import sdk
from sequencer.cli.main import main
from sequencer.protocol.errors import LocalError
from sequencer.testing import Checker, Devnet, ViolationError, ledger, wait_until
from sequencer.testing.checker.sampler import StateSampler
from tests.support.guides import read_blocks
from tests.support.terminal import Terminal
from tests.support.tools import needs_chromium

pytestmark = pytest.mark.release


@pytest.fixture(scope="module")
def devnet() -> Iterator[Devnet]:
    # A worker may run only tests in which no transaction reaches the client, or in which the client must fail.
    with Devnet(1, "alpha,book:client:executors=3", clients={"book": ledger.COMMAND}, strict=False) as started:
        yield started


@pytest.fixture
def alice(devnet: Devnet) -> sdk.Account:
    with devnet.client() as client:
        return next(sdk.Account(entry.seed) for entry in client.get_dev_accounts() if entry.name == "alice")


def get_gain(devnet: Devnet, account: str) -> int:
    with sdk.SyncClient(devnet.get_url("book-1")) as client:
        return int(client.query("book", "query_balance", account)) - ledger.INITIAL_BALANCE


@pytest.mark.guide("your-chain", "A first swap", "Plain transactions and other tools", "Check your client")
def test_guide_swaps_with_the_ledger_and_checks_it(terminal: Terminal) -> None:
    terminal.start_pruned_devnet()
    programs = {"swap.py": "A first swap", "pay.py": "Send to your chain alone", "samples.py": "Check your client"}
    for name, section in programs.items():
        (program,) = read_blocks("your-chain", section, "python")
        Path(name).write_text(program)
    for name in ("swap.py", "pay.py"):
        (expected,) = read_blocks("your-chain", programs[name], "text")
        assert terminal.enter(f"python {name}").output.split() == expected.split()
    terminal.follow()


def test_bound_transaction_runs_only_in_its_signers_leg_and_plain_ones_run_independently(
    devnet: Devnet, alice: sdk.Account
) -> None:
    own = ledger.make_payment("alice", "carol", 1, sdk.make_binding(alice.address))
    stolen = ledger.make_payment("bob", "carol", 10, sdk.make_binding(bytes(32)))
    unbound = ledger.make_payment("alice", "carol", 100)
    with devnet.client() as client:
        genesis = client.fetch_genesis()

        def send(*transactions: bytes, **options: Any) -> str:
            builder = sdk.BundleBuilder(genesis).add_transactions("book", alice, transactions, gas=200_000)
            return client.transact(builder, alice, **options).reason

        assert send(own, stolen) == send(unbound) == "NO:book:BAD_BINDING@legs[0]"
        assert send(own, encrypt=True) == ""
        assert send(own, stolen, b"junk", unbound, plain=True) == ""
        with pytest.raises(LocalError, match="escape: needs a secured rollup"):
            send(own, escape=True)
        builder = sdk.BundleBuilder(genesis).add_leg("alpha", alice, [sdk.operation("set", "kv/a", 1)])
        with pytest.raises(LocalError, match="plain: needs"):
            client.transact(builder, alice, plain=True)
    wait_until(lambda: get_gain(devnet, "carol") == 101, 30, "the valid payments")


@needs_chromium
def test_command_line_and_dashboard_explain_an_abort_and_a_condition_is_refused(
    devnet: Devnet, alice: sdk.Account, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    def run(*arguments: str) -> str:
        main([*arguments, "--rpc", devnet.get_url("book-0")])
        output, errors = capsys.readouterr()
        return output or errors

    overdraft = ledger.make_payment("dave", "alice", 10**9, sdk.make_binding(alice.address))
    leg = {"rollup": "book", "signer": "alice", "gas": 50_000, "transactions": ["0x" + overdraft.hex()]}
    path = tmp_path / "bundle.json"
    path.write_text(json.dumps({"payer": "alice", "legs": [leg]}))
    assert json.loads(run("bundle", "simulate", str(path), "--json"))["predicted_status"] == "unknown"
    sent = json.loads(run("bundle", "send", str(path), "--json"))
    assert "dave has less than" in run("bundle", "trace", sent["id"])
    condition = {"kind": "at_least", "key": "kv/a", "low": 1}
    path.write_text(json.dumps({"payer": "alice", "legs": [leg | {"conditions": [condition]}]}))
    assert "conditions: must be empty on a client rollup" in run("bundle", "send", str(path))
    browsers = pytest.importorskip("playwright.sync_api", reason="needs `uv sync --group browser`")
    with browsers.sync_playwright() as playwright:
        page = playwright.chromium.launch(executable_path=shutil.which("chromium")).new_page()
        page.goto(f"{devnet.ready['dashboard']}#{sent['id']}")
        browsers.expect(page.locator("#details")).to_contain_text("dave has less than", timeout=45_000)


def test_executor_that_has_deleted_its_blocks_downloads_them(devnet: Devnet, alice: sdk.Account) -> None:
    with devnet.client() as client:
        payment = ledger.make_payment("alice", "erin", 1, sdk.make_binding(alice.address))
        builder = sdk.BundleBuilder(client.fetch_genesis()).add_transactions("book", alice, [payment], gas=50_000)
        height = client.transact(builder, alice).height
    devnet.wait_for_height(devnet.executors, height + 6)
    devnet.kill("book-1")
    for path in devnet.get_home("book-1").glob("payloads.sqlite*"):
        path.unlink()
    devnet.restart("book-1")
    wait_until(lambda: not devnet.call("book-1", "seq_status")["problems"], 60, "the client")
    assert get_gain(devnet, "erin") == 1


def test_checker_passes_with_a_killed_client_and_notices_a_client_that_differs(
    devnet: Devnet, monkeypatch: pytest.MonkeyPatch
) -> None:
    with Checker(devnet) as checker:
        checker.wait_for_commits()
        devnet.kill_client("book-0")
        wait_until(lambda: any("NO" in outcome for outcome in checker.count_outcomes()), 60, "an abort")
    assert "alpha+book" in checker.workload.groups
    query_client = checker._state._sampler._query_client

    def answer_wrongly(_: StateSampler, executor: str, rollup: str, method: str | None = None) -> Any:
        answer = query_client(executor, rollup, method)
        if method is None:
            return {"head": answer["head"] | {"hash": executor}}
        aborting = [sent.marker for sent in checker.workload.submissions if sent.decision and sent.decision.reason]
        return {"result": answer["result"] | dict.fromkeys(aborting, 1)}

    monkeypatch.setattr(StateSampler, "_query_client", answer_wrongly)
    checker = Checker(devnet)
    expected = {"agreement", "atomicity", "conservation"}
    with pytest.raises(ViolationError), checker:
        wait_until(lambda: expected <= {violation.invariant for violation in checker.violations}, 60, "violations")
    assert expected <= {violation.invariant for violation in checker.violations}
