"""Cut a validator's power at each of its syncs, and check that it loses nothing that it has acknowledged (D2, O5)."""

import sys
import traceback
from collections.abc import Iterable
from itertools import count

import pytest

from sequencer import sdk
from sequencer.api.encoding import to_hex
from sequencer.node.runtime import transaction_journal
from sequencer.node.store.disk import Disk
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.sdk.builder import sign_bundle
from sequencer.testing import Devnet, wait_until
from sequencer.testing.devnet.virtual.scheduler import MACHINE, Machine

pytestmark = [pytest.mark.release, pytest.mark.timeout(600)]
NODE = "val0"
OPTIONS = ("--epoch-seconds", "1")
PARTS = 2
"""The sweep is split into this many tests, so that they can run in parallel."""


class Scenario:
    """Submissions before and after an upgrade, which follows the end of an ordinary epoch."""

    def __init__(self, devnet: Devnet) -> None:
        self._devnet = devnet
        with devnet.client() as client:
            self._genesis = client.fetch_genesis()
            self._alice = sdk.Account(client.get_dev_accounts()[0].seed)
        self._nonce_keys = count()
        self._acknowledged: list[SignedBundle] = []
        self._predecessors: list[SignedBundle] = []
        self._commitments: dict[int, str] = {}

    def run(self) -> None:
        """Run until the end, or raise `OSError` when the power fails."""
        self._submit_held_and_accepted()
        self._devnet.schedule_upgrade("idle_ms=400")
        self._devnet.wait_for_upgrade(max_seconds=10)
        self._submit_held_and_accepted()

    def _submit_held_and_accepted(self) -> None:
        nonce_key = next(self._nonce_keys)
        self._predecessors.append(self._sign(nonce_key, sequence=0))
        assert self._submit(self._sign(nonce_key, sequence=1)) == "held"
        bundle = self._sign(next(self._nonce_keys), sequence=0)
        self._submit(bundle)
        wait_until(lambda: self._is_committed(bundle), 10, "a commit")
        height = self._devnet.get_height(NODE)
        self._commitments[height] = self._devnet.get_commitment(NODE, height)

    def check_recovery(self) -> None:
        self._devnet.heal(wait=False)
        wait_until(lambda: not self._devnet.list_upgrading_nodes(), 10, "the upgrade")
        for predecessor in self._predecessors:
            self._submit(predecessor)
        wait_until(lambda: all(map(self._is_committed, self._acknowledged)), 10, "the acknowledged bundles")
        for height, commitment in self._commitments.items():
            assert self._devnet.get_commitment(NODE, height) == commitment
        assert self._devnet.call(NODE, "seq_status")["observer_reason"] is None

    def _sign(self, nonce_key: int, sequence: int) -> SignedBundle:
        builder = sdk.BundleBuilder(self._genesis).add_leg("alpha", self._alice, [sdk.operation("set", "kv/key", 1)])
        return sign_bundle(builder.build(self._alice, sequence, 0, nonce_key=nonce_key), [self._alice])

    def _submit(self, bundle: SignedBundle) -> str:
        response = self._devnet.call(NODE, "seq_sendTransactions", transactions=[{"item": to_hex(bundle.item_bytes)}])
        status = str(response["results"][0]["status"])
        assert status in ("accepted", "held"), response
        self._acknowledged.append(bundle)
        return status

    def _is_committed(self, bundle: SignedBundle) -> bool:
        return bool(self._devnet.call(NODE, "seq_getTransactionReceipt", id=to_hex(bundle.id))["status"] == "committed")


def make_devnet() -> Devnet:
    return Devnet(1, "alpha", options=OPTIONS, time="virtual", seed=1, strict=False)


def cut_power(at_sync: int) -> bool:
    """Run the scenario with one power cut, and return whether it had as many syncs."""
    with make_devnet() as devnet:
        scenario = Scenario(devnet)
        devnet.power_cut(NODE, at_sync)
        try:
            scenario.run()
        except OSError:
            assert devnet.states[NODE] == "dead"
        has_lost_power = devnet.states[NODE] == "dead"
        scenario.check_recovery()
    return has_lost_power


def sweep(syncs: Iterable[int]) -> int:
    """Cut the power at each of these syncs, and return the first that the scenario does not have."""
    return next(at_sync for at_sync in syncs if not cut_power(at_sync))


@pytest.mark.parametrize("first", range(1, PARTS + 1))
def test_D2_O5_power_cut_at_any_sync_of_a_submission_an_epoch_or_an_upgrade_loses_nothing(first: int) -> None:
    assert sweep(count(first, PARTS)) > 50


@pytest.mark.parametrize("caller", ["_append", "_replace"])
@pytest.mark.parametrize("method", ["sync", "sync_directory"])
def test_sweep_fails_without_any_one_sync_of_the_journal(
    monkeypatch: pytest.MonkeyPatch, caller: str, method: str
) -> None:
    code = getattr(transaction_journal.TransactionJournal, caller).__code__
    sync = getattr(Disk, method)
    machines: list[Machine] = []
    skipped_at: list[int] = []

    def sync_unless_journal(*arguments: object) -> None:
        if (machine := MACHINE.get()) is not None:
            machines[:] = [machine]
        if any(frame.f_code is code for frame, _ in traceback.walk_stack(sys._getframe())):
            skipped_at.append(machines[0].sync_count)
        else:
            sync(*arguments)

    monkeypatch.setattr(Disk, method, sync_unless_journal)
    # A run without a cut finds the last missing sync, so that the sweep can begin there.
    with make_devnet() as devnet:
        scenario = Scenario(devnet)
        syncs_before_scenario = machines[0].sync_count
        scenario.run()
        first = skipped_at[-1] - syncs_before_scenario + 1
    with pytest.raises(TimeoutError, match="the acknowledged bundles"):
        sweep(count(first))
