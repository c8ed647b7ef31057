"""The client through which all simulated users send their transactions.

Like the SDK, it resends a transaction until it is final. It does not resend one that a reliable validator has accepted,
so that a loss is noticed (I22). A user who needs a commit can also have it bid more after each failure (A54).
"""

import random
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field

from msgspec import structs

from sequencer.protocol.host.effects import RespondToSubmission, SubmissionStatus
from sequencer.protocol.items.bundle import ANY_PRICE, Bundle
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import CheckedItem, compute_item_id
from sequencer.protocol.items.outcome import Reason, Status
from sequencer.protocol.primitives import Digest
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.checkers.liveness import OwedProgress
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, SECOND, Scheduler

START_US = 500 * MILLISECOND
STOP_US = 42 * SECOND
"""Users and attackers create transactions between these times. The load outlasts the transient faults."""
RETRY_US = 3 * SECOND
"""The longest time between two attempts. The shortest is a third of this."""
BID_FACTOR = 10


@dataclass(eq=False, slots=True)
class TrackedTransaction:
    """An item that the client sends until `is_pending` returns False."""

    item: bytes
    is_pending: Callable[[], bool]
    is_owed: Callable[[], bool] = lambda: False
    """Whether the network must order the item, given that it is pending. An attacker's items need not be."""


@dataclass(eq=False, slots=True)
class Attempts:
    """The versions of a bundle that `SimulatedClient.commit` has signed."""

    signed: list[SignedBundle] = field(default_factory=list)
    has_committed: bool = False


class SimulatedClient(Observer):
    """Sends to randomly chosen validators and candidates, and lists the transactions that are still owed (I13)."""

    def __init__(
        self,
        scheduler: Scheduler,
        rng: random.Random,
        reference: ReferenceInterpreter,
        check: Callable[[bytes], CheckedItem],
    ) -> None:
        self._scheduler = scheduler
        self._rng = rng
        self._reference = reference
        self._check = check
        self.nodes: Sequence[SimulatedNode] = ()
        self.is_reliable: Callable[[int], bool] = lambda node: False
        """Tells whether a node is bound by what it has accepted: it is correct, keeps its data and restarts."""
        self._request = 0
        self._pending: dict[TrackedTransaction, Digest] = {}
        self._accepted: dict[Digest, int] = {}
        """The reliable node that has accepted each transaction that has not been ordered yet."""
        self._ordered: set[Digest] = set()
        self._admitted: set[Digest] = set()
        self._failed: set[Digest] = set()
        """The bundles that have aborted or were refused for their price."""

    def submit(self, items: Iterable[bytes], node: SimulatedNode | None = None) -> None:
        """Send one request, by default to a random node. It is lost if that node is down."""
        self._request += 1
        (node or self._rng.choice(self.nodes)).submit(self._request, tuple(items))

    def send(self, transactions: Sequence[TrackedTransaction], node: SimulatedNode | None = None) -> None:
        """Submit transactions in one request, and resend them to random nodes until none is pending."""
        if transactions:
            self.submit((transaction.item for transaction in transactions), node)
            self.watch(transactions)

    def watch(self, transactions: Sequence[TrackedTransaction]) -> None:
        """Retry transactions until they are ordered. The caller makes their first submission."""
        for transaction in transactions:
            self._pending[transaction] = compute_item_id(transaction.item, self._check(transaction.item))
        self._scheduler.call_after(self._draw_pause(), self._retry, transactions)

    def describe(self, signed: SignedBundle, *, is_owed: bool) -> TrackedTransaction:
        """Return a bundle as a transaction that is pending until its sequence number is used.

        With `is_owed`, the network must order it once all its predecessors have been ordered.
        """
        bundle = signed.bundle
        return TrackedTransaction(
            item=signed.item_bytes,
            is_pending=lambda: self.get_next_sequence(bundle) <= bundle.sequence,
            is_owed=lambda: is_owed and self.get_next_sequence(bundle) == bundle.sequence,
        )

    def get_next_sequence(self, bundle: Bundle) -> int:
        """Return the first unused sequence number of the bundle's payer and nonce key."""
        return self._reference.sequences.get((bundle.payer, bundle.nonce_key), 0)

    def commit(self, bundle: Bundle, sign: Callable[[Bundle], SignedBundle]) -> Attempts:
        """Send a bundle to all nodes until it commits, with a new sequence number and a higher bid after a failure."""
        attempts = Attempts()
        self._attempt(attempts, bundle, sign)
        return attempts

    def list_obligations(self) -> Iterator[OwedProgress]:
        """Yield the valid transactions that have not been ordered (I13, I22)."""
        for transaction, item_id in self._pending.items():
            if transaction.is_pending() and transaction.is_owed():
                name = item_id.hex()[:8]
                if self._is_accepted(item_id):
                    yield OwedProgress(
                        "I22", f"accepted bundle {name}, which is not final", node=self._accepted[item_id]
                    )
                else:
                    yield OwedProgress("I13", f"bundle {name} is not final")

    def on_response(self, node: SimulatedNode, response: RespondToSubmission) -> None:
        for submission in response.submissions:
            if submission.rejection is not None and submission.rejection.reason is Reason.UNDERPRICED:
                self._failed.add(submission.item_id)
            is_new = submission.status is SubmissionStatus.ACCEPTED and submission.item_id not in self._ordered
            if is_new and self.is_reliable(node.index):
                self._accepted[submission.item_id] = node.index

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        for result in block.results:
            self._ordered.add(result.item_id)
            self._accepted.pop(result.item_id, None)
            if result.status is not Status.INADMISSIBLE:
                self._admitted.add(result.item_id)
        self._failed.update(decision.item_id for decision in block.decisions if decision.status is Status.ABORT)

    def _is_accepted(self, item_id: Digest) -> bool:
        return item_id in self._accepted and self.is_reliable(self._accepted[item_id])

    def _draw_pause(self) -> int:
        return self._rng.randint(RETRY_US // 3, RETRY_US)

    def _retry(self, transactions: Sequence[TrackedTransaction]) -> None:
        pending = []
        items = []
        for transaction in transactions:
            if not transaction.is_pending():
                del self._pending[transaction]
                continue
            pending.append(transaction)
            if not (transaction.is_owed() and self._is_accepted(self._pending[transaction])):
                items.append(transaction.item)
        if items:
            self.submit(items)
        if pending:
            self._scheduler.call_after(self._draw_pause(), self._retry, pending)

    def _attempt(self, attempts: Attempts, bundle: Bundle, sign: Callable[[Bundle], SignedBundle]) -> None:
        if any(signed.id in self._reference.committed for signed in attempts.signed):
            attempts.has_committed = True
            return
        sequence = self.get_next_sequence(bundle)
        is_displaced = bundle.sequence < sequence and bundle.id not in self._admitted
        if not attempts.signed or is_displaced or bundle.id in self._failed:
            max_price = min(BID_FACTOR * bundle.max_price, ANY_PRICE) if attempts.signed else bundle.max_price
            bundle = structs.replace(bundle, sequence=sequence, max_price=max_price)
            attempts.signed.append(sign(bundle))
        if bundle.sequence == sequence:
            for node in self.nodes:
                self.submit((attempts.signed[-1].item_bytes,), node)
        self._scheduler.call_after(self._draw_pause(), self._attempt, attempts, bundle, sign)
