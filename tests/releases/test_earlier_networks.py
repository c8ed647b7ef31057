"""A stopped network of an earlier protocol version resumes, with the help of that version's release (U1-U4, U8)."""

import json
import shlex
import shutil
import subprocess
import time
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import psutil
import pytest

from scripts.next_release import make_release
from sequencer.node.extensions.upgrades.earlier_release import EarlierRelease
from sequencer.node.extensions.upgrades.preparation import reserve_home
from sequencer.node.extensions.upgrades.release_edits import GETH_EDITS, apply_edits
from sequencer.node.extensions.upgrades.release_history import LAST_COMMITS
from sequencer.protocol import native
from sequencer.protocol.errors import LocalError
from sequencer.protocol.version import OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION, read_protocol_version
from sequencer.testing import wait_until
from sequencer.testing.devnet.l1.anvil import Anvil
from sequencer.testing.devnet.ports import find_free_addresses
from tests.releases.program import NETWORK, SCRATCH, Network, Process, Program
from tests.releases.recorder.source import extract_release
from tests.support.geth import needs_geth
from tests.support.plugins import install_example, write_distribution
from tests.support.repository import ROOT
from tests.support.store import hash_tree
from tests.support.tools import needs_engine, needs_foundry, needs_history

SWAP = ROOT / "docs/examples/bundles/swap.json"
NEXT_RELEASE = ("protocol", "parameter", "fee", "store", "setting")
RELEASES = {"0.7.0": "9a0cb2e29", "0.8.0": "39d702e46", "0.9.0": "df8aae1b2"}


def make_program(release: str, tmp_path: Path, cache_home: Path, *, has_history: bool = True) -> Program:
    """Return a release, a `copy` of the working tree, or an imitation of the `next` release."""
    tree = tmp_path / release
    if release in RELEASES:
        extract_release(RELEASES[release], tree)
        apply_edits(tree, GETH_EDITS)  # Its user had the geth of that time, which the tests lack.
    else:
        make_release(tree, *(NEXT_RELEASE if release == "next" else ()))
        if has_history:
            (tree / ".git").symlink_to(ROOT / ".git")
    install_example(tree)
    return Program(tree, tmp_path / "user", cache_home)


def read_refusal(program: Program, *arguments: object) -> list[str]:
    """Run a command that must fail and change nothing, and return the commands that its message gives."""
    before = hash_tree(program.directory / NETWORK)
    refusal = program.run(*arguments, codes=[2])
    assert refusal["error"] == "wrong_release"
    assert hash_tree(program.directory / NETWORK) == before
    return [line.strip() for line in refusal["message"].splitlines()[1:]]


@contextmanager
def start_in_shell(program: Program, command: str, **variables: str) -> Iterator[Network]:
    """Start a devnet with a command that a message has given."""
    ready = program.directory / "ready.json"
    options = f"--port 0 --ready-file {ready} --stop-when-stdin-closes"
    log = program.directory / "shell.log"
    with (
        log.open("wb") as output,
        subprocess.Popen(
            f"exec {command} {options}",
            shell=True,
            cwd=program.directory,
            env=program.environment | variables,
            stdin=subprocess.PIPE,
            stdout=output,
            stderr=output,
        ) as child,
    ):
        process = Process(child, log)
        process.wait_for(ready.exists, "the devnet was ready")
        yield Network(process, {"val0": json.loads(ready.read_text())["rpc"]})


def get_protocol_version(program: Program) -> int:
    return read_protocol_version((program.directory / NETWORK / "genesis.bin").read_bytes())


def test_every_earlier_protocol_version_has_a_commit() -> None:
    assert sorted(LAST_COMMITS) == list(range(OLDEST_PROTOCOL_VERSION, PROTOCOL_VERSION))


@needs_history
@needs_engine
def test_earlier_release_runs_on_the_current_engine_and_compiles_none(tmp_path, monkeypatch):
    engine = native.locate_engine()
    (tmp_path / engine.parent.name).mkdir()
    (tmp_path / engine.parent.name / engine.name).symlink_to(engine)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path))
    release = EarlierRelease(OLDEST_PROTOCOL_VERSION, tmp_path)
    python = shlex.split(release.format_command([]))[:-2]
    program = "from sequencer.protocol import native; print(native.__file__, native.extension.__file__)"
    module, library = subprocess.check_output([*python, "-c", program], cwd=tmp_path, text=True).split()
    assert LAST_COMMITS[OLDEST_PROTOCOL_VERSION] in module
    assert Path(library).samefile(engine)


@pytest.mark.release
@needs_history
def test_U8_never_run_nodes_follow_a_plan_and_then_commit_the_bundle_that_was_pending(
    tmp_path: Path, cache_home: Path
) -> None:
    old, new = (make_program(release, tmp_path, cache_home) for release in ("0.7.0", "copy"))
    address, *rpcs = find_free_addresses(3, width=3)
    old.run(
        "init",
        "--home",
        NETWORK,
        "--validators",
        f"a={address}",
        "--rollups",
        "alpha,gamma:transfer:executors=1",
        "--param",
        "epoch_ms=3000",
    )
    urls = {name: f"http://{rpc}" for name, rpc in zip(("a", "gamma-0"), rpcs, strict=True)}
    for name, rpc in zip(urls, rpcs, strict=True):
        assert new.run("node", "config", "check", "--home", f"net/{name}")["valid"]
        new.run("node", "config", "set", "--home", f"net/{name}", "rpc.listen", rpc)
    shutil.copytree(new.directory / "net/accounts", new.directory / "keyring")
    keys = ["--key=alice", "--key=bob"]

    with new.start("node", "--home", "net/a") as validator:
        network = Network(validator, urls)
        first_genesis = network.get_status()["genesis_hash"]
        assert "sequencer node plan-upgrade --genesis net/a/genesis.bin" in validator.output
        swap = old.write_json("swap.json", json.loads(SWAP.read_text()) | {"decide_within": 256})
        bundle = old.run("bundle", "send", swap, *keys, "--no-wait", "--rpc", network.url)["id"]
        assert (
            "protocol version 22" in new.run("bundle", "send", SWAP, *keys, "--rpc", network.url, codes=[2])["message"]
        )

        last_epoch = new.run("status", "--rpc", network.url)["epoch"] + 4
        plan = ["--genesis", "net/a/genesis.bin", "--last-epoch", last_epoch, "--param", "timeout_ticks=128"]
        new.run("node", "plan-upgrade", *plan, "--output", "upgrade.toml")
        new.run("node", "upgrade", "--home", "net/a", "--plan", "upgrade.toml")
        validator.wait_for(lambda: network.get_status()["genesis_hash"] != first_genesis, "the upgrade")
        network.wait_for_epoch(last_epoch + 2)

    # The bundle is now in a snapshot of the new version, and the executor has neither run nor got the plan.
    with new.start("node", "--home", "net/a") as validator:
        network = Network(validator, urls)
        network.get_status()
        assert network.get_receipt(bundle)["status"] == "pending"
        with new.start("node", "--home", "net/gamma-0"):
            assert network.wait_for_outcome(bundle) == "committed"
            assert 'transfer("silver", ' in new.run_python(
                "-m", "sequencer", "bundle", "trace", bundle, "--rpc", network.url
            )
            again = new.run("bundle", "send", SWAP, *keys, "--rpc", network.url, codes=[1])
            assert (again["status"], again["reason"]) == ("aborted", "NO:gamma:WRONG_NONCE@legs[1].conditions[0]")


@pytest.mark.release
@needs_history
@pytest.mark.parametrize(("earlier", "no_verdict"), [("0.7.0", {"decide_within": 0}), ("0.9.0", {"no_verdict": True})])
def test_U8_lie_about_a_step_of_an_earlier_version_is_challenged_after_the_upgrade(
    tmp_path, cache_home, earlier, no_verdict
):
    old, new = (make_program(release, tmp_path, cache_home) for release in (earlier, "copy"))
    options = ["--rollups", "alpha,vault:transfer:executors=1:security=optimistic", "--param", "challenge_ms=90000"]
    leg = {
        "rollup": "vault",
        "signer": "alice",
        "operations": [{"name": "transfer", "arguments": ["gold", "bob", 10**12]}],
    }

    watcher = f"{NETWORK}/vault-0/keys/watcher.pem"

    def get_vault(network):
        return network.call("val0", "seq_getSecurity")[0]

    # The escape cannot run, and the executor asserts that it has paid a thief. The only watcher has no funds.
    with old.start_devnet("--validators", 1, "--misbehave", "vault-0=forged_transfers", *options) as network:
        funds = int(old.run("account", "balance", watcher)["fee_balance"])
        old.run("account", "pay", "--from", watcher, "--to", "alice", "--amount", funds - 100_000)
        escape = old.write_json("escape.json", {"payer": "alice", "legs": [leg], **no_verdict})
        bundle = old.run("bundle", "send", escape)["id"]
        network.process.wait_for(lambda: get_vault(network)["windows"], "the false assertion")

    with new.start_devnet() as network:
        assert get_vault(network)["proven_frauds"] == 0
        new.run("account", "pay", "--from", "alice", "--to", watcher, "--amount", 200_000_000)
        network.process.wait_for(
            lambda: get_vault(network)["proven_frauds"] or network.get_receipt(bundle)["steps"]["vault"] == "final",
            "the end of the challenge window",
        )
        assert get_vault(network)["proven_frauds"] == 1


@pytest.mark.release
@needs_history
@needs_engine
@needs_foundry
@needs_geth
@pytest.mark.parametrize(("earlier", "later"), [("0.7.0", "copy"), ("0.8.0", "next"), ("0.7.0", "next")])
def test_U4_devnet_with_geth_an_l1_and_a_plug_in_resumes_with_its_history_and_the_true_time(
    tmp_path: Path, cache_home: Path, earlier: str, later: str
) -> None:
    old, new = (make_program(release, tmp_path, cache_home) for release in (earlier, later))
    rollups = "alpha,mine:counter,evm-a:evm,far:geth:executors=1"
    counter_bundle = ROOT / "docs/examples/counter-vm/bundle.json"
    options = ["--l1", "anvil", "--full-nodes", 1, "--set", "rpc.limits.max_write_seconds=7"]
    payee = "0x" + "58" * 20

    def is_paid(network: Network, endpoint: str) -> bool:
        return bool(network.call(endpoint, "eth_getBalance", [payee, "latest"]) != "0x0")

    def read_answers(network: Network) -> list[object]:
        answers = []
        for endpoint, block in blocks.items():
            (digest,) = network.call(endpoint, "eth_getBlockByNumber", [block, False])["transactions"]
            answers += [
                network.call(endpoint, "eth_getTransactionReceipt", [digest]),
                network.call(endpoint, "eth_getBalance", [payee, block]),
                network.call(endpoint, "eth_call", [{"to": payee}, block]),
                network.call(endpoint, "debug_traceTransaction", [digest, {"tracer": "callTracer"}]),
            ]
        return answers

    with old.start_devnet("--validators", 2, "--rollups", rollups, *options) as network:
        bundle = old.run("bundle", "send", counter_bundle)["id"]
        blocks = {}
        for node, rollup in (("val0", "evm-a"), ("far-0", "far")):
            old.run("bundle", "send", "--leg", rollup, payee, "--value", 5)
            endpoint = f"{node}/evm/{rollup}"
            network.process.wait_for(partial(is_paid, network, endpoint), "a block with the payment")
            blocks[endpoint] = network.call(endpoint, "eth_blockNumber")
        network.wait_for_epoch(2)
        old.run("proof", "get", "state", "--rollup", "alpha", "--key", "kv/none", "--out", "late.proof")
        answers = read_answers(network)

    with new.start_devnet() as network:
        assert f"Upgrading {new.directory / NETWORK} from protocol version" in network.process.output
        assert get_protocol_version(new) == PROTOCOL_VERSION + (later == "next")
        assert read_answers(network) == answers
        assert new.run("proof", "verify", "late.proof", "--genesis", "net/genesis.bin")["verified"] == 1
        assert new.run("proof", "receipt", bundle, "--out", "old.receipt")["status"] == "committed"
        new.run("bundle", "send", counter_bundle, codes=[0, 1])
        new.run("bundle", "send", "--leg", "far", payee, "--value", 5)
        new.run("bridge", "withdraw", "alpha", "1ether", "--from", "alice")
        block = network.call("val0", "seq_getBlock", {"height": network.get_status()["certified_height"]})
        assert block["time_ms"] <= 1_000 * time.time()
    setting = "max_send_seconds" if later == "next" else "max_write_seconds"
    assert tomllib.loads((new.directory / "net/val0/config.toml").read_text())["rpc"]["limits"][setting] == 7


@pytest.mark.release
@needs_history
def test_U4_devnet_resumes_after_kills_during_its_upgrade(tmp_path: Path, cache_home: Path) -> None:
    old, new = (make_program(release, tmp_path, cache_home) for release in ("0.7.0", "copy"))
    with old.start_devnet():
        bundle = old.run("bundle", "send", SWAP)["id"]
    directory = new.directory / NETWORK

    def has_reached(sign: str) -> bool:
        return (directory / sign).exists() or (directory / "val0/upgrades").exists()

    for sign in ("val3/upgrade.toml", "val0/upgrade/export", "val1/upgrades"):
        with new.start("devnet", "--home", NETWORK, "--port", 0, "--stop-when-stdin-closes") as devnet:
            devnet.wait_for(partial(has_reached, sign), sign)
            devnet.child.kill()
        wait_until(lambda: is_unused(directory), 60, "the nodes to stop")
    with new.start_devnet() as network:
        assert network.get_receipt(bundle)["status"] == "committed"
        assert new.run("bundle", "send", SWAP, codes=[1])["status"] == "aborted"
    assert get_protocol_version(new) == PROTOCOL_VERSION


@pytest.mark.release
@needs_history
def test_U4_upgrade_names_a_node_that_dies_and_continues_at_the_next_start(tmp_path: Path, cache_home: Path) -> None:
    old, new = (make_program(release, tmp_path, cache_home) for release in ("0.9.0", "copy"))
    with old.start_devnet("--validators", 1, "--rollups", "gamma:transfer:executors=1"):
        pass
    (scratch := tmp_path / "scratch").mkdir()
    new.environment["TMPDIR"] = str(scratch)
    with new.start("devnet", "--home", NETWORK, "--port", 0, "--stop-when-stdin-closes") as devnet:
        (ready,) = devnet.wait_for(lambda: list(scratch.glob("*/ready.json")), "the earlier release was ready")
        (executor,) = json.loads(ready.read_text())["executors"]
        psutil.Process(executor["pid"]).kill()
        assert devnet.child.wait(60) == 2
    assert "gamma-0 died" in devnet.output
    with new.start_devnet():
        assert get_protocol_version(new) == PROTOCOL_VERSION


def is_unused(directory: Path) -> bool:
    try:
        for path in (directory, *(config.parent for config in directory.glob("*/config.toml"))):
            with reserve_home(path):
                pass
    except LocalError:
        return False
    return True


@pytest.mark.release
@needs_history
@pytest.mark.parametrize("installation", ["wheel", "shallow clone"])
def test_installation_without_history_changes_nothing_and_prints_commands_that_upgrade(
    tmp_path: Path, installation: str
) -> None:
    cache_home = tmp_path / "cache"
    old, new = (make_program(release, tmp_path, cache_home, has_history=False) for release in ("0.7.0", "copy"))
    if installation == "shallow clone":
        clone = ["git", "clone", "--quiet", "--no-checkout", "--depth=1", ROOT.as_uri(), str(tmp_path / "clone")]
        subprocess.run(clone, check=True)
        (tmp_path / "clone/.git").rename(new.tree / ".git")
    else:
        write_distribution(new.tree, "shared-sequencer-node", {})  # Like a wheel, it does not name its source.
    with old.start_devnet("--validators", 1):
        old.run("bundle", "send", SWAP)

    assert read_refusal(new, "node", "--home", "net/val0")[-1].endswith("node --home net/val0 --json")
    fetch, repeat = read_refusal(new, "devnet", "--home", NETWORK)
    assert ("$REPOSITORY" in fetch) == (installation == "wheel")
    subprocess.run(fetch, shell=True, check=True, env=new.environment | {"REPOSITORY": str(ROOT)})
    with start_in_shell(new, repeat):
        assert new.run("bundle", "send", SWAP, codes=[1])["status"] == "aborted"
    assert get_protocol_version(new) == PROTOCOL_VERSION


@pytest.mark.release
@needs_history
@needs_engine
@needs_foundry
def test_forked_devnet_runs_on_its_own_release_and_keeps_its_secrets(
    tmp_path: Path, cache_home: Path, l1_anvil: Anvil
) -> None:
    old, new = (make_program(release, tmp_path, cache_home) for release in ("0.7.0", "copy"))
    payee = "0x" + "58" * 20
    with old.start_devnet("--validators", 1, "--rollups", "copy:evm", "--fork", f"copy={l1_anvil.url}"):
        old.run("bundle", "send", "--leg", "copy", payee, "--value", 5)

    with new.start_devnet("--fork", f"copy={l1_anvil.url}") as network:
        assert network.call("val0/evm/copy", "eth_getBalance", [payee, "latest"]) == "0x5"
        assert l1_anvil.url not in " ".join(psutil.Process(network.process.child.pid).cmdline())
        assert (new.directory / SCRATCH / "ready.json").stat().st_mode & 0o777 == 0o600
    assert get_protocol_version(new) < PROTOCOL_VERSION
