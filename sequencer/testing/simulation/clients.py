"""Simulated clients that submit a random workload to the validators.

Like the SDK, the clients resend a transaction that is not final after `RETRY_US`. Some transactions also go to two
validators at once. Sequence numbers must ensure that each transaction takes effect only once.

Clients do not resend a transaction that a reliable validator has accepted until it has been ordered, so that its loss
is noticed. They also submit when a closing block is proposed, which leaves batches unordered when the epoch ends (E5).
"""

from __future__ import annotations

import random
from collections.abc import Callable, Container, Sequence

from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.host.effects import RespondToSubmission, SubmissionStatus
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.item import CheckedItem, SignedBundle
from sequencer.protocol.primitives import Digest
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.encryption import EncryptingClients
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import HEAL_US, MILLISECOND, SECOND, Scheduler
from sequencer.testing.simulation.workload import FOREVER, Workload

START_US = 500 * MILLISECOND
STOP_US = 42 * SECOND
"""Clients create no transactions after this time, so that all of them can become final before the run ends."""
INTERVAL_US = 2_600 * MILLISECOND
"""The mean time between submissions, before the caps below apply."""
MAX_INTERVAL_US = 5 * SECOND
MAX_HEALED_INTERVAL_US = 2_500 * MILLISECOND
"""The cap once all faults have ended. The liveness check (I12) expects a block rate that needs traffic."""
MAX_SUBMISSION_ITEMS = 13
"""The maximum number of items in a first submission. Runs with executors use half, as their items cost more."""
LAST_IDLE_US = HEAL_US - MAX_HEALED_INTERVAL_US
"""The time from which the lower cap applies."""
RETRY_US = 3 * SECOND
MAX_RETRY_ITEMS = 64
"""The maximum number of items in one retry request."""
DUPLICATE_SHARE = 0.15
"""The fraction of submissions that are sent twice."""


class Clients(Observer):
    """All clients of one run and their unconfirmed transactions."""

    sent_types = (Proposal,)

    def __init__(
        self,
        scheduler: Scheduler,
        rng: random.Random,
        workload: Workload,
        history: RunHistory,
        check: Callable[[bytes], CheckedItem],
        reference: ReferenceInterpreter,
        encrypting: EncryptingClients | None = None,
    ) -> None:
        self.bundles: dict[Digest, Bundle] = {}
        """Every well-formed bundle that was submitted, by id."""
        self._markers: dict[str, set[Digest]] = {}
        """The ids of the bundles that write each marker key."""
        self._scheduler = scheduler
        self._rng = rng
        self.workload = workload
        self._history = history
        self._check = check
        self._reference = reference
        self._encrypting = encrypting
        self._nodes: Sequence[SimulatedNode] = ()
        self._unconfirmed: dict[Digest, tuple[Bundle, bytes]] = {}
        self._request = 0
        self._reliable: Container[int] = ()
        self._accepted: dict[Digest, int] = {}
        """The node that accepted each transaction that has not been ordered yet."""
        self._ordered: set[Digest] = set()
        self._closing_epoch = -1
        self.submissions = 0
        """The number of times that the clients have sent new transactions."""
        self.max_submissions: int | None = None

    def start(self, nodes: Sequence[SimulatedNode], reliable: Container[int] = ()) -> None:
        """Schedule the first submission and the first retry. The `reliable` nodes never lose synced data."""
        self._nodes, self._reliable = nodes, reliable
        self._scheduler.call_at(START_US, self._submit_next)
        self._scheduler.call_at(START_US + RETRY_US, self._retry)
        if self._encrypting is not None:
            self._encrypting.start(nodes, self._register, STOP_US)

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        if isinstance(message, Proposal) and message.header.is_closing and message.header.epoch > self._closing_epoch:
            self._closing_epoch = message.header.epoch
            if self._nodes and self._scheduler.now_us <= STOP_US:
                self._scheduler.call_after(1, self._submit, (self.make_item(), self.make_item()))

    def on_response(self, node: SimulatedNode, response: RespondToSubmission) -> None:
        for each in response.submissions if node.index in self._reliable else ():
            if each.status is SubmissionStatus.ACCEPTED and each.item_id not in self._ordered:
                self._accepted[each.item_id] = node.index

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        for result in block.results:
            self._ordered.add(result.item_id)
            self._accepted.pop(result.item_id, None)

    def get_marker(self, bundle_id: Digest) -> str | None:
        """Return the key that each of the bundle's legs sets, unless another bundle writes it too."""
        bundle = self.bundles.get(bundle_id)
        marker = None if bundle is None or bundle.is_system else _find_marker(bundle)
        return marker if marker is not None and len(self._markers[marker]) == 1 else None

    def check_end(self) -> None:
        """Report each valid transaction with its payer's next sequence number that never became final (I13)."""
        for bundle_id, (bundle, _) in self._unconfirmed.items():
            if bundle.sequence == self._get_next_sequence(bundle):
                detail = f"bundle {bundle_id.hex()[:8]} never became final"
                if bundle_id in self._accepted:
                    self._history.report("I22", 0, self._accepted[bundle_id], f"{detail} although it was accepted")
                else:
                    self._history.report("I13", 0, -1, detail)
                return

    def _get_next_sequence(self, bundle: Bundle) -> int:
        return self._reference.sequences.get((bundle.payer, bundle.nonce_key), 0)

    def _submit_next(self) -> None:
        if self._scheduler.now_us > STOP_US or self.submissions == self.max_submissions:
            return
        self.submissions += 1
        limit = MAX_SUBMISSION_ITEMS // (2 if self._history.genesis.item_rules.executor_sets else 1)
        items = tuple(self.make_item() for _ in range(self._rng.randint(1, limit)))
        self._submit(items)
        if self._rng.random() < DUPLICATE_SHARE:
            self._submit(items)
        longest_us = MAX_INTERVAL_US if self._scheduler.now_us < LAST_IDLE_US else MAX_HEALED_INTERVAL_US
        wait_us = min(int(self._rng.expovariate(1.0) * INTERVAL_US) + 1, longest_us)
        self._scheduler.call_after(wait_us, self._submit_next)

    def make_item(self) -> bytes:
        """Return a new transaction, which the clients resend until it is final if it must be included."""
        item = self.workload.make_item(max(self._history.log, default=0))
        checked = self._check(item)
        if isinstance(checked, SignedBundle):
            self._register(checked.bundle)
            if self._encrypting is not None:
                checked = self._encrypting.maybe_encrypt(checked)
                item = checked.item_bytes
                self._register(checked.bundle)
            if self._must_be_included(checked.bundle):
                self._unconfirmed[checked.id] = (checked.bundle, item)
        return item

    def _register(self, bundle: Bundle) -> None:
        self.bundles[bundle.id] = bundle
        self._markers.setdefault(_find_marker(bundle), set()).add(bundle.id)

    def _must_be_included(self, bundle: Bundle) -> bool:
        """Return whether the bundle is funded and never expires, so the network must eventually include it."""
        is_open = bundle.valid_from == 0 and bundle.valid_until >= FOREVER
        return is_open and self._reference.fee_balances.get(bundle.payer, 0) > 0

    def _retry(self) -> None:
        """Drop the transactions that are final and resend the others to random validators."""
        self._unconfirmed = {
            bundle_id: (bundle, item)
            for bundle_id, (bundle, item) in self._unconfirmed.items()
            if bundle.sequence >= self._get_next_sequence(bundle)
        }
        items = tuple(item for bundle_id, (_, item) in self._unconfirmed.items() if bundle_id not in self._accepted)
        for start in range(0, len(items), MAX_RETRY_ITEMS):
            self._submit(items[start : start + MAX_RETRY_ITEMS])
        self._scheduler.call_after(RETRY_US, self._retry)

    def _submit(self, items: tuple[bytes, ...]) -> None:
        self._request += 1
        self._nodes[self._rng.randrange(len(self._nodes))].submit(self._request, items)


def _find_marker(bundle: Bundle) -> str:
    """Return the marker key, which the first operation of every leg sets."""
    return str(bundle.legs[0].operations[0].arguments[0])
