"""`sequencer load`: mixed traffic for a running devnet, then an atomicity check.

Every leg of a bundle writes a marker, a state key that no other leg writes. Reading the markers afterwards checks
atomicity independently of the reported outcomes.
"""

import enum
import sys
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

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


class Marker(NamedTuple):
    """What shows whether one leg has taken effect."""

    rollup: Rollup
    mark: Mark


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
        self._aborts = Counter[tuple[str, ...]]()
        self.markers: dict[Digest, list[Marker]] = {}
        """The markers of every bundle signed so far, by bundle id. A leg on a data rollup has none."""

    def make(self, number: int, max_weight: int) -> LoadTx:
        kind = get_kind(number, self._bundle_share)
        bundles = int(number * self._bundle_share)
        if kind is TxKind.PLAIN:
            turn, index = divmod(number - bundles, len(self._plain_rollups))
            return LoadTx.from_signed(number, self._sign_plain(self._plain_rollups[index], turn))
        groups = self._legs.groups
        # The groups shift after every ten bundles, so that the aborts do not always fall on the same one.
        group = groups[(bundles + bundles // 10) % len(groups)]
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
                markers.append(Marker(rollup, mark))
        if kind is TxKind.ABORTING:
            drafts = self._legs.add_failure(drafts, self._take_refusing_rollup(rollups), address)
        signed = self._signer.sign(drafts, payer, sender, [self._hot])
        sender.record(signed, kind is not TxKind.ABORTING)
        self.markers[signed.item.id] = markers
        return signed.item

    def _take_refusing_rollup(self, rollups: Sequence[Rollup]) -> Rollup:
        """Choose the rollups of a group in turn, so that each must also undo legs because of another's refusal."""
        names = tuple(rollup.name for rollup in rollups)
        self._aborts[names] += 1
        return rollups[-self._aborts[names] % len(rollups)]

    def _take_accounts(self, rollups: Sequence[Rollup]) -> tuple[TrafficPayer, EthereumSender]:
        """Choose who signs legs on these rollups, and use up the payer's sequence number if the item needs it."""
        if all(rollup.is_embedded_evm for rollup in rollups):
            route = _Route.EVM_PLAIN if len(rollups) == 1 else _Route.EVM_BUNDLE
        elif rollups[0].chain_id:
            is_external = any(rollup.is_external for rollup in rollups)
            route = _Route.EXTERNAL_WRAPPER if is_external else _Route.EMBEDDED_WRAPPER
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
    bundles_compared: int = 0
    """Decided bundles whose effects were read on at least two rollups. Only these test atomicity across rollups."""
    untested_rollups: set[str] = field(default_factory=set)
    """The rollups on which none of those bundles was read."""
    unread_rollups: set[str] = field(default_factory=set)
    """The external rollups whose state none of the nodes has."""

    def list_warnings(self) -> list[str]:
        """Return clauses that name the rollups on which the run could not test atomicity, with the reason."""
        unread = "none of the nodes has the state; start the executors, or add one with --rpc"
        uncompared = (
            "no bundle's effects were read there and on a second rollup (a data or client rollup is never read)"
        )
        reasons = {unread: self.unread_rollups, uncompared: self.untested_rollups - self.unread_rollups}
        return [
            f"atomicity was not tested on {', '.join(sorted(rollups))}, because {reason}"
            for reason, rollups in reasons.items()
            if rollups
        ]

    def to_json(self) -> dict[str, object]:
        return {
            **self.load.to_json(),
            "bundles_committed": self.bundles_committed,
            "bundles_aborted": self.bundles_aborted,
            "bundles_partial": self.bundles_partial,
            "bundles_compared": self.bundles_compared,
        }


async def run_mixed_load(
    urls: Sequence[str], phase: Phase, bundle_share: float, on_second: ProgressCallback, executors: Sequence[str] = ()
) -> MixedReport:
    """Send the transactions, wait for their outcomes and check each bundle for partial effects.

    The URLs in `executors` get no transactions. They supply the nonces and the state of the external rollups.
    """
    all_urls = list(dict.fromkeys([*urls, *executors]))
    async with Client(urls) as client:
        await require_one_network(client, await client.fetch_genesis())
        traffic = await make_traffic(client, bundle_share, all_urls)
        generator = LoadGenerator(traffic, ACCEPT_SECONDS)
        (load,) = await generator.run(client, [phase], on_second)
    report = MixedReport(load, untested_rollups={rollup.name for rollup in client.genesis.rollups})
    bundles = iter(traffic.markers.items())

    async def check_bundles(reader: Client) -> None:
        for bundle_id, markers in bundles:
            status = generator.tracker.get_status(bundle_id)
            report.bundles_committed += status is Status.COMMIT
            report.bundles_aborted += status is Status.ABORT
            try:
                present = await read_markers(reader, markers, generator.tracker.height)
            except (UnreachableError, ResponseError) as error:
                load.add_mismatch(bundle_id, f"has unreadable markers: {error}")
                continue
            is_committed = None if status is None else status is Status.COMMIT
            report.bundles_partial += is_partial([is_present for _, is_present in present], is_committed)
            read = {marker.rollup.name for marker, _ in present}
            report.unread_rollups |= {marker.rollup.name for marker in markers} - read
            if status is not None and len(read) > 1:
                report.bundles_compared += 1
                report.untested_rollups -= read

    async with Client(all_urls, client.genesis) as reader, trio.open_nursery() as nursery:
        for _ in range(CONCURRENT_CHECKS):
            nursery.start_soon(check_bundles, reader)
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


async def read_markers(client: Client, markers: Sequence[Marker], min_height: int) -> list[tuple[Marker, bool]]:
    """Return the markers, each with whether it exists at one height of at least `min_height`.

    An external Ethereum rollup is read at its latest block that includes this height, because its state may be in geth.
    Markers on rollups that none of the nodes executes are omitted.

    Raises:
        ResponseError: A node rejected a request or does not reach `min_height` in time, or the executors of a rollup
            have stopped serving its state (A12).
        UnreachableError: The nodes are unreachable.
    """
    present: list[tuple[Marker, bool]] = []
    height = None
    for marker in markers:
        rollup, mark = marker
        client.min_heights.include(height or min_height)
        try:
            if rollup.is_external_ethereum:
                is_present = await EvmClient(client).get_balance(rollup.name, mark.recipient) > 0
            else:
                query = methods.StateParams(rollup.name, mark.get_state_key(rollup), height=height)
                state = await client.request(methods.GET_STATE, query)
                height = state.height
                is_present = state.value is not None
        except ResponseError as error:
            if error.code == ErrorCode.NOT_EXECUTED and not await client.router.has_executor(rollup.name):
                continue
            raise
        present.append((marker, is_present))
    return present
