"""The ordinary users of a simulated network, who submit a random workload.

Some transactions go to two validators at once, and sequence numbers must ensure that each takes effect only once. Users
also submit when a closing block is proposed, which leaves batches unordered when the epoch ends (E5d).
"""

import random
from collections.abc import Callable

from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.host.peer_messages import PeerMessage
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import CheckedItem
from sequencer.protocol.primitives import Digest
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.client import START_US, STOP_US, SimulatedClient
from sequencer.testing.simulation.encryption import EncryptingClients
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, SECOND, Scheduler
from sequencer.testing.simulation.workload import FOREVER, Workload

INTERVAL_US = 2_600 * MILLISECOND
"""The mean time between submissions, before the cap below applies."""
MAX_INTERVAL_US = 5 * SECOND
MAX_SUBMISSION_ITEMS = 13
"""The maximum number of items in a first submission. Runs with executors use half, as their items cost more."""
DUPLICATE_SHARE = 0.15
"""The fraction of submissions that are sent twice."""


class Users(Observer):
    """Creates the workload of one run, and remembers its bundles for the checkers."""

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
        self._client: SimulatedClient | None = None
        self._closing_epoch = -1
        self.submissions = 0
        """The number of times that the users have sent new transactions."""
        self.max_submissions: int | None = None

    def start(self, client: SimulatedClient) -> None:
        """Schedule the first submission."""
        self._client = client
        self._scheduler.call_at(START_US, self._submit_next, client)
        if self._encrypting is not None:
            self._encrypting.start(client.nodes, self._register, STOP_US)

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        if isinstance(message, Proposal) and message.header.is_closing and message.header.epoch > self._closing_epoch:
            self._closing_epoch = message.header.epoch
            if self._client is not None and self._scheduler.now_us <= STOP_US:
                self._scheduler.call_after(1, self._client.submit, (self.make_item(), self.make_item()))

    def get_marker(self, bundle_id: Digest) -> str | None:
        """Return the key that each of the bundle's legs sets, unless another bundle writes it too."""
        bundle = self.bundles.get(bundle_id)
        marker = None if bundle is None or bundle.is_system else _find_marker(bundle)
        if marker is not None and len(self._markers[marker]) == 1:
            return marker
        return None

    def _submit_next(self, client: SimulatedClient) -> None:
        if self._scheduler.now_us > STOP_US or self.submissions == self.max_submissions:
            return
        self.submissions += 1
        limit = MAX_SUBMISSION_ITEMS // (2 if self._history.genesis.item_rules.executor_sets else 1)
        items = tuple(self.make_item() for _ in range(self._rng.randint(1, limit)))
        client.submit(items)
        if self._rng.random() < DUPLICATE_SHARE:
            client.submit(items)
        wait_us = min(int(self._rng.expovariate(1.0) * INTERVAL_US) + 1, MAX_INTERVAL_US)
        self._scheduler.call_after(wait_us, self._submit_next, client)

    def make_item(self) -> bytes:
        """Return a new transaction, which the client resends until it is final if it must be included."""
        item = self.workload.make_item(max(self._history.log, default=0))
        checked = self._check(item)
        if isinstance(checked, SignedBundle):
            self._register(checked.bundle)
            if self._encrypting is not None:
                checked = self._encrypting.maybe_encrypt(checked)
                item = checked.item_bytes
                self._register(checked.bundle)
            if self._client is not None and self._must_be_included(checked.bundle):
                self._client.watch([self._client.describe(checked, is_owed=True)])
        return item

    def _register(self, bundle: Bundle) -> None:
        self.bundles[bundle.id] = bundle
        self._markers.setdefault(_find_marker(bundle), set()).add(bundle.id)

    def _must_be_included(self, bundle: Bundle) -> bool:
        """Return whether the bundle is funded and never expires, so the network must eventually include it."""
        is_open = bundle.valid_from == 0 and bundle.valid_until >= FOREVER
        return is_open and self._reference.fee_balances.get(bundle.payer, 0) > 0


def _find_marker(bundle: Bundle) -> str:
    """Return the marker key, which the first operation of every leg sets."""
    return str(bundle.legs[0].operations[0].arguments[0])
