"""`sequencer load`: mixed traffic for a running devnet, then an atomicity check.

Every leg of a bundle writes a marker, a state key that no other leg writes. Reading the markers afterwards checks
atomicity independently of the reported outcomes.
"""

from __future__ import annotations

import enum
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import trio

from sequencer.api import methods
from sequencer.api.errors import ErrorCode
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.bundle import MAX_NONCE_KEY
from sequencer.protocol.items.client_item import ClientItem
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest, Height
from sequencer.sdk.builder import Account, operation
from sequencer.sdk.client import Client
from sequencer.sdk.errors import ResponseError, UnreachableError
from sequencer.sdk.evm import EvmClient
from sequencer.testing.devnet.accounts import HOT_ACCOUNT, LOAD_ASSET, LOAD_KEYS
from sequencer.testing.devnet.traffic.legs import Legs, Mark, takes_one_payment
from sequencer.testing.devnet.traffic.signer import EthereumSender, TrafficPayer, TrafficSigner, make_plain_item
from sequencer.testing.invariants import is_partial
from sequencer.testing.load.generator import LoadGenerator, Phase, ProgressCallback
from sequencer.testing.load.tracker import LoadReport
from sequencer.testing.load.traffic import LoadTx

ACCEPT_SECONDS = 10.0
"""How long a transaction is retried. It allows for failover, because users kill validators during a run."""
CONCURRENT_CHECKS = 8
"""Number of bundles whose markers are read concurrently."""


class TxKind(enum.Enum):
    """The shape of a transaction, which determines its expected outcome."""

    PLAIN = "plain"
    """A transaction with one leg."""
    BUNDLE = "bundle"
    """A bundle with two or three legs."""
    HOT = "hot"
    """A bundle whose legs with transfers spend from one shared account, to create contention."""
    ABORTING = "aborting"
    """A bundle that ends with a failing leg. This is the only kind that is expected to abort."""


class _Route(enum.Enum):
    """A class of items that stay in order although each is sent before the previous one is decided.

    The value holds the indices of its senders in `LOAD_KEYS`.

    EVM items follow the nonce of their first leg. Wrappers follow their payer's nonce key, so a sender keeps one payer.
    A leg on an embedded EVM rollup uses its nonce only when its wrapper commits (A48), so a wrapper that is decided at
    once must not share a sender with one that waits for executors.
    """

    EVM_PLAIN = range(4)
    EVM_BUNDLE = range(4, 7)
    EMBEDDED_WRAPPER = range(7, 8)
    EXTERNAL_WRAPPER = range(8, 9)
    NATIVE = range(0)


def _list_ordered_groups(legs: Legs) -> list[list[Rollup]]:
    """Return the groups of rollups that share bundles, reduced so that their items stay in order.

    Only one external rollup shares bundles with an embedded EVM rollup, because two could overtake each other.
    """
    others = {rollup.id for rollup in [rollup for rollup in legs.rollups if rollup.is_external_ethereum][1:]}
    return [
        [rollup for rollup in group if not (rollup.is_embedded_evm and group[0].id in others)] for group in legs.groups
    ]


def get_kind(number: int, bundle_share: float) -> TxKind:
    """Return the kind of the transaction at position `number`. Of every ten bundles, one aborts and one is hot."""
    # A bundle is due whenever the running total of `bundle_share` reaches a new integer.
    bundle = int((number + 1) * bundle_share)
    if bundle == int(number * bundle_share):
        return TxKind.PLAIN
    return {3: TxKind.ABORTING, 9: TxKind.HOT}.get(bundle % 10, TxKind.BUNDLE)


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
        """Take the devnet accounts and each payer's next sequence number per nonce key, both keyed by name."""
        if not 0 <= bundle_share <= 1:
            raise LocalError(f"--bundles: expected a fraction between 0 and 1, got {bundle_share:g}")
        if not sequences or HOT_ACCOUNT not in accounts:
            raise LocalError("the node does not serve load test accounts; start a network with `sequencer devnet`")
        self._legs = Legs(genesis)
        for rollup in genesis.rollups:
            if rollup not in self._legs.rollups:
                sys.stderr.write(f"warning: {rollup.name} gets no load, because its transactions are unknown\n")
        self._signer = TrafficSigner(genesis, height)
        self._bundle_share = bundle_share
        self._groups = _list_ordered_groups(self._legs)
        self._plain_rollups = [
            rollup for rollup in self._legs.rollups if not takes_one_payment(rollup)
        ] or self._legs.rollups
        self._hot = accounts[HOT_ACCOUNT]
        self._payers = [
            TrafficPayer(accounts[name], nonce_key, sequences[name][nonce_key])
            for nonce_key in range(MAX_NONCE_KEY + 1)
            for name in sorted(sequences)
        ]
        self.senders = [EthereumSender(key) for key in LOAD_KEYS]
        self._turns = Counter[_Route]()
        self.markers: dict[Digest, list[tuple[str, str]]] = {}
        """The (rollup, key) markers of every bundle signed so far, by bundle id."""

    def make(self, number: int, max_weight: int) -> LoadTx:
        kind = get_kind(number, self._bundle_share)
        bundles = int(number * self._bundle_share)
        if kind is TxKind.PLAIN:
            turn, index = divmod(number - bundles, len(self._plain_rollups))
            return LoadTx.from_signed(number, self._sign_plain(self._plain_rollups[index], turn))
        # The groups shift after every ten bundles, so that the aborts do not always fall on the same one.
        group = self._groups[(bundles + bundles // 10) % len(self._groups)]
        item = self._sign_bundle(group if len(group) > 1 or takes_one_payment(group[0]) else group * 2, kind)
        return LoadTx.from_signed(number, item, expected=Status.ABORT if kind is TxKind.ABORTING else Status.COMMIT)

    def _sign_plain(self, rollup: Rollup, turn: int) -> ClientItem:
        payer, sender = self._take_accounts([rollup])
        recipient = self._payers[turn % len(self._payers)].account.address
        draft = self._legs.make_plain(rollup, payer.account.address, recipient, turn)
        if not isinstance(draft, Transaction):
            return self._signer.sign([draft], payer).item
        if rollup.is_embedded_evm:
            return make_plain_item(rollup, sender.sign_plain(draft))
        return self._signer.wrap_plain(rollup, [sender.sign_plain(draft)], payer)

    def _sign_bundle(self, rollups: Sequence[Rollup], kind: TxKind) -> ClientItem:
        payer, sender = self._take_accounts(rollups)
        address = payer.account.address
        drafts = []
        markers = []
        for rollup in rollups:
            # A wrapper that waited for the hot account could be overtaken by the one with the next nonce.
            mark = Mark.draw()
            is_hot = kind is TxKind.HOT and not rollups[0].chain_id and self._legs.has_transfers(rollup)
            further = [operation("transfer", LOAD_ASSET, address, 1)] if is_hot else []
            drafts.append(self._legs.make_marked(rollup, self._hot.address if is_hot else address, mark, further))
            if not rollup.is_data:
                markers.append((rollup.name, mark.get_state_key(rollup)))
        if kind is TxKind.ABORTING:
            drafts = self._legs.add_failure(drafts, rollups[-1], address)
        signed = self._signer.sign(drafts, payer, sender, [self._hot])
        sender.record(signed, kind is not TxKind.ABORTING)
        self.markers[signed.item.id] = markers
        return signed.item

    def _take_accounts(self, rollups: Sequence[Rollup]) -> tuple[TrafficPayer, EthereumSender]:
        """Choose who signs legs on these rollups, and use up the payer's sequence number if the item needs it."""
        if all(rollup.is_embedded_evm for rollup in rollups):
            route = _Route.EVM_PLAIN if len(rollups) == 1 else _Route.EVM_BUNDLE
        elif rollups[0].chain_id:
            route = _Route.EXTERNAL_WRAPPER if rollups[0].executors else _Route.EMBEDDED_WRAPPER
        else:
            route = _Route.NATIVE
        self._turns[route] += 1
        indices = route.value or range(len(self._payers))
        index = indices[self._turns[route] % len(indices)]
        payer = self._payers[index]
        if route not in (_Route.EVM_PLAIN, _Route.EVM_BUNDLE):
            self._payers[index] = payer.advance()
        return payer, self.senders[index % len(self.senders)]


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
    urls: Sequence[str], phase: Phase, bundle_share: float, on_second: ProgressCallback, executors: Sequence[str] = ()
) -> MixedReport:
    """Send the transactions, wait for their outcomes and check each bundle for partial effects.

    The URLs in `executors` only supply the nonces on external Ethereum rollups.
    """
    async with Client(urls) as client:
        await require_one_network(client, await client.fetch_genesis())
        traffic = await make_traffic(client, bundle_share, [*urls, *executors])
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


async def require_one_network(client: Client, genesis: Genesis) -> None:
    """Raise `LocalError` if a responding node has a different network id."""
    for endpoint in await client.router.list_responding():
        try:
            status = await endpoint.request(methods.STATUS, methods.NoParams())
        except UnreachableError:
            continue
        if status.network_id != genesis.network_id:
            raise LocalError(f"{endpoint.url} belongs to a different network (network id 0x{status.network_id.hex()})")


async def make_traffic(client: Client, bundle_share: float, urls: Sequence[str]) -> MixedTraffic:
    """Create traffic that continues from the senders' current sequence numbers, and from their nonces at `urls`."""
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
    traffic = MixedTraffic(client.genesis, accounts, sequences, (await client.get_status()).height, bundle_share)
    async with EvmClient(urls, client.genesis) as evm:
        try:
            for sender in traffic.senders:
                await sender.synchronize(evm, client.genesis.rollups)
        except ResponseError as error:
            if error.code != ErrorCode.NOT_EXECUTED:
                raise
            raise LocalError(f"--rpc: add an executor of each external Ethereum rollup ({error.message})") from None
    return traffic


async def read_markers(client: Client, markers: Sequence[tuple[str, str]], min_height: int) -> list[bool]:
    """Return whether each marker exists, reading all of them at one height of at least `min_height`.

    Markers on rollups that the node does not execute are omitted.

    Raises:
        ResponseError: The node rejected a request or does not reach `min_height` in time.
        UnreachableError: The node is unreachable.
    """
    present: list[bool] = []
    height = None
    for rollup, key in markers:
        client.min_heights.include(height or min_height)
        try:
            state = await client.request(methods.GET_STATE, methods.StateParams(rollup, key, height=height))
        except ResponseError as error:
            if error.code == ErrorCode.NOT_EXECUTED:
                continue
            raise
        height = state.height
        present.append(state.value is not None)
    return present
