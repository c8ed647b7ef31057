"""A harness for `Mempool`, with fake accounts, a fake lane and a manual clock."""

from collections import Counter
from collections.abc import Callable, Container, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Concatenate

from sequencer.ordering.mempool.invariants import check_mempool
from sequencer.ordering.mempool.mempool import Mempool
from sequencer.ordering.mempool.screening import ScreenedItems
from sequencer.protocol.host.effects import RespondToSubmission, SubmissionResult
from sequencer.protocol.items.bundle import Bundle, BundleHeader, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle, GasDemand
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Address, Digest, Height, Instant
from tests.support.core.committee import PARAMETERS, at, make_payer, name_digest

NETWORK_ID = name_digest("chain")
ALICE = make_payer(0)
BOB = make_payer(1)
FEE = PARAMETERS.fee_base
FOREVER = 2**63
EMBEDDED = 9
"""The only rollup of `FakeAccounts` that has no executors."""


def make_bundle(
    sequence: int = 0,
    payer: Address = ALICE,
    nonce_key: int = 0,
    valid_from: int = 0,
    valid_until: int = FOREVER,
    label: int = 1,
    needs_verdict: bool = False,
    rollups: tuple[int, ...] = (1,),
) -> SignedBundle:
    """Return a bundle with one operation per rollup. `label` distinguishes bundles with the same sequence number."""
    legs = tuple(Leg(rollup, payer, (), (Operation("set", ("key", label)),), None) for rollup in rollups)
    bundle = Bundle(
        network_id=NETWORK_ID,
        payer=payer,
        nonce_key=nonce_key,
        sequence=sequence,
        valid_from=valid_from,
        valid_until=valid_until,
        deps=(),
        legs=legs,
        no_verdict=not needs_verdict,
    )
    return SignedBundle(bundle, (bytes(64),))


@dataclass
class FakeAccounts:
    """An `AccountState` whose sequence numbers and fee balances are set by the test."""

    height: Height = 0
    sequences: dict[tuple[Address, int], int] = field(default_factory=dict)
    fee_balances: dict[Address, int] = field(default_factory=dict)
    unfunded: set[Digest] = field(default_factory=set)
    """Ids of bundles to reject as unfunded regardless of the balance."""
    time_ms: int = 0
    free_slots: int = 4_096
    has_scarce_slots: bool = False
    undecided: dict[Digest, Bundle] = field(default_factory=dict)
    """In the order of the log."""
    awaited: dict[Digest, frozenset[int]] = field(default_factory=dict)
    """The rollups for which undecided bundles wait, if those are not their own."""
    uncontended: set[Digest] = field(default_factory=set)
    """The ids of the bundles that share no key with an undecided one."""
    silence_ms: int = 5_000

    @property
    def pending_view(self) -> FakeAccounts:
        return self

    def has_executors(self, rollup: int) -> bool:
        return rollup != EMBEDDED

    def count_undecided(self, rollup: int) -> Counter[tuple[int, ...]]:
        return Counter(bundle.rollups for bundle in self.undecided.values() if rollup in bundle.rollups)

    def find_awaited_rollups(self, item_ids: Iterable[Digest]) -> dict[Digest, frozenset[int]]:
        return {
            item_id: self.awaited.get(item_id, frozenset(self.undecided[item_id].rollups))
            for item_id in item_ids
            if item_id in self.undecided
        }

    def is_contended(self, bundle: Bundle) -> bool:
        return bundle.id not in self.uncontended

    def count_free_slots(self, bundle: Bundle, rollup: int) -> int:
        return self.free_slots

    def are_slots_scarce(self, rollup: int) -> bool:
        return self.has_scarce_slots

    def get_spare_gas(self, demand: GasDemand) -> int:
        return 0

    def is_gas_scarce(self, budget: int) -> bool:
        return True

    def get_gas_price(self, budget: int) -> int:
        return 0

    def get_base_fee(self, budget: int) -> int:
        return 0

    def is_delegated(self, account: bytes) -> bool:
        return False

    def check_evm_bundle(self, bundle: EvmBundle, reserved: Mapping[bytes, int]) -> Rejection | None:
        raise NotImplementedError("tests of Ethereum transactions use a real engine")

    def get_sequence(self, payer: Address, nonce_key: int) -> int:
        return self.sequences.get((payer, nonce_key), 0)

    def check_header(self, header: BundleHeader, size: int, pending_fees: int) -> Rejection | None:
        return None

    def check_admission(
        self, bundle: Bundle, height: Height, expected_sequence: int, pending_fees: int
    ) -> Rejection | None:
        if bundle.sequence < expected_sequence:
            return Rejection(Reason.SEQUENCE_USED, "item.body.sequence")
        if height < bundle.valid_from:
            return Rejection(Reason.NOT_YET_VALID, "item.body.valid_from")
        if height > bundle.valid_until:
            return Rejection(Reason.EXPIRED, "item.body.valid_until")
        if bundle.id in self.unfunded or self.fee_balances.get(bundle.payer, 10**9) < pending_fees + FEE:
            return Rejection(Reason.UNFUNDED, "item.body.payer")
        return None


def _checked[**P](method: Callable[Concatenate[Mempool, P], None]) -> Callable[Concatenate[CheckedMempool, P], None]:
    def run(mempool: CheckedMempool, /, *arguments: P.args, **keywords: P.kwargs) -> None:
        method(mempool, *arguments, **keywords)
        mempool.unchecked_events += 1
        if mempool.size <= 64 or mempool.unchecked_events * 4 >= mempool.size:  # A large one takes long to check.
            mempool.unchecked_events = 0
            check_mempool(mempool)

    return run


class CheckedMempool(Mempool):
    """A mempool that checks its invariants after its events."""

    unchecked_events = 0
    on_submitted = _checked(Mempool.on_submitted)
    on_gossiped = _checked(Mempool.on_gossiped)
    on_batched = _checked(Mempool.on_batched)
    on_executed = _checked(Mempool.on_executed)
    on_certified = _checked(Mempool.on_certified)
    on_timer = _checked(Mempool.on_timer)
    restore = _checked(Mempool.restore)


class MempoolHarness:
    """One node's mempool. `in_lane` lists the ids that it has passed to its lane."""

    def __init__(
        self,
        index: int | None = 0,
        has_lane: bool = True,
        is_gossip: bool = True,
        parameters: Parameters = PARAMETERS,
        committee_size: int = 4,
    ) -> None:
        self.accounts = FakeAccounts()
        self.in_lane: list[Digest] = []
        self.has_capacity = True
        lane = self._add_to_lane if has_lane else None
        self.mempool = CheckedMempool(parameters, committee_size, index, self.accounts, lane, is_gossip)
        self.now_ms = 0
        self._requests = 0

    def _add_to_lane(self, item_id: Digest, item: bytes, now: Instant) -> bool:
        if self.has_capacity:
            self.in_lane.append(item_id)
        return self.has_capacity

    def submit(self, *items: CheckedItem) -> list[SubmissionResult]:
        """Submit one request and return its results, or an empty list if the response is deferred."""
        self._requests += 1
        raw = [item.item_bytes if isinstance(item, SignedBundle) else b"raw" for item in items]
        self.mempool.on_submitted(self._requests, ScreenedItems(raw), items, at(self.now_ms))
        responses = [response for response in self.responses() if response.request == self._requests]
        return [submission for response in responses for submission in response.submissions]

    def gossip(self, *items: CheckedItem) -> None:
        """Receive items through gossip."""
        self.mempool.on_gossiped(items, at(self.now_ms))

    def responses(self) -> list[RespondToSubmission]:
        """Return the responses to submissions since the last call."""
        return self.mempool.output.responses.drain()

    def published(self) -> list[bytes]:
        """Return the items that the mempool has gossiped since the last call."""
        return [item for publication in self.mempool.output.gossip.drain() for item in publication.items]

    def batch(self, *bundles: SignedBundle) -> list[RespondToSubmission]:
        """Report that the lane has put these bundles into a batch, and return the responses."""
        self.mempool.on_batched([bundle.id for bundle in bundles])
        return self.responses()

    def execute(
        self,
        *consumed: SignedBundle,
        own: tuple[SignedBundle, ...] = (),
        rejected: tuple[SignedBundle, ...] = (),
        decided: Container[Digest] = (),
    ) -> None:
        """Execute a block that consumes the sequence numbers of `consumed`.

        `own` are the block's bundles from this node's lane, and `rejected` those that hit a pending limit.
        Verdicts in the block have `decided` some earlier bundles.
        """
        self.accounts.height += 1
        self.accounts.time_ms = 1_000 * (self.accounts.height + 1)
        consumers = {}
        for signed in consumed:
            key = (signed.bundle.payer, signed.bundle.nonce_key)
            self.accounts.sequences[key] = signed.bundle.sequence + 1
            consumers[key, signed.bundle.sequence] = signed.id
        touched = [(signed.bundle.payer, signed.bundle.nonce_key) for signed in (*consumed, *own)]
        self.mempool.on_executed(
            touched=touched,
            own_delivered=[bundle.id for bundle in own],
            height=self.accounts.height,
            now=at(self.now_ms),
            consumers=consumers,
            over_capacity={bundle.id for bundle in rejected},
            decided_by_verdicts=decided,
        )

    def advance_to(self, now_ms: int) -> None:
        """Set the clock and fire the due timers."""
        self.now_ms = now_ms
        self.mempool.on_timer(at(now_ms))
