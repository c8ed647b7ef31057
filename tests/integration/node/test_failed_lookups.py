"""Fail each look-up and listing of a start in turn. It must stop with that cause, or end as it does without it."""

import errno
import json
import os
import shutil
from collections import Counter
from contextlib import contextmanager
from pathlib import Path

import pytest
import trio

from sequencer.api import keyring, methods
from sequencer.cli.common import ExitCode
from sequencer.cli.sending import bundles
from sequencer.node.extensions.upgrades.earlier_release import find_earlier_version
from sequencer.node.home.home import read_home
from sequencer.node.node import run_node
from sequencer.node.runtime import transaction_journal
from sequencer.node.store.node_store import ALARM_FILE, NodeStore
from sequencer.protocol.errors import SequencerError, find_cause
from sequencer.sdk import BundleBuilder, Client, operation
from sequencer.sdk.errors import UnreachableError
from sequencer.testing import Devnet
from tests.support.devnet import run_cli, run_json
from tests.support.homes import NAMES, Homes

pytestmark = pytest.mark.release

CAUSE = os.strerror(errno.EIO)


@contextmanager
def watch_lookups(root, failing=None):
    """Yield the look-ups below `root` as (function, path, repetition), and fail the one that equals `failing`."""
    seen = []
    repetitions = Counter()

    def wrap(name, function):
        def call(path=".", *arguments, **options):
            if not isinstance(path, int) and Path(os.fsdecode(path)).is_relative_to(root):
                key = (name, os.path.relpath(os.fsdecode(path), root))
                repetitions[key] += 1
                seen.append((*key, repetitions[key]))
                if seen[-1] == failing:
                    raise OSError(errno.EIO, CAUSE, os.fsdecode(path))
            return function(path, *arguments, **options)

        return call

    with pytest.MonkeyPatch.context() as patch:
        for name in ("stat", "lstat", "listdir", "scandir"):
            patch.setattr(os, name, wrap(name, getattr(os, name)))
        yield seen


def restore(saved, directory):
    shutil.rmtree(directory)
    shutil.copytree(saved, directory)


async def start_node(path):
    """Return what a node has read from its home by the time that it has started, or the error that has stopped it."""
    found = {}
    load = NodeStore.load
    read_journal = transaction_journal.read_journal

    def note_store(store):
        state = load(store)
        found.update(blocks=store.reader.get_block_heights(), snapshots=store.snapshot_heights, votes=state.votes)
        found.update(alarm=state.alarm, observer=state.observer_reason, epochs=state.epoch_changes)
        return state

    def note_journal(file):
        found["journal"] = read_journal(file)
        return found["journal"]

    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(NodeStore, "load", note_store)
            patch.setattr(transaction_journal, "read_journal", note_journal)
            assert find_earlier_version(path) is None
            home = read_home(path)
            async with trio.open_nursery() as nursery:
                addresses = await nursery.start(run_node, home)
                async with Client(addresses.rpc) as client:
                    status = await client.request(methods.STATUS, methods.NoParams())
                nursery.cancel_scope.cancel()
    except (OSError, SequencerError, ExceptionGroup) as error:
        return {"error": str(find_cause(error))}
    return found | {"keys": home.keys, "accounts": home.accounts, "role": status.role, "upgrade": status.upgrade}


@pytest.mark.timeout(900)
@pytest.mark.parametrize("name", ["val0", "gamma-0"])
async def test_a_node_stops_with_the_cause_or_starts_with_all_its_data(tmp_path, name):
    async with trio.open_nursery() as nursery:
        # A node that starts alone then makes no progress.
        homes = Homes(tmp_path / "net", nursery, NAMES[:2], rollups="gamma:transfer:executors=1", epoch_ms=2_000)
        await homes.start(*homes.names, "gamma-0")
        async with homes.client("val0") as client:
            alice = homes.accounts["alice"]
            builder = BundleBuilder(homes.genesis).add_leg("gamma", alice, [operation("add", "kv/count", 1)])
            while (await client.request(methods.STATUS, methods.NoParams())).epoch < 2:
                await client.transact(builder, alice)
        await homes.kill(*homes.names, "gamma-0")
    home = homes.get_home(name)
    (home / ALARM_FILE).write_text("a quorum has certified another result\n")
    saved = shutil.copytree(home, tmp_path / "saved")
    with watch_lookups(home) as lookups:
        expected = await start_node(home)
    assert expected["alarm"]
    assert expected["epochs"]
    assert {("stat", ALARM_FILE, 1), ("scandir", "blocks", 1)} <= set(lookups)

    wrong = {}
    for lookup in lookups:
        restore(saved, home)
        with watch_lookups(home, lookup):
            result = await start_node(home)
        # A validator that cannot read its votes starts as an observer.
        if CAUSE in (result.get("error") or result["observer"] or ""):
            result = await start_node(home)  # Nothing may be lost.
        if result != expected:
            wrong[lookup] = {key: value for key, value in result.items() if value != expected.get(key)}
    assert wrong == {}


def test_a_repeated_command_stops_with_the_cause_or_continues_its_payment(tmp_path, monkeypatch):
    async def lose_connection(client, submission):
        await submission.finish()
        raise UnreachableError("the connection broke")

    user = tmp_path / "user"
    monkeypatch.setenv("XDG_STATE_HOME", str(user / "state"))
    monkeypatch.setenv(keyring.KEYRING_VARIABLE, str(user / "keys"))
    with Devnet(1, "alpha", time="virtual", seed=1) as devnet:
        run_json(devnet, "account", "new", "bob")  # Without its file, the name would mean the devnet's account.
        run_json(devnet, "account", "faucet", "bob")
        command = ["account", "pay", "--from", "bob", "--to", "alice", "--amount", "7", "--json"]
        with monkeypatch.context() as patch:
            patch.setattr(bundles, "wait_for_receipt", lose_connection)
            (payment,) = json.loads(run_cli(devnet, *command).stdout)["transactions"]
        saved = shutil.copytree(user, tmp_path / "saved")
        with watch_lookups(user) as lookups:
            assert json.loads(run_cli(devnet, *command).stdout)["id"] == payment
        assert any(function == "scandir" and path.endswith("payments") for function, path, _ in lookups)

        wrong = {}
        for lookup in lookups:
            restore(saved, user)
            with watch_lookups(user, lookup):
                result = run_cli(devnet, *command)
            if result.returncode == ExitCode.INCOMPLETE and CAUSE in result.stderr:
                result = run_cli(devnet, *command)
            if result.returncode or json.loads(result.stdout)["id"] != payment:
                wrong[lookup] = result.stderr
        assert wrong == {}


async def test_a_running_node_prunes_while_it_has_no_descriptor_for_a_listing(tmp_path, monkeypatch):
    list_names = os.listdir

    def fail(path="."):
        raise OSError(errno.EMFILE, os.strerror(errno.EMFILE), path)

    def list_files():
        return {name for folder in ("blocks", "snapshots") for name in list_names(tmp_path / "val0" / folder)}

    async with trio.open_nursery() as nursery:
        homes = Homes(tmp_path, nursery, NAMES[:1], retain_heights=10, epoch_ms=1_000)
        await homes.start()
        alice = homes.accounts["alice"]
        async with homes.client("val0") as client:
            while not any(name.endswith(".snapshot") for name in list_files()):
                await client.pay(alice, alice.address, 1)
            before = list_files()
            with monkeypatch.context() as patch:
                patch.setattr(os, "scandir", fail)
                patch.setattr(os, "listdir", fail)
                while before & list_files():
                    await client.pay(alice, alice.address, 1)
                await client.pay(alice, alice.address, 1)
        await homes.kill()
    assert homes.nodes["val0"].failure is None
