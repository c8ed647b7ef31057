"""Early verdicts on whole nodes: plug-ins, state sync, an upgrade, and the privacy of other bundles (A14n)."""

import shutil
import sys

import pytest

from sequencer import sdk
from sequencer.execution.atomicity import versions
from sequencer.protocol.host.effects import PublishExecutorVotes
from sequencer.protocol.host.events import ItemsGossiped, ItemsSubmitted, MessageReceived
from sequencer.protocol.host.peer_messages import encode_message
from sequencer.replica.executors.early_signer import EarlySigner
from sequencer.testing import Devnet, behaviours, wait_until
from sequencer.testing.byzantine.executors import FalseEarlyVerdicts
from sequencer.vm import discovery
from sequencer_spec.types.attestation import compute_early_assumption
from tests.support.devnet import SHORT_RETENTION
from tests.support.plugins import install_example
from tests.support.waiting import wait_virtual_time

FILES_BESIDE_THE_STORE = ("keys", "config", "genesis", "accounts", "store_format", "node.log", "events")


def sign(devnet, payer, operations, conditions=()):
    """Return the payer's first bundle. It has one operation for each rollup, and the conditions on the last."""
    with sdk.SyncClient(devnet.get_url("val0")) as client:
        account = next(sdk.Account(entry.seed) for entry in client.get_dev_accounts() if entry.name == payer)
        builder = sdk.BundleBuilder(client.fetch_genesis())
    for number, (rollup, operation) in enumerate(operations.items(), 1):
        builder.add_leg(rollup, account, [operation], conditions if number == len(operations) else ())
    return sdk.sign_bundle(builder.build(account, 0, 0), [account])


def add(key):
    return sdk.operation("add", key, 1)


def submit(devnet, node, signed):
    with sdk.SyncClient(devnet.get_url(node)) as client:
        client.fetch_genesis()
        client.send_many([signed])


def send(devnet, node, signed):
    with sdk.SyncClient(devnet.get_url(node)) as client:
        client.fetch_genesis()
        return client.send_and_wait(signed)


@pytest.fixture
def plugin(tmp_path, monkeypatch):
    install_example(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    discovery._list_entry_points.cache_clear()
    yield
    discovery._list_entry_points.cache_clear()
    sys.modules.pop("counter_vm", None)


@pytest.mark.usefixtures("plugin")
def test_A14n_swap_on_a_table_of_operations_takes_one_block_like_a_built_in_one():
    with Devnet(1, "alpha,gamma:transfer:executors=1,far:counter:executors=1", time="virtual", seed=1) as devnet:
        devnet.delay("val0", 50)

        def count_blocks(payer, rollup, operation):
            receipt = send(devnet, f"{rollup}-0", sign(devnet, payer, {"alpha": add("kv/a"), rollup: operation}))
            assert receipt.status is sdk.Status.COMMIT
            return receipt.decided_height - receipt.height + 1

        assert count_blocks("bob", "gamma", add("kv/a")) == 1
        assert count_blocks("alice", "far", sdk.operation("collect")) == 1
        assert count_blocks("carol", "far", sdk.operation("increment", "visits", 1)) > 1  # It reads the time.


@pytest.mark.release
def test_A9f_validator_and_executor_sync_a_snapshot_that_holds_an_early_certificate():
    rollups = "alpha,gamma:transfer:executors=3,delta:transfer:executors=1"
    options = [*SHORT_RETENTION.split(), "--param=snapshot_interval_heights=10", "--param=timeout_ticks=256"]
    with Devnet(4, rollups, time="virtual", seed=2, options=options) as devnet:
        blocker = sign(devnet, "alice", {"alpha": add("kv/hot"), "delta": add("kv/a")})
        swap = sign(devnet, "bob", {"alpha": add("kv/hot"), "gamma": add("kv/a")})
        running = ["val0", "val1", "val2"]
        synced = ["val3", "gamma-2"]
        for name in synced:
            devnet.kill(name)
        for name in running:
            devnet.delay(name, 50)
        held = devnet.hold("verdicts", sender="delta-0")
        submit(devnet, "val0", blocker)
        held.wait_for_message()
        submit(devnet, "gamma-0", swap)
        wait_virtual_time(2)
        ordered = devnet.get_height("val0")

        def has_pruned(names):
            return all(devnet.call(name, "seq_status")["oldest_height"] > ordered for name in names)

        def read(name, rollup, key):
            devnet.wait_for_height([name], devnet.get_height("val0"))
            return devnet.call(name, "seq_getState", rollup=rollup, key=key)["value"]

        wait_until(lambda: has_pruned(running), 120, "pruning")
        for name in synced:
            devnet.restart(name)
        assert (read("val3", "alpha", "kv/hot"), read("gamma-2", "gamma", "kv/a")) == (None, None)
        assert has_pruned(synced)

        held.release()
        wait_until(lambda: read("val3", "alpha", "kv/hot") == "2", 60, "both commits")
        assert read("gamma-2", "gamma", "kv/a") == "1"
        assert devnet.get_metrics("val0")['sequencer_verdict_paths_total{path="early"}'] == 1


@pytest.mark.release
@pytest.mark.parametrize("signs_below_genesis", [False, True])
def test_U4_false_early_verdict_of_an_executor_without_its_state_does_not_count(monkeypatch, signs_below_genesis):
    """A liar seconds an executor that has lost its store, on a key whose last write has left no version."""
    is_restarted = False

    class NoBlocks(behaviours.Behaviour):
        def on_event(self, event):
            if not is_restarted or not isinstance(event, behaviours.FollowerRequest):
                return not isinstance(event, ItemsGossiped)
            if isinstance(event.message, behaviours.SyncRequest):
                self.perform(behaviours.FollowerResponse(event.follower, behaviours.SyncResponse((), None)))
            return False

    class YesAtVersionZero(FalseEarlyVerdicts):
        def on_event(self, event):
            if isinstance(event, ItemsSubmitted):
                rollup = self.identity.rollup
                assumption = compute_early_assumption(0)
                yes = behaviours.BundleVerdict(rollup, second.id, behaviours.Verdict.YES, "", (), assumption)
                self.perform(self.attest([behaviours.VerdictList(rollup, 0, 0, 0, (yes,))]))
            return True

    def sign_purchase(buyer):
        legs = {"alpha": add(f"kv/paid/{buyer}"), "gamma": add("kv/sold")}
        return sign(devnet, buyer, legs, [sdk.Equals("kv/sold", None)])

    if signs_below_genesis:  # The log must be safe even without this restraint of executors.
        monkeypatch.setattr(EarlySigner, "_may_run", lambda *_: True)
    byzantine = {"val3": NoBlocks, "gamma-1": YesAtVersionZero}
    rollups = "alpha,gamma:transfer:executors=3"
    options = ["--epoch-seconds", "2"]
    with Devnet(4, rollups, time="virtual", seed=1, strict=False, byzantine=byzantine, options=options) as devnet:
        with monkeypatch.context() as earlier_release:
            earlier_release.setattr(versions, "has_versions", lambda _: False)
            assert send(devnet, "val0", sign_purchase("alice")).status is sdk.Status.COMMIT
            devnet.schedule_upgrade("fee_base=500")
            devnet.wait_for_upgrade()
        second = sign_purchase("bob")
        devnet.kill("gamma-0")
        for path in devnet.get_home("gamma-0").iterdir():
            if not path.name.startswith(FILES_BESIDE_THE_STORE):
                shutil.rmtree(path) if path.is_dir() else path.unlink()
        for name in devnet.nodes:
            devnet.delay(name, 50)  # Otherwise a block could be executed before any leader has seen its bundles.
        devnet.hold(sender=["val0", "val1", "val2"], receiver="gamma-0")
        devnet.hold("transactions", receiver=["val0", "val1", "val2"])
        is_restarted = True
        devnet.restart("gamma-0")
        wait_virtual_time(4)
        assert devnet.get_height("gamma-0") == 0

        submit(devnet, "gamma-1", second)
        wait_virtual_time(0.5)
        signers = {message.sender for message in devnet.list_messages("early_verdicts")}
        assert ("gamma-0" in signers, "gamma-1" in signers) == (signs_below_genesis, True)
        assert send(devnet, "val0", second).status is sdk.Status.ABORT
        assert devnet.call("gamma-2", "seq_getEvidence") == []


@pytest.mark.release
def test_A14n_peer_that_poses_as_an_executor_sees_no_bundle_that_was_sent_to_a_validator():
    copied = []
    gossiped = []
    messages = []

    class Poser(behaviours.ExecutorBehaviour):
        def start(self):
            self.repeat(100_000, self._republish)

        def _republish(self):
            while copied:
                self.perform(PublishExecutorVotes((copied.pop(),)))

        def on_event(self, event):
            if isinstance(event, ItemsGossiped):
                gossiped.extend(event.items)
            elif isinstance(event, MessageReceived) and not isinstance(event.message, behaviours.SyncResponse):
                messages.append(encode_message(event.message))
            return True

    rollups = "alpha,gamma:transfer:executors=1,delta:transfer:executors=1"
    with Devnet(4, rollups, time="virtual", seed=1, strict=False, byzantine={"delta-0": Poser}) as devnet:
        first, private, public = (
            sign(devnet, payer, {"alpha": add("kv/a"), "gamma": add("kv/a")}) for payer in ("alice", "bob", "carol")
        )
        send(devnet, "val0", first)
        wait_virtual_time(8)  # Gossip has then forgotten the vote.
        vote = devnet.list_messages("attestations", sender="gamma-0")[0].body.votes[0]
        devnet.kill("val0")
        devnet.heal()
        copied.append(vote)
        wait_virtual_time(1)
        assert any(vote in message.body.votes for message in devnet.list_messages("attestations", sender="delta-0"))

        assert send(devnet, "val0", private).status is sdk.Status.COMMIT
        assert devnet.list_messages("early_verdicts") == []
        send(devnet, "gamma-0", public)
        assert set(gossiped) == {public.item_bytes}
        assert not any(private.item_bytes in message for message in messages)
