"""`sequencer load`: mixed traffic for a running devnet, then an atomicity check.

Every leg of a bundle writes a marker, a state key that no other leg writes. Reading the markers afterwards checks
atomicity independently of the reported outcomes. EVM rollups get traffic only if the network has no built-in ones,
because it spends from the accounts that users know from anvil.
"""

from __future__ import annotations

import enum
import hashlib
import secrets
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import product

import trio

from sequencer.api.encoding import to_hex
from sequencer.api.errors import ErrorCode
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.chain.genesis import DATA_VM, Genesis, Rollup
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.state import make_account_key
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES, get_address
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.bundle import MAX_CHANNEL, AtLeast, Operation
from sequencer.protocol.items.evm_bundle import EvmBundle, check_evm_item
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest, Height
from sequencer.sdk.builder import Account, BundleBuilder, operation, sign_bundle
from sequencer.sdk.client import Client
from sequencer.sdk.errors import ResponseError, UnreachableError
from sequencer.testing.devnet.genesis.accounts import HOT_ACCOUNT, LOAD_ASSET
from sequencer.testing.invariants import is_partial
from sequencer.testing.load.generator import LoadGenerator, Phase, ProgressCallback
from sequencer.testing.load.payments import SENDERS, sign_payments
from sequencer.testing.load.tracker import LoadReport
from sequencer.testing.load.traffic import VALID_HEIGHTS, LoadTx
from sequencer.testing.rpc import call
from sequencer.vm.discovery import find_standard_operations

OTHER_ASSET = "silver"
SWAP_AMOUNT = 1_000
MAX_ROLLUPS_PER_BUNDLE = 3
ACCEPT_SECONDS = 10.0
"""How long a transaction is retried. It allows for failover, because users kill validators during a run."""
CONCURRENT_CHECKS = 8
"""Number of bundles whose markers are read concurrently."""
CATCH_UP_SECONDS = 10.0
POLL_SECONDS = 0.1


class TxKind(enum.Enum):
    """The shape of a transaction, which determines its expected outcome."""

    PLAIN = "plain"
    """A transaction with one leg."""
    BUNDLE = "bundle"
    """A bundle with two or three legs."""
    HOT = "hot"
    """A bundle whose first leg spends from one shared account, to create contention."""
    ABORTING = "aborting"
    """A bundle with a false condition. This is the only kind that is expected to abort."""


def _check_share(bundle_share: float) -> None:
    if not 0 <= bundle_share <= 1:
        raise LocalError(f"--bundles: expected a fraction between 0 and 1, got {bundle_share:g}")


def _list_builtin_rollups(genesis: Genesis) -> list[Rollup]:
    return [rollup for rollup in genesis.rollups if rollup.vm == DATA_VM or "set" in find_standard_operations(rollup)]


def get_kind(number: int, bundle_share: float) -> TxKind:
    """Return the kind of the transaction at position `number`. Of every ten bundles, one aborts and one is hot."""
    # A bundle is due whenever the running total of `bundle_share` reaches a new integer.
    bundle = int((number + 1) * bundle_share)
    if bundle == int(number * bundle_share):
        return TxKind.PLAIN
    return {3: TxKind.ABORTING, 9: TxKind.HOT}.get(bundle % 10, TxKind.BUNDLE)


@dataclass(frozen=True, slots=True)
class LegMarker:
    """A state key that exists only if a particular leg took effect, and the operation that writes it."""

    rollup: str
    key: str
    operation: Operation


class MixedTraffic:
    """Transactions on every rollup, of which the fraction `bundle_share` have several legs."""

    def __init__(
        self,
        genesis: Genesis,
        accounts: Mapping[str, Account],
        sequences: Mapping[str, Sequence[int]],
        height: Height,
        bundle_share: float,
    ) -> None:
        """Take the devnet accounts and each payer's next sequence number per channel, both keyed by name."""
        _check_share(bundle_share)
        if not sequences or HOT_ACCOUNT not in accounts:
            raise LocalError("the node does not serve load test accounts; start a network with `sequencer devnet`")
        self._rollups = _list_builtin_rollups(genesis)
        if not self._rollups:
            raise LocalError("no rollup has the built-in operations, and none has the VM evm")
        self._operations = {rollup.id: find_standard_operations(rollup) for rollup in self._rollups}
        self._stateful = [rollup for rollup in self._rollups if rollup.vm != DATA_VM]
        if bundle_share and not self._stateful:
            raise LocalError("--bundles: the network has only data rollups; pass --bundles 0")
        self._genesis, self._height, self._bundle_share = genesis, height, bundle_share
        self._hot = accounts[HOT_ACCOUNT]
        self._channels = [
            (accounts[name], channel, sequences[name][channel])
            for channel in range(MAX_CHANNEL + 1)
            for name in sorted(sequences)
        ]
        # Starting sequences differ between runs, so a later run does not reuse markers.
        self._run_id = hashlib.sha256(b"".join(first.to_bytes(8, "big") for _, _, first in self._channels)).digest()
        self.markers: dict[Digest, list[tuple[str, str]]] = {}
        """The (rollup, key) markers of every bundle signed so far, by bundle id."""

    def make(self, number: int, max_weight: int) -> LoadTx:
        turn, index = divmod(number, len(self._channels))
        payer, channel, first_sequence = self._channels[index]
        kind = get_kind(number, self._bundle_share)
        builder = BundleBuilder(self._genesis)
        markers = [] if kind is TxKind.PLAIN else self._make_markers(number)
        if not markers:
            self._add_plain(builder, number, payer)
        for position, marker in enumerate(markers):
            signer = self._hot if kind is TxKind.HOT and position == 0 else payer
            must_fail = kind is TxKind.ABORTING and position == len(markers) - 1
            conditions = [AtLeast(marker.key, 1)] if must_fail else []  # An unwritten marker reads as 0.
            builder.add_leg(marker.rollup, signer, [marker.operation], conditions)
        bundle = builder.build(
            payer, first_sequence + turn, 0, channel=channel, valid_until=self._height + VALID_HEIGHTS
        )
        if markers:
            self.markers[bundle.id] = [(marker.rollup, marker.key) for marker in markers]
        expected = Status.ABORT if kind is TxKind.ABORTING else Status.COMMIT
        return LoadTx.from_signed(number, sign_bundle(bundle, [payer, self._hot]), expected=expected)

    def _add_plain(self, builder: BundleBuilder, number: int, payer: Account) -> None:
        turn, index = divmod(number, len(self._rollups))
        rollup = self._rollups[index]
        if rollup.vm == DATA_VM:
            builder.add_data(rollup.name, payer, [f"load {number}".encode()])
        elif "swap" in self._operations[rollup.id]:
            pair = (LOAD_ASSET, OTHER_ASSET) if turn % 2 else (OTHER_ASSET, LOAD_ASSET)
            builder.add_leg(rollup.name, payer, [operation("swap", *pair, SWAP_AMOUNT, 1)])
        elif "transfer" in self._operations[rollup.id]:
            recipient, _, _ = self._channels[(number + 1) % len(self._channels)]
            builder.add_leg(rollup.name, payer, [operation("transfer", LOAD_ASSET, recipient.address, 1)])
        else:
            key = f"kv/load/{number % len(self._channels)}"
            builder.add_leg(rollup.name, payer, [operation("set", key, number + 1)])

    def _make_markers(self, number: int) -> list[LegMarker]:
        """Choose a rollup for each of two or three legs. Those with balances come first, for the hot account's leg."""
        unique = hashlib.sha256(self._run_id + number.to_bytes(8, "big")).digest()
        rollups = self._stateful
        count = min(len(rollups), 2 + unique[0] % (MAX_ROLLUPS_PER_BUNDLE - 1))
        chosen = [rollups[(unique[0] // 2 + step) % len(rollups)] for step in range(max(2, count))]
        chosen.sort(key=lambda rollup: "transfer" not in self._operations[rollup.id])
        return [
            _make_marker(rollup, self._operations[rollup.id], bytes([leg]) + unique[1:])
            for leg, rollup in enumerate(chosen)
        ]


def _make_marker(rollup: Rollup, operations: set[str], address: bytes) -> LegMarker:
    if "transfer" in operations:
        key = make_balance_key(LOAD_ASSET, address)
        return LegMarker(rollup.name, key, operation("transfer", LOAD_ASSET, address, 1))
    key = f"kv/load/{address.hex()}"
    return LegMarker(rollup.name, key, operation("set", key, 1))


class EvmTraffic:
    """Payments on the EVM rollups, of which the fraction `bundle_share` are bundles."""

    def __init__(self, genesis: Genesis, rollups: Sequence[Rollup], url: str, bundle_share: float) -> None:
        """Continue from the senders' nonces at `url`. Raise `OSError` if the node does not report them."""
        _check_share(bundle_share)
        self._genesis, self._rollups, self._bundle_share = genesis, rollups, bundle_share
        self._keys = [derive_key(index) for index in SENDERS]
        self._nonces: dict[tuple[bytes, int | None], int] = {}
        for key, rollup in product(self._keys, rollups):
            endpoint, sender = f"{url.rstrip('/')}/evm/{rollup.name}", to_hex(get_address(key))
            self._nonces[key, rollup.chain_id] = int(call(endpoint, "eth_getTransactionCount", sender, "pending"), 16)
        self.markers: dict[Digest, list[tuple[str, str]]] = {}

    def make(self, number: int, max_weight: int) -> LoadTx:
        index, kind = number % len(self._keys), get_kind(number, self._bundle_share)
        # A sender's first leg is always on the same rollup, so its nonces there order all its transactions.
        count = 1 if kind is TxKind.PLAIN else min(len(self._rollups), MAX_ROLLUPS_PER_BUNDLE)
        rollups = [self._rollups[(index + step) % len(self._rollups)] for step in range(count)]
        key, must_abort = self._keys[index], kind is TxKind.ABORTING
        recipient = get_address(self._keys[index - 1]) if kind is TxKind.PLAIN else secrets.token_bytes(ADDRESS_BYTES)
        signed = sign_payments(self._genesis, self._nonces, key, rollups, recipient, 1, must_abort)
        for leg in signed.transactions:
            self._nonces[key, leg.chain_id] += 1
        if kind is not TxKind.PLAIN:
            self.markers[signed.id] = [(rollup.name, make_account_key(recipient)) for rollup in rollups]
        item = check_evm_item(signed.item_bytes, self._genesis.item_rules)
        assert isinstance(item, EvmBundle), item
        return LoadTx.from_signed(number, item, expected=Status.ABORT if must_abort else Status.COMMIT)


@dataclass(slots=True)
class MixedReport:
    """The result of `sequencer load`."""

    load: LoadReport
    bundles_committed: int = 0
    bundles_aborted: int = 0
    bundles_partial: int = 0
    """Bundles whose effects differ between rollups or contradict their outcome."""

    def to_json(self) -> dict[str, object]:
        return {
            **self.load.to_json(),
            "bundles_committed": self.bundles_committed,
            "bundles_aborted": self.bundles_aborted,
            "bundles_partial": self.bundles_partial,
        }


async def run_mixed_load(
    urls: Sequence[str], phase: Phase, bundle_share: float, on_second: ProgressCallback
) -> MixedReport:
    """Send the transactions, wait for their outcomes and check each bundle for partial effects."""
    async with Client(urls) as client:
        await require_one_network(urls, await client.fetch_genesis())
        traffic = await make_traffic(client, bundle_share)
        generator = LoadGenerator(traffic, ACCEPT_SECONDS)
        (load,) = await generator.run(client, [phase], on_second)
        report = MixedReport(load)
        bundles = iter(traffic.markers.items())

        async def check_bundles() -> None:
            for bundle_id, markers in bundles:
                status = generator.tracker.get_status(bundle_id)
                report.bundles_committed += status is Status.COMMIT
                report.bundles_aborted += status is Status.ABORT
                try:
                    present = await read_markers(client, markers, generator.tracker.height)
                    report.bundles_partial += is_partial(present, None if status is None else status is Status.COMMIT)
                except (UnreachableError, ResponseError) as error:
                    load.add_mismatch(bundle_id, f"has unreadable markers: {error}")

        async with trio.open_nursery() as nursery:
            for _ in range(CONCURRENT_CHECKS):
                nursery.start_soon(check_bundles)
    return report


async def require_one_network(urls: Sequence[str], genesis: Genesis) -> None:
    """Raise `LocalError` if a reachable endpoint has a different chain id."""
    for url in urls:
        try:
            async with Client((url,)) as client:
                status = await client.get_status()
        except UnreachableError:
            continue
        if status.chain_id != genesis.chain_id:
            raise LocalError(f"{url} belongs to a different network (chain id 0x{status.chain_id.hex()})")


async def make_traffic(client: Client, bundle_share: float) -> MixedTraffic | EvmTraffic:
    """Create traffic that continues from the senders' current sequence numbers."""
    evm_rollups = [rollup for rollup in client.genesis.rollups if rollup.is_embedded_evm]
    if evm_rollups and not _list_builtin_rollups(client.genesis):
        await client.get_status()  # This selects an endpoint that responds.
        return await trio.to_thread.run_sync(EvmTraffic, client.genesis, evm_rollups, client.endpoint.url, bundle_share)
    try:
        dev_accounts = await client.get_dev_accounts()
    except ResponseError:
        dev_accounts = []
    accounts = {entry.name: Account(entry.seed, entry.name) for entry in dev_accounts}
    sequences = {
        name: (await client.get_account(account.address)).sequences
        for name, account in accounts.items()
        if name.startswith("load")
    }
    return MixedTraffic(client.genesis, accounts, sequences, (await client.get_status()).height, bundle_share)


async def read_markers(client: Client, markers: Sequence[tuple[str, str]], min_height: int) -> list[bool]:
    """Return whether each marker exists, reading all of them at one height of at least `min_height`.

    Markers on rollups that the node does not execute are omitted.

    Raises:
        ResponseError: The node rejected a request.
        UnreachableError: The node is unreachable or does not reach `min_height` in time.
    """
    present: list[bool] = []
    parameters: dict[str, object] = {}
    await wait_for_height(client, min_height)
    for rollup, key in markers:
        try:
            response = await client.call("seq_getState", {"rollup": rollup, "key": key, **parameters})
        except ResponseError as error:
            if error.code == ErrorCode.NOT_EXECUTED:
                continue
            raise
        parameters = {"height": response["height"]}
        present.append(response["value"] is not None)
    return present


async def wait_for_height(client: Client, height: int) -> None:
    """Wait until the node has executed `height`. It may lag behind the node that proved finality."""
    with trio.move_on_after(CATCH_UP_SECONDS):
        while (await client.get_status()).height < height:  # noqa: ASYNC110 # Polls a remote node.
            await trio.sleep(POLL_SECONDS)
        return
    raise UnreachableError(f"timed out waiting for the node to reach height {height}")
