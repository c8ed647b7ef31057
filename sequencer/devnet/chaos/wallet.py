"""Sign and send transactions from a devnet's funded accounts during a fault-injection scenario.

An account has several channels, each with its own sequence number. Consecutive transactions use different accounts and
channels, so that a lost transaction blocks few others.

A bundle is an atomic group of legs, each a transaction on one rollup. An external rollup is run by dedicated nodes, its
executors.
"""

from __future__ import annotations

import itertools
import threading
from collections import Counter
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from sequencer.api.encoding import to_hex
from sequencer.devnet.api import Devnet, wait_until
from sequencer.devnet.chaos.state_audit import MARKER_PREFIX, Marker
from sequencer.keys import read_key
from sequencer.sdk.builder import Account, BundleBuilder, operation, sign_bundle
from sequencer.types.bundle import Equals
from sequencer.types.genesis import Genesis
from sequencer.types.item import SignedBundle

ASSET = "gold"
CHANNELS = 16
CALLS_PER_REQUEST = 100
VALID_UNTIL = 100_000
"""An expiry height that no scenario reaches."""
LOAD_INTERVAL_SECONDS = 0.2
MAX_ATTEMPTS_AFTER_STOP = 4


class ChaosWallet:
    """The accounts of a new devnet and their next sequence numbers. Several threads may sign and send transfers."""

    def __init__(self, cluster: Devnet) -> None:
        self.genesis = Genesis.from_bytes(Path(cluster.ready["genesis"]).read_bytes())
        self.accounts = {
            entry["name"]: Account(read_key(Path(entry["key_file"])), entry["name"])
            for entry in cluster.ready["accounts"]
        }
        self.accepted: list[SignedBundle] = []
        """The transactions that a validator reported as `accepted`. These must survive any crash."""
        self.markers: list[Marker] = []
        """The markers of all bundles from `sign_marker`."""
        self._cluster = cluster
        payers = [account for name, account in self.accounts.items() if name.startswith("load")]
        self._channels = itertools.cycle([(payer, channel) for channel in range(CHANNELS) for payer in payers])
        self._sequences: Counter[tuple[bytes, int]] = Counter()
        self._lock = threading.Lock()

    def sign_transfer(self, payer_name: str | None = None) -> SignedBundle:
        """Sign a transfer of 1 gold to dave on rollup alpha. By default, the load accounts take turns to pay."""
        payer, channel, sequence = self._reserve_sequence(payer_name)
        transfer = operation("transfer", ASSET, self.accounts["dave"].address, 1)
        builder = BundleBuilder(self.genesis).add_leg("alpha", payer, [transfer])
        return sign_bundle(builder.build(payer, sequence, 0, channel=channel, valid_until=VALID_UNTIL), [payer])

    def sign_marker(
        self,
        rollups: Sequence[str],
        decide_within: int = 0,
        *,
        fail_on: str | None = None,
        bridge_amount: int = 0,
        message_amount: int = 0,
    ) -> SignedBundle:
        """Sign a bundle that writes one unique key, its marker, on each rollup. `StateAudit` looks for these keys.

        Args:
            rollups: The names of the rollups.
            decide_within: The timeout in blocks. It must be 0 unless one of the rollups is external.
            fail_on: A rollup whose leg gets a false condition, which aborts the bundle.
            bridge_amount: Gold to burn on the first rollup and mint on the last.
            message_amount: Gold to send from the last rollup to the first in a cross-rollup message.
        """
        payer, channel, sequence = self._reserve_sequence(None)
        key = f"{MARKER_PREFIX}{len(self.markers)}"
        legs = {rollup: [operation("set", key, 1)] for rollup in rollups}
        first, last = rollups[0], rollups[-1]
        if bridge_amount:
            legs[first].append(operation("burn", ASSET, bridge_amount))
            legs[last].append(operation("mint", ASSET, payer.address, bridge_amount))
        if message_amount:
            destination = self.genesis.get_rollup_by_name(first).id
            legs[last].append(operation("send", destination, ASSET, payer.address, message_amount))
        builder = BundleBuilder(self.genesis)
        for rollup, operations in legs.items():
            builder.add_leg(rollup, payer, operations, [Equals(key, 7)] if rollup == fail_on else [])
        bundle = builder.build(
            payer, sequence, 0, channel=channel, valid_until=VALID_UNTIL, decide_within=decide_within
        )
        self.markers.append(Marker(to_hex(bundle.id), key, tuple(rollups)))
        return sign_bundle(bundle, [payer])

    def send(self, node: str, bundles: Sequence[SignedBundle]) -> list[str]:
        """Send bundles in one request and return the status of each, such as `accepted`, `held` or `rejected`."""
        transactions = [{"item": to_hex(signed.item_bytes)} for signed in bundles]
        response = self._cluster.call(node, "seq_sendTransactions", max_seconds=10.0, transactions=transactions)
        statuses = [str(result["status"]) for result in response["results"]]
        self.accepted.extend([signed for signed, status in zip(bundles, statuses, strict=True) if status == "accepted"])
        return statuses

    def distribute(self, bundles: Sequence[SignedBundle]) -> None:
        """Divide bundles among the validators. A channel always uses the same validator, which preserves its order."""
        validators = self._cluster.validators
        shares: dict[str, list[SignedBundle]] = {}
        for signed in bundles:
            shares.setdefault(validators[signed.bundle.channel % len(validators)], []).append(signed)
        with ThreadPoolExecutor(len(validators)) as pool:
            list(pool.map(self.send, shares, shares.values()))

    def iter_pending(self, node: str, bundles: Sequence[SignedBundle]) -> Iterator[SignedBundle]:
        """Yield the bundles that a node has not executed."""
        for start in range(0, len(bundles), CALLS_PER_REQUEST):
            page = bundles[start : start + CALLS_PER_REQUEST]
            ids = [{"id": to_hex(signed.id)} for signed in page]
            receipts = self._cluster.call_many(node, "seq_getTransactionReceipt", ids)
            for signed, receipt in zip(page, receipts, strict=True):
                if receipt["status"] not in ("committed", "aborted", "inadmissible"):
                    yield signed

    def wait_until_executed(self, node: str, bundles: Sequence[SignedBundle], max_seconds: float = 60.0) -> float:
        """Wait until a node has executed all the bundles, whatever their outcome, and return the elapsed seconds."""
        pending = list(bundles)

        def is_done() -> bool:
            pending[:] = self.iter_pending(node, pending)
            return not pending

        return wait_until(is_done, max_seconds, f"{node} to execute {len(bundles)} transactions")

    def _reserve_sequence(self, payer_name: str | None) -> tuple[Account, int, int]:
        with self._lock:
            payer, channel = (self.accounts[payer_name], 0) if payer_name else next(self._channels)
            sequence = self._sequences[payer.address, channel]
            self._sequences[payer.address, channel] += 1
        return payer, channel, sequence


class BackgroundLoad:
    """A context manager whose threads send transfers to the validators in turn, by default up to 100 per second."""

    def __init__(self, cluster: Devnet, wallet: ChaosWallet, *, workers: int = 4, transfers_per_call: int = 5) -> None:
        self._validators = cluster.validators
        self._wallet = wallet
        self._transfers_per_call = transfers_per_call
        self._stopped = threading.Event()
        self._threads = [threading.Thread(target=self._run, args=[index], daemon=True) for index in range(workers)]

    def __enter__(self) -> BackgroundLoad:
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *exc_info: object) -> None:
        self._stopped.set()
        for thread in self._threads:
            thread.join()

    def _run(self, turn: int) -> None:
        while not self._stopped.wait(LOAD_INTERVAL_SECONDS):
            transfers = [self._wallet.sign_transfer() for _ in range(self._transfers_per_call)]
            # Retry even after the stop, because an unsent transfer blocks all later ones in its channel.
            attempts_after_stop = 0
            while attempts_after_stop < MAX_ATTEMPTS_AFTER_STOP:
                turn += 1
                try:
                    self._wallet.send(self._validators[turn % len(self._validators)], transfers)
                    break
                except (OSError, RuntimeError):  # The validator is down or shutting down.
                    attempts_after_stop += self._stopped.wait(LOAD_INTERVAL_SECONDS)
