"""The example of docs/guides/custom-vm.md, installed as an entry point and run on a devnet."""

import json
import shutil
import signal
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from sequencer import sdk
from sequencer.testing import Checker, Devnet, wait_until
from tests.support.devnet import DevnetProcess, start_devnet
from tests.support.plugins import EXAMPLE, install_example
from tests.support.repository import ROOT
from tests.support.terminal import Terminal


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("custom-vm")


@pytest.fixture(scope="module")
def devnet(directory: Path) -> Iterator[DevnetProcess]:
    install_example(directory / "site")
    options = ("--validators", "1", "--rollups", "alpha,mine:counter,far:counter:executors=1")
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PYTHONPATH", str(directory / "site"))
        with start_devnet(directory, *options, "--home", str(directory / "net")) as process:
            patch.undo()
            yield process


def test_guide_shows_the_example_verbatim() -> None:
    guide = (ROOT / "docs/guides/custom-vm.md").read_text()
    for name in ("counter_vm.py", "purchase.json"):
        assert (EXAMPLE / name).read_text() in guide


@pytest.mark.release
def test_buyer_in_the_guide_pays_whichever_part_of_the_purchase_he_leaves_out(
    devnet: DevnetProcess, directory: Path
) -> None:
    def send(*legs: object) -> str:
        draft = directory / "purchase.json"
        draft.write_text(json.dumps({"payer": "bob", "legs": legs}))
        return devnet.run("bundle", "send", str(draft), "--json").stdout

    burn, purchase = json.loads((EXAMPLE / "purchase.json").read_text())["legs"]
    _, increment = purchase["operations"]
    balance = devnet.run_json("account", "balance", "bob", "--rollup", "mine", "--asset", "gold")["mine/gold"]
    spend_all = {"name": "transfer", "arguments": ["gold", {"account": "alice"}, int(balance)]}
    assert "committed" in send(purchase | {"operations": [spend_all]})

    assert "UNBALANCED" in send(purchase)
    assert "INSUFFICIENT" in send(purchase | {"operations": [increment]})
    assert "committed" in send(burn, purchase)


@pytest.mark.release
@pytest.mark.parametrize("rollup", ["mine", "far"])
def test_bundle_across_a_plugin_and_a_builtin_rollup_commits_or_aborts_as_a_whole(
    devnet: DevnetProcess, directory: Path, rollup: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = devnet.ready["executors"][0]["rpc"]
    draft = directory / "bundle.json"
    proof = directory / f"{rollup}.proof"
    draft.write_text((EXAMPLE / "bundle.json").read_text().replace('"mine"', f'"{rollup}"'))

    def run(*arguments: object) -> dict[str, object]:
        return devnet.run_json(*map(str, arguments), "--rpc", url)

    def read() -> tuple[int, int]:
        counter = devnet.call(url, "seq_getState", rollup=rollup, key="counter/visits")["value"]
        return int(counter), int(
            str(run("account", "balance", "bob", "--rollup", "alpha", "--asset", "gold")["alpha/gold"])
        )

    counter, gold = read()
    assert counter == 100
    assert run("bundle", "simulate", draft)["predicted_status"] == "commit"
    assert run("bundle", "send", draft)["status"] == "committed"
    assert read() == (700, gold + 7)

    # From here on, the client does not have the plug-in.
    monkeypatch.delitem(devnet.environment, "PYTHONPATH")
    aborted = json.loads(devnet.run("bundle", "send", str(draft), "--rpc", url, "--json").stdout)
    assert (aborted["status"], aborted["reason"]) == ("aborted", f"NO:{rollup}:LIMIT_REACHED@legs[0].operations[0]")
    assert read() == (700, gold + 7)
    run("proof", "get", "state", "--rollup", rollup, "--key", "counter/visits", "--out", proof)
    assert devnet.run("proof", "verify", str(proof), "--genesis", str(directory / "net/genesis.bin")).returncode == 0


@pytest.mark.release
@pytest.mark.skipif(shutil.which("uv") is None, reason="needs uv")
@pytest.mark.guide("custom-vm")
def test_plugin_state_from_the_guide_survives_a_crash_and_a_clean_restart(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, terminal: Terminal
) -> None:
    terminal.enter(f"export UV_NO_SYNC=1 UV_PROJECT='{ROOT}' UV_PROJECT_ENVIRONMENT='{sys.prefix}'")
    first = terminal.start_pruned_devnet()
    terminal.run("bundle simulate")
    terminal.run("bundle send")
    assert "limit reached" in terminal.run("bundle send", code=1)["reason"]
    assert terminal.follow(before="purchase.json")["value"] == "700"
    terminal.run("purchase.json")
    terminal.enter("sequencer fault kill val0")
    terminal.stop(first)

    install_example(tmp_path / "site")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "site"))
    home = ("--home", "counter-demo")
    draft = str(EXAMPLE / "bundle.json")

    def read_counter(devnet: DevnetProcess) -> int:
        return int(devnet.call(devnet.ready["rpc"], "seq_getState", rollup="mine", key="counter/visits")["value"])

    with start_devnet(tmp_path, *home) as second:
        # Only the restored counter makes the same bundle exceed the limit.
        assert "limit reached" in second.run("bundle", "send", draft).stdout
        second.stop(signal.SIGINT)
    with start_devnet(tmp_path, *home) as third:
        assert read_counter(third) == 700


@pytest.mark.release
def test_assets_that_move_to_a_plugin_without_load_count_as_conserved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    install_example(tmp_path)
    # Only the nodes can load the plug-in, so the checker sends no bundles to it.
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    with (
        Devnet(validators=1, rollups="alpha,mine:counter") as network,
        sdk.SyncClient(network.get_url("val0")) as client,
        Checker(network) as checker,
    ):
        assert any(note.startswith("mine gets no bundles") for note in checker.notes)
        with pytest.raises(ValueError, match="get the checker's bundles"):
            checker.wait_for_commits(["mine"])
        wait_until(lambda: checker.samples > 0, 60, "the first count of the supply")
        alice = next(sdk.Account(entry.seed) for entry in client.get_dev_accounts() if entry.name == "alice")
        builder = sdk.BundleBuilder(client.fetch_genesis())
        builder.add_leg("alpha", alice, [sdk.operation("burn", "gold", 5)])
        builder.add_leg("mine", alice, [sdk.operation("mint", "gold", alice.address, 5)])
        assert client.transact(builder, alice).status is sdk.Status.COMMIT
    assert "atomicity and progress were not tested on mine" in network.verdict
