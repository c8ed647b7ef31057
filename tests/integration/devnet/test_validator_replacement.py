"""Replace all validators of a network while it is under load."""

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import cycle, pairwise
from pathlib import Path

import pytest

from sequencer.api.genesis_file import read_genesis
from sequencer.api.keys import read_key
from sequencer.protocol.items.bundle import MAX_NONCE_KEY
from sequencer.protocol.items.outcome import Status
from sequencer.sdk import Account, BundleBuilder, SyncClient, operation, sign_bundle
from sequencer.testing import Devnet, wait_until
from sequencer.testing.devnet.ports import find_free_addresses
from tests.support.addresses import make_address

pytestmark = pytest.mark.release

NEWCOMERS = ("new0", "new1", "new2", "new3")
MAX_SECONDS = 180
SEND_INTERVAL_SECONDS = 0.25
SENDERS = 2
"""The number of transactions per interval."""


class Load:
    """Sends transfers to the validators in turn. Unlike the SDK, it never resends one that a validator has accepted."""

    def __init__(self, devnet: Devnet) -> None:
        self.targets = devnet.validators
        self.accepted: list[tuple[str, str]] = []
        """The node and the id of each accepted transaction."""
        self._devnet = devnet
        self._genesis = read_genesis(Path(devnet.ready["genesis"]))
        directory = devnet.get_home("val0").parent / "accounts"
        self._accounts = [Account(read_key(directory / f"load{number}.pem")) for number in range(SENDERS)]
        self._used: set[tuple[bytes, int, int]] = set()
        self._stop = threading.Event()
        self._sending = threading.Lock()

    @contextmanager
    def run(self) -> Iterator[None]:
        with ThreadPoolExecutor(1) as pool:
            sending = pool.submit(self._send_all)
            try:
                yield
            finally:
                self._stop.set()
                sending.result()

    def list_accepted(self, node: str | None = None) -> list[str]:
        """Return the ids that one node or any node has accepted, including those of a request in progress."""
        with self._sending:
            return [item_id for name, item_id in self.accepted if node in (name, None)]

    def _send_all(self) -> None:
        for turn, nonce_key in enumerate(cycle(range(MAX_NONCE_KEY + 1))):
            if self._stop.wait(SEND_INTERVAL_SECONDS):
                return
            with self._sending, suppress(OSError, RuntimeError):  # The node is busy, or has rejected a duplicate.
                targets = self.targets
                self._send(targets[turn % len(targets)], nonce_key)

    def _send(self, node: str, nonce_key: int) -> None:
        """Send the next transaction of one nonce key per account. If it is still pending, the node gets no new one."""
        addresses = [{"address": f"0x{account.address.hex()}"} for account in self._accounts]
        items = []
        for account, state in zip(
            self._accounts, self._devnet.call_many(node, "seq_getAccount", addresses), strict=True
        ):
            sequence = int(state["sequences"][nonce_key])
            if (account.address, nonce_key, sequence) not in self._used:
                self._used.add((account.address, nonce_key, sequence))
                builder = BundleBuilder(self._genesis)
                builder.add_leg("alpha", account, [operation("transfer", "gold", make_address(0), 1)])
                bundle = builder.build(account, sequence, 0, nonce_key=nonce_key, valid_until=2**40)
                items.append({"transaction": {"item": f"0x{sign_bundle(bundle, [account]).item_bytes.hex()}"}})
        for result in self._devnet.call_many(node, "seq_sendTransaction", items) if items else ():
            if result["status"] == "accepted":
                self.accepted.append((node, result["id"]))


def send_encrypted(client: SyncClient) -> None:
    """Commit an encrypted transfer with a client whose cached committees may be several epochs old (H11)."""
    alice = Account(client.get_dev_accounts()[0].seed)
    builder = BundleBuilder(client.genesis).add_leg("alpha", alice, [operation("transfer", "gold", make_address(0), 1)])
    assert client.transact(builder, alice, encrypt=True, seconds=MAX_SECONDS).status is Status.COMMIT


def list_unfinished(devnet: Devnet, node: str, ids: list[str]) -> list[object]:
    chunks = [[{"id": each} for each in ids[start : start + 20]] for start in range(0, len(ids), 20)]
    receipts = [
        receipt for chunk in chunks for receipt in devnet.call_many(node, "seq_getTransactionReceipt", chunk, 30)
    ]
    return [receipt for receipt in receipts if receipt["status"] != "committed"]


def wait_until_committed(devnet: Devnet, ids: list[str]) -> None:
    with suppress(TimeoutError):  # The assertion shows what became of the others.
        wait_until(lambda: not list_unfinished(devnet, "full0", ids), 60, "every accepted transaction")
        return
    assert list_unfinished(devnet, "full0", ids) == []


@pytest.mark.timeout(600)
def test_E1_all_validators_are_replaced_under_load_and_no_accepted_transaction_is_lost() -> None:
    with Devnet(rollups="alpha", full_nodes=1, options=["--epoch-seconds", "2"], time="virtual", seed=1) as devnet:
        load = Load(devnet)
        remaining = devnet.validators
        with load.run(), SyncClient(devnet.get_url("full0"), read_genesis(Path(devnet.ready["genesis"]))) as client:
            send_encrypted(client)
            devnet.retire_validators(*devnet.validators)
            devnet.add_validators(*NEWCOMERS)
            while remaining:
                wait_until(
                    lambda: any(name not in devnet.get_committee(name) for name in remaining), MAX_SECONDS, "a leaver"
                )
                for name in [name for name in remaining if name not in devnet.get_committee(name)]:
                    remaining.remove(name)
                    load.targets = [each for each in devnet.get_committee(name) if each in (*remaining, *NEWCOMERS)]
                    # A leaver may have the only copy of what it accepted last, until its gossip arrives (E5d).
                    wait_until_committed(devnet, load.list_accepted(name))
                    devnet.kill(name)
                send_encrypted(client)
            devnet.wait_for_committee(NEWCOMERS, MAX_SECONDS)
            count = len(load.accepted)
            wait_until(lambda: len(load.accepted) > count + 20, MAX_SECONDS, "the newcomers to accept transactions")

        wait_until_committed(devnet, load.list_accepted())
        last_epoch = devnet.call("full0", "seq_validators")["epoch"]
        committees = [devnet.call("new0", "seq_validators", epoch=epoch) for epoch in range(last_epoch)]
        names = [{each["name"] for each in committee["validators"]} for committee in committees]
        assert all(len(after - before) <= max(1, (len(before) - 1) // 3) for before, after in pairwise(names))
        assert not any(devnet.read_bans(name) or devnet.call(name, "seq_getEvidence") for name in NEWCOMERS)

        devnet.add_full_node("late", find_free_addresses(1)[0].port, seeds=["new0"])
        devnet.wait_until_synced("late", NEWCOMERS, MAX_SECONDS)
