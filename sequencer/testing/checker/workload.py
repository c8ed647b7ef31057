"""Sign and submit the bundles that the checker verifies.

Each request goes to one node, and has bundles on one group of rollups. The groups take turns, and cover every kind of
rollup and mixed bundles. Every other request of a group has several bundles of a contest. The remaining ones have a
single bundle that nothing can refuse, whose commit shows progress. One request in three is encrypted, except for
wrappers.

A bundle of a contest may depend on the previous one, or on items whose outcome is known. A single bundle may be padded
to one of the `sizes`, or be accompanied by a *dependent* on an embedded rollup. The dependent shares no key with other
bundles, so it holds up none of them while it waits.

The first request to a validator also has the bundles of `predictions`, which then recur at intervals.

The workload spends from the devnet's `load` accounts and from `LOAD_KEYS`. Each sequence of an account has one
undecided bundle, or a pair that is sent in the wrong order, so a stalled chain bounds the backlog.
"""

import math
import random
import secrets
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import accumulate, cycle, islice
from pathlib import Path

from sequencer.api.contracts import compute_create2_address
from sequencer.api.encoding import to_hex
from sequencer.api.keys import read_key
from sequencer.execution.atomicity.versions import has_versions
from sequencer.execution.extensions.secured_rollups.segments import MAX_UNPROVEN_STEPS
from sequencer.node.http.limits import RpcLimits
from sequencer.ordering.mempool.queues import MAX_AGE_MS
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.codec import decode
from sequencer.protocol.committee import Committee, Validators, make_committee
from sequencer.protocol.crypto.pvss import Recipients
from sequencer.protocol.ethereum.state import make_account_key
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES
from sequencer.protocol.items.bundle import AccessMode, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.encrypted_bundle import make_encrypted_bundle
from sequencer.protocol.items.transfer import list_sends
from sequencer.protocol.primitives import Address
from sequencer.protocol.share_allocation import allocate_shares
from sequencer.sdk.builder import Account, operation, sign_bundle
from sequencer.testing import ledger
from sequencer.testing.checker.client_rollups import read_commands
from sequencer.testing.checker.contests import BundleDraft, Contests, is_opaque
from sequencer.testing.checker.external_state import MARKERS_PER_RECIPIENT, make_marker_key
from sequencer.testing.checker.model import BuiltinLeg, ModelBundle, OpaqueLeg
from sequencer.testing.checker.predictions import Pair, add_action, get_series, list_pairs
from sequencer.testing.checker.sizes import BOUNDARY_SIZES, list_bulk_sizes, make_padding
from sequencer.testing.devnet.accounts import LOAD_ASSET, LOAD_KEYS
from sequencer.testing.devnet.assumptions import Promises
from sequencer.testing.devnet.ready import Ready
from sequencer.testing.devnet.traffic.legs import Draft, Legs, Mark, make_creations, takes_one_payment
from sequencer.testing.devnet.traffic.signer import EthereumSender, TrafficItem, TrafficPayer, TrafficSigner
from sequencer.testing.invariants import ObservedChain, ObservedDecision
from sequencer.testing.rpc import CallError, call

ROUNDS = 12
"""The requests of a group repeat their pattern of contests, encryption and gaps after this many rounds."""
FAILURE_PATTERNS = ((True, False, False), (False, True, False), (True, False, True), (False, False, True))
"""Which of the competing bundles of one request are meant to fail."""
DEPENDENCY_PATTERN = (True, False, False, False)
"""How often such a bundle depends on the previous one, and how often on items whose outcome is known."""
RECENT_DELIVERIES = 8
"""The number of transfers whose delivery the workload awaits, so that a later bundle can depend on one."""
DEPENDENT_ROUNDS = (5, 7, 11)
"""The rounds in which a single bundle has a dependent."""
DEPENDENT_FORMS = ("waits", "waits", "may not wait", "comes first")
GOSSIPED_SIZES = (None, *BOUNDARY_SIZES)
DIRECT_SIZES = (None, None, None, None, *GOSSIPED_SIZES)
"""The sizes of single bundles, where None means no padding. Fewer nodes gossip, so they get padded ones more often."""
FIRST_BULK_REQUEST = 40
BULK_PERIOD = 400
"""After this many requests each, one validator and one other node get a bulk request."""
PREDICTION_PERIOD = 100
"""After this many requests, the executors of a pair of rollups are made to predict wrongly again."""
EARLY_PERIOD = 8
"""After this many requests, a node that gossips gets a bundle that early verdicts can decide."""
MAX_BACKLOG_FOR_EARLY = 32
"""With more undecided bundles, executors are too busy for early verdicts, so such a bundle would only add load."""
MAX_REQUEST_BYTES = RpcLimits().max_body_bytes
ITEM_FRAMING_BYTES = 128
"""An upper bound on what a request needs for each item, apart from its hexadecimal digits."""
ENCRYPTED_ROUNDS = range(1, ROUNDS, 3)
MAX_PENDING_PAYMENTS = 4
"""The undecided bundles on a validity rollup, which admits fewer than the checker would send."""
MAX_PAYMENTS = 3 * MAX_UNPROVEN_STEPS // 4
"""All bundles of a run on a validity rollup, which stops admitting them if nobody runs a prover."""
RESEND_SECONDS = 2.0
GAP_ROUND = 3
GAP_SECONDS = 5.0
"""In that round, a bundle overtakes its predecessor by this long, so that a node must hold it."""
MAX_HELD_SECONDS = MAX_AGE_MS / 1_000
"""The time after which a node may evict a bundle that it holds (O8)."""
GETH_START_SECONDS = 30.0
MAX_UNCONNECTED_BUNDLES = 16
"""The undecided bundles at a node that cannot get them ordered. Each occupies a payer that the other nodes need."""
MAX_BLOCKED_SENDERS = len(LOAD_KEYS) // 4
"""The Ethereum accounts that may wait for stopped rollups alone. A bundle on a single rollup has no deadline."""
RESERVED_SENDERS = len(LOAD_KEYS) // 3
"""The Ethereum accounts that competing bundles leave to those which show progress."""


@dataclass(slots=True)
class ChaosBundle:
    """A signed bundle and what became of it. Times are values of `time.monotonic`."""

    group: str
    """The rollups that the bundle touches, such as "alpha+beta"."""
    bundle: ModelBundle
    marker: str
    """The key that it writes on each of its rollups, and that no other bundle writes."""
    item: bytes
    release: Callable[[ObservedDecision], None]
    """Makes the payer's next sequence number available."""
    encrypted_id: str | None = None
    """Set if `item` is an encrypted bundle. `bundle` is then its plaintext."""
    hashes: dict[str, str] = field(default_factory=dict)
    """For a wrapper, the hash of a transaction on each of its Ethereum rollups."""
    deliveries: list[str] = field(default_factory=list)
    """The ids of the transfers that it sends if it commits."""
    is_bulk: bool = False
    """Whether it belongs to a bulk request."""
    has_gap: bool = False
    """Whether it belongs to a pair that is sent in the wrong order, so that its latency means nothing."""
    sent_at: float = 0.0
    resend_at: float = math.inf
    """The earliest time of the next attempt. There is none while a request is under way."""
    recipients: list[str] = field(default_factory=list)
    """The nodes to which it has been sent."""
    refused_by: str | None = None
    """The node that has rejected the latest attempt."""
    last_error: str = ""
    accepted_by: str | None = None
    is_held: bool = False
    """Whether that node only held it."""
    may_be_evicted: bool = False
    """Whether a fault has kept that node from passing it on."""
    decided_at: float | None = None
    decision: ObservedDecision | None = None

    @property
    def latency_seconds(self) -> float | None:
        """The time until the checker saw its decision, or None if it is undecided or was delayed on purpose."""
        return None if self.decided_at is None or self.has_gap else self.decided_at - self.sent_at

    @property
    def has_timed_out(self) -> bool:
        return self.decision is not None and self.decision.reason.startswith("TIMEOUT")


class ChaosWorkload:
    """The bundles of one run. Its methods may be called from several threads."""

    def __init__(self, ready: Ready, url: str, untrusted: Collection[str] = ()) -> None:
        """Continue from the sequence numbers at `url`. No leg takes an output from one of the `untrusted` rollups.

        Raises:
            LocalError: No rollup has a supported VM.
        """
        self.genesis = Genesis.from_bytes(Path(ready["genesis"]).read_bytes())
        self.submissions: list[ChaosBundle] = []
        self._pending: dict[str, ChaosBundle] = {}
        self._decided: dict[str, str] = {}
        """The ids of the "first commit", and of the latest "commit", "abort" and "delivery"."""
        self._deliveries: deque[str] = deque(maxlen=RECENT_DELIVERIES)
        self.has_limited_links = False
        """Whether a fault limits a node's throughput, so that a bulk request would exceed the assumptions."""
        self._validators = {node["name"] for node in ready["validators"]}
        self._requests = 0
        self._next_bulk_requests = {"direct": FIRST_BULK_REQUEST, "gossiped": FIRST_BULK_REQUEST}
        self._payments: Counter[str] = Counter()
        self._lock = threading.Lock()
        self.client_commands = read_commands(ready)
        self.ledgers = [name for name, command in self.client_commands.items() if command.endswith(ledger.__name__)]
        """The client rollups that run the test ledger, whose transactions are known."""
        self._legs = Legs(self.genesis, self.ledgers)
        self._embedded_rollups = [rollup for rollup in self._legs.rollups if not rollup.is_external]
        """These get the dependents and the bulk requests. With 300 ms of delay, the other bundles already need nearly
        all the verdicts that validators may await at once (O12)."""
        self.skipped_rollups = [rollup for rollup in self.genesis.rollups if rollup not in self._legs.rollups]
        """The plug-ins and client rollups for which no legs can be made."""
        self.native_rollups = [rollup for rollup in self.genesis.rollups if rollup.has_operations]
        """The rollups with named operations, including plug-ins without load, to which users can move assets."""
        self.evm_rollups = [rollup for rollup in self.genesis.rollups if rollup.is_embedded_evm]
        self.external_chains = [rollup for rollup in self.genesis.rollups if rollup.is_external_ethereum]
        self.geth_recipients: list[str] = []
        self._marker_bits = cycle(range(MARKERS_PER_RECIPIENT))
        self.groups = {_name_group(group): group for group in self._legs.groups}
        self._gap_group = next((name for name, group in self.groups.items() if any(map(_allows_gap, group))), None)
        """The group in whose turn a bundle overtakes its predecessor."""
        self.pairs = list_pairs(self._legs.rollups, untrusted)
        """The rollups that together get the bundles which force a wrong prediction."""
        self._next_series_requests = [0] * len(self.pairs)
        self._early_rollups = [rollup for rollup in self._legs.rollups if has_versions(rollup.supports)]
        self._next_early_request = 0
        self._promises = Promises(frozenset(), frozenset(), frozenset())
        """What the network owes at present."""
        self._contests = Contests(self._legs, random.Random(secrets.token_bytes()), untrusted)
        self._turns = cycle([(name, number) for number in range(ROUNDS) for name in self.groups])
        self._recipients: dict[int, Recipients] = {}
        """The recipients of encrypted bundles in the current and the next epoch, by epoch."""
        self._add_recipients(self.genesis.committee)
        self._refresh_at = 0.0
        self._signer = TrafficSigner(self.genesis, call(url, "seq_status")["height"])
        self._nonce_keys: deque[TrafficPayer] = deque()
        for entry in ready["accounts"]:
            if entry["name"].startswith("load"):
                payer = Account(read_key(Path(entry["key_file"])))
                sequences = call(url, "seq_getAccount", address=entry["address"])["pending_sequences"]
                self._nonce_keys += [
                    TrafficPayer(payer, nonce_key, int(sequence)) for nonce_key, sequence in enumerate(sequences)
                ]
        self._senders = deque(map(EthereumSender, LOAD_KEYS))
        self.evm_senders = [to_hex(sender.address) for sender in self._senders]
        executors = {node["rollup"]: node["rpc"] for node in ready["executors"]}
        for rollup in (*self.evm_rollups, *self.external_chains):
            endpoint = f"{executors.get(rollup.name, url)}/evm/{rollup.name}"
            for sender in self._senders:
                sender.nonces[rollup.chain_id] = _read_nonce(endpoint, to_hex(sender.address))

    @property
    def pending(self) -> list[ChaosBundle]:
        """The bundles that have been sent and are not decided."""
        with self._lock:
            return list(self._pending.values())

    def is_finished(self, rollup: str) -> bool:
        """Return whether a rollup gets no further bundles."""
        return self._payments[rollup] >= MAX_PAYMENTS

    @property
    def rollups(self) -> set[str]:
        """The names of the rollups that get bundles."""
        return {rollup.name for rollup in self._legs.rollups}

    @property
    def is_exhausted(self) -> bool:
        """Whether the workload has sent all the bundles that its rollups admit."""
        return all(map(self.is_finished, self.rollups))

    def list_rollups_without_commit(self, submissions: Iterable[ChaosBundle], ignored: Collection[str]) -> list[str]:
        """Return the rollups on which none of these bundles has committed, except those that get no further ones."""
        missing = self.rollups.difference(ignored)
        for submission in submissions:
            if submission.decision and submission.decision.is_committed:
                missing.difference_update(submission.bundle.rollups)
        return sorted(name for name in missing if not self.is_finished(name))

    def send_next(self, node: str, url: str) -> None:
        """Sign and submit a request for the next group of rollups. Raise `CallError` if the submission fails.

        It has fewer bundles if no payer or sender is free, or if the node or a validity rollup has reached a limit.
        """
        self._refresh_recipients(url)
        with self._lock:
            due = [*self._sign_due_series(node), *self._sign_due_early(node)]
            name, number = next(self._turns)
            group = [rollup for rollup in self.groups[name] if not self.is_finished(rollup.name)] or self.groups[name]
            if number % 2 == 0:
                submissions = self._sign_competing(node, group, number)
            elif number == GAP_ROUND and name == self._gap_group:
                submissions = self._sign_gap(node, list(filter(_allows_gap, group)))
            else:
                submissions = self._sign_independent(node, group, number)
            self._requests += 1
            submissions = [*due, *self._sign_bulk(node), *submissions]
        _submit(submissions, node, url)

    def _sign_due_series(self, node: str) -> list[ChaosBundle]:
        """Sign the bundles that force a wrong prediction, for each pair whose turn has come and that has room.

        Only a validator gets them, because gossip could change their order or spread them over several blocks.
        """
        if node not in self._validators or node not in self._promises.connected:
            return []
        submissions = []
        for index, pair in enumerate(self.pairs):
            is_due = self._requests >= self._next_series_requests[index]
            is_running = self._promises.stopped_rollups.isdisjoint(rollup.name for rollup in pair)
            count = len(get_series(pair))
            if is_due and is_running and self._has_room(node, [*pair], reserved_senders=RESERVED_SENDERS, count=count):
                self._next_series_requests[index] = self._requests + PREDICTION_PERIOD
                submissions += self._sign_series(pair)
        return submissions

    def _sign_due_early(self, node: str) -> list[ChaosBundle]:
        """Sign a small bundle that declares its key on an external rollup, if one is due and the node gossips.

        The other bundles rarely get early verdicts, because most are contended, encrypted or large (A14n).
        """
        if node in self._validators or self._requests < self._next_early_request:
            return []
        if len(self._pending) > MAX_BACKLOG_FOR_EARLY:
            return []
        if not (candidates := list(filter(self._owes_commits, self._early_rollups))):
            return []
        external = self._contests.choose("early rollup", candidates)
        partners = [*filter(self._contests.has_conditions, self._embedded_rollups), *candidates]
        rollups = [*islice((rollup for rollup in partners if rollup is not external), 1), external]
        if not self._has_room(node, rollups, reserved_senders=0):
            return []
        self._next_early_request = self._requests + EARLY_PERIOD
        payer = self._nonce_keys.popleft()
        mark = Mark.draw()
        draft = BundleDraft(payer.account.address, mark.key)
        access = ((mark.key, AccessMode.WRITE),)
        draft.legs += [Leg(rollup.id, draft.payer, (), (operation("set", mark.key, 1),), access) for rollup in rollups]
        return [self._sign(draft, rollups, payer, number=0)]

    def _sign_series(self, pair: Pair) -> list[ChaosBundle]:
        rollups = list(pair)
        marked = [rollup for rollup in rollups if not takes_one_payment(rollup)]
        shared = Mark.draw()
        submissions = []
        for actions in get_series(pair):
            payer = self._nonce_keys.popleft()
            draft = self._draft(marked, payer.account.address, is_wrapper=_needs_wrapper(rollups))
            for rollup, action in zip(rollups, actions, strict=True):
                add_action(draft, self._legs, rollup, action=action, shared=shared)
            submissions.append(self._sign(draft, rollups, payer, number=0))
        return submissions

    def _sign_competing(self, node: str, group: list[Rollup], number: int) -> list[ChaosBundle]:
        """Sign bundles of the current contest. They travel together, so that they are undecided at the same time."""
        submissions: list[ChaosBundle] = []
        for should_fail in self._contests.choose("failures", FAILURE_PATTERNS):
            rollups = self._contests.choose_rollups(group)
            unconditional = [rollup for rollup in rollups if not self._contests.has_conditions(rollup)]
            if not self._has_room(node, rollups, reserved_senders=RESERVED_SENDERS):
                break
            payer = self._nonce_keys.popleft()
            draft = self._draft(unconditional, payer.account.address, is_wrapper=_needs_wrapper(rollups))
            if _can_depend(rollups):
                self._add_dependencies(draft, rollups, earlier=submissions, should_fail=should_fail)
            self._contests.add_legs(draft, rollups, should_fail=should_fail and not draft.has_failed_dependency)
            submissions.append(self._sign(draft, rollups, payer, number))
            submissions[-1].recipients.append(node)
        return submissions

    def _add_dependencies(
        self, draft: BundleDraft, rollups: list[Rollup], *, earlier: Sequence[ChaosBundle], should_fail: bool
    ) -> None:
        """Let some bundles of a contest depend on the previous one of their request, and some on decided items."""
        # A dependency on further rollups could make the bundle wait for a stopped one.
        names = {rollup.name for rollup in rollups}
        may_follow = bool(earlier) and names.issuperset(earlier[-1].bundle.rollups)
        if may_follow and self._contests.choose(f"previous bundle, {should_fail}", DEPENDENCY_PATTERN):
            draft.dependencies.append(earlier[-1].bundle.id)
        if not {"commit", "abort"} <= self._decided.keys():
            return
        if self._contests.choose(f"decided items, {should_fail}", DEPENDENCY_PATTERN):
            draft.dependencies += self._draw_failed_items() if should_fail else self._draw_committed_items()
            draft.has_failed_dependency = should_fail

    def _draw_committed_items(self) -> list[str]:
        """Return the ids of committed items. In a long run, the first commit becomes too old (A16)."""
        latest = self._decided["commit"]
        delivery = self._decided.get("delivery", latest)
        choices = ([self._decided["first commit"]], [delivery], [latest, delivery, latest])
        return self._contests.choose("committed items", choices)

    def _draw_failed_items(self) -> list[str]:
        """Return ids of which at least one has failed. The outcome must name the first of those."""
        committed = self._decided["commit"]
        aborted = self._decided["abort"]
        unknown = to_hex(secrets.token_bytes(32))
        choices = ([aborted], [unknown], [committed, aborted, unknown], [unknown, aborted, committed])
        return self._contests.choose("failed items", choices)

    def _sign_independent(self, node: str, group: list[Rollup], number: int) -> list[ChaosBundle]:
        """Sign a bundle that must commit. It has only the rollups that owe commits, so that they can show progress."""
        rollups = [rollup for rollup in group if self._owes_commits(rollup)] or group
        if not self._has_room(node, rollups, reserved_senders=0):
            return []
        submission = self._sign_marked(node, rollups, self._nonce_keys.popleft(), number)
        if number in DEPENDENT_ROUNDS:
            return self._add_dependent(node, submission, number)
        return [submission]

    def _owes_commits(self, rollup: Rollup) -> bool:
        may_time_out = rollup.is_external and self._promises.slow_link_ms > 0
        return not may_time_out and rollup.name not in self._promises.stopped_rollups

    def _sign_gap(self, node: str, rollups: list[Rollup]) -> list[ChaosBundle]:
        """Sign two bundles of one sequence, and return the second. The first is sent `GAP_SECONDS` later."""
        if not self._has_room(node, rollups, reserved_senders=0):
            return []
        payer = self._nonce_keys.popleft()
        first = self._sign_marked(node, rollups, payer, GAP_ROUND)
        successor = self._sign_marked(node, rollups, payer.advance(), GAP_ROUND)
        successor.has_gap = True
        first.has_gap = True
        first.resend_at = first.sent_at + GAP_SECONDS
        first.release = lambda decision: None
        return [successor]

    def _sign_marked(self, node: str, rollups: list[Rollup], payer: TrafficPayer, number: int) -> ChaosBundle:
        """Sign a bundle that nothing can refuse, and that may be padded."""
        draft = self._draft(rollups, payer.account.address, is_wrapper=_needs_wrapper(rollups))
        if number not in ENCRYPTED_ROUNDS and self._can_pad(rollups):
            sizes = DIRECT_SIZES if node in self._validators else GOSSIPED_SIZES
            if size := self._contests.choose("size", sizes):
                self._pad(draft, rollups, payer, size)
        return self._sign(draft, rollups, payer, number)

    def _add_dependent(self, node: str, required: ChaosBundle, number: int) -> list[ChaosBundle]:
        """Return a request with a bundle and, if there is room, another one that depends on it."""
        candidates = list(filter(self._contests.has_conditions, self._embedded_rollups))
        if not candidates or not self._promises.stopped_rollups.isdisjoint(required.bundle.rollups):
            return [required]
        rollups = [self._contests.choose(f"rollup after {required.group}", candidates)]
        if not self._has_room(node, rollups, reserved_senders=0):
            return [required]
        form = self._contests.choose(f"dependent of {required.group}", DEPENDENT_FORMS)
        payer = self._nonce_keys.popleft()
        draft = self._draft(rollups, payer.account.address, is_wrapper=False)
        draft.dependencies.append(required.bundle.id)
        draft.no_wait = form == "may not wait"
        dependent = self._sign(draft, rollups, payer, number)
        return [dependent, required] if form == "comes first" else [required, dependent]

    def _sign_bulk(self, node: str) -> list[ChaosBundle]:
        """Sign the bundles of a bulk request if one is due at this kind of node, and otherwise none."""
        route = "direct" if node in self._validators else "gossiped"
        is_due = self._requests >= self._next_bulk_requests[route]
        if not is_due or self.has_limited_links or node not in self._promises.connected:
            return []
        rollups = [rollup for rollup in self._embedded_rollups if self._can_pad([rollup])][:1]
        sizes = list_bulk_sizes(self.genesis.parameters)
        if not rollups or len(self._nonce_keys) < len(sizes):
            return []
        self._next_bulk_requests[route] = self._requests + BULK_PERIOD
        submissions = []
        for size in sizes:
            payer = self._nonce_keys.popleft()
            draft = self._draft(rollups, payer.account.address, is_wrapper=False)
            self._pad(draft, rollups, payer, size)
            submission = self._sign(draft, rollups, payer, number=0)
            submission.is_bulk = True
            submissions.append(submission)
        return submissions

    def _can_pad(self, rollups: list[Rollup]) -> bool:
        """Return whether a bundle on these rollups can be padded. On a secured rollup, its size would use up gas."""
        if _needs_sender(rollups) or any(rollup.is_secured for rollup in rollups):
            return False
        return any(map(self._contests.has_conditions, rollups))

    def _pad(self, draft: BundleDraft, rollups: list[Rollup], payer: TrafficPayer, size: int) -> None:
        """Add a leg with which a draft without dependencies has `size` bytes once it is signed."""
        rollup = next(filter(self._contests.has_conditions, rollups))

        def add_leg(operations: tuple[Operation, ...]) -> list[Draft]:
            return [*draft.legs, Leg(rollup.id, draft.payer, (), operations, None)]

        def measure(operations: tuple[Operation, ...]) -> int:
            return len(self._signer.sign(add_leg(operations), payer).item.item_bytes)

        draft.legs = add_leg(make_padding(f"{draft.marker}/padding", size, measure))

    def _has_room(self, node: str, rollups: list[Rollup], *, reserved_senders: int, count: int = 1) -> bool:
        """Return whether a node may get `count` further bundles on these rollups."""
        if len(self._nonce_keys) < count or self._is_full(node, rollups):
            return False
        if _needs_sender(rollups) and (len(self._senders) < reserved_senders + count or self._blocks_senders(rollups)):
            return False
        for rollup in filter(takes_one_payment, rollups):
            payments = sum(rollup.name in pending.bundle.rollups for pending in self._pending.values())
            if payments + count > MAX_PENDING_PAYMENTS or self.is_finished(rollup.name):
                return False
        return True

    def _blocks_senders(self, rollups: list[Rollup]) -> bool:
        """Return whether these rollups are all stopped, and such bundles have their share of the Ethereum accounts."""
        stopped = self._promises.stopped_rollups
        if not stopped.issuperset(rollup.name for rollup in rollups):
            return False
        blocked = [sent for sent in self._pending.values() if sent.hashes and stopped.issuperset(sent.bundle.rollups)]
        return len(blocked) >= MAX_BLOCKED_SENDERS

    def _is_full(self, node: str, rollups: list[Rollup]) -> bool:
        """Return whether an unconnected node has its share of the payers. Ethereum accounts are the scarcest."""
        if node in self._promises.connected or not self._promises.has_quorum:
            return False
        count = sum(pending.recipients[-1:] == [node] for pending in self._pending.values())
        is_scarce = _needs_sender(rollups) or any(map(takes_one_payment, rollups))
        return count >= (1 if is_scarce else MAX_UNCONNECTED_BUNDLES)

    def resend(self, node: str, url: str) -> None:
        """Submit the earlier bundles that a node should get now. Raise `CallError` if that fails."""
        with self._lock:
            due = [submission for submission in self._pending.values() if self._is_due(submission, node)]
            for submission in due:
                submission.resend_at = math.inf
        _submit(due, node, url)

    def _is_due(self, submission: ChaosBundle, node: str) -> bool:
        """Return whether to send a bundle again, which must not conceal that a node has failed to pass it on.

        A bundle goes to another node only if the previous one did not answer, or rejected it during a fault. One that
        was acknowledged is not sent again, unless a fault has lasted so long that its node may have evicted it (O5).
        """
        if time.monotonic() < submission.resend_at:
            return False
        if submission.accepted_by is None:
            return submission.refused_by == node or submission.refused_by not in self._promises.connected
        is_old = time.monotonic() - submission.sent_at > MAX_HELD_SECONDS
        return submission.accepted_by == node and submission.may_be_evicted and is_old

    def close_gaps(self) -> None:
        """Send the bundles that their successors have overtaken at the next opportunity."""
        for submission in self.pending:
            if not submission.recipients and submission.resend_at < math.inf:
                submission.resend_at = 0.0

    def record(self, chain: ObservedChain) -> None:
        """Note the outcomes of pending bundles."""
        with self._lock:
            self._contests.height = chain.height
            for bundle_id, submission in list(self._pending.items()):
                encrypted = chain.decisions.get(submission.encrypted_id or "")
                decision = encrypted if encrypted and not encrypted.is_committed else chain.decisions.get(bundle_id)
                if decision is not None:
                    del self._pending[bundle_id]
                    submission.decided_at = time.monotonic()
                    submission.decision = decision
                    submission.release(decision)
                    self._decided["commit" if decision.is_committed else "abort"] = bundle_id
                    if decision.is_committed:
                        self._decided.setdefault("first commit", bundle_id)
                        self._deliveries += submission.deliveries
            for delivery in self._deliveries:
                if delivery in chain.decisions:
                    self._decided["delivery"] = delivery

    def set_promises(self, promises: Promises) -> None:
        """Adapt to a change of the faults."""
        for submission in self.pending:
            was_unconnected = submission.accepted_by not in self._promises.connected
            # A bundle behind a gap also depends on the node that has its predecessor.
            if submission.is_held and (was_unconnected or submission.has_gap):
                submission.may_be_evicted = True
        self._promises = promises

    def _refresh_recipients(self, url: str) -> None:
        """Follow changes of the committee. The checker sends only to honest nodes, so it needs no proof."""
        if time.monotonic() >= self._refresh_at:
            self._refresh_at = time.monotonic() + RESEND_SECONDS
            with suppress(CallError):
                found = call(url, "seq_getNextCommittee")
                validators = decode(bytes.fromhex(found["validators"][2:]), Validators, "validators")
                self._add_recipients(make_committee(self.genesis.hash, found["epoch"], validators))

    def _add_recipients(self, committee: Committee) -> None:
        with self._lock:
            if allocation := allocate_shares(committee):
                self._recipients[committee.epoch] = allocation.recipients
                self._recipients = {epoch: self._recipients[epoch] for epoch in sorted(self._recipients)[-2:]}

    def _encrypt(self, submission: ChaosBundle, payer: TrafficPayer, gas: int) -> None:
        header = self._signer.make_header(payer)
        first, *others = self._recipients.values()
        recipients = [first, *(other for other in others if other != first)]
        bundle = make_encrypted_bundle(submission.item, header, recipients, secrets.token_bytes(32), gas)
        submission.item = sign_bundle(bundle, [payer.account]).item_bytes
        submission.encrypted_id = to_hex(bundle.id)

    def _sign(self, draft: BundleDraft, rollups: list[Rollup], payer: TrafficPayer, number: int) -> ChaosBundle:
        """Sign a bundle of the round with this number, and add it to the pending ones.

        A `load` account also pays for wrappers, because a gateway does not say whether a validator accepted one.
        """
        chains = [rollup for rollup in rollups if rollup.chain_id]
        is_wrapper = _needs_wrapper(rollups)
        encrypt = number in ENCRYPTED_ROUNDS and bool(self._recipients) and not is_wrapper
        sender = self._senders.popleft() if chains else None
        signed = self._signer.sign(
            drafts=draft.legs,
            payer=payer,
            sender=sender,
            cosigners=draft.cosigners,
            is_encrypted=encrypt,
            dependencies=[bytes.fromhex(dependency[2:]) for dependency in draft.dependencies],
            no_wait=draft.no_wait,
        )

        def release(decision: ObservedDecision) -> None:
            has_paid = encrypt or isinstance(signed.item, SignedBundle)
            self._nonce_keys.append(payer.advance() if has_paid else payer)
            if sender is not None:
                if not encrypt or decision.is_committed or decision.refusing_rollup:
                    sender.record(signed, decision.is_committed)
                self._senders.append(sender)

        submission = ChaosBundle(
            group=_name_group(rollups),
            bundle=self._make_model_bundle(draft, signed),
            marker=draft.marker,
            item=signed.item.item_bytes,
            release=release,
            sent_at=time.monotonic(),
        )
        if isinstance(signed.item, SignedBundle):
            first_heights = {rollup.id: 0 for rollup in rollups}
            sends = list_sends(
                signed.item.bundle, sources=first_heights, outputs={}, destinations=first_heights, height=0
            )
            submission.deliveries = [to_hex(transfer.id) for transfer in sends]
        if is_wrapper:
            pairs = zip(chains, signed.transactions, strict=False)
            submission.hashes = {rollup.name: to_hex(leg.hash) for rollup, leg in pairs}
        if encrypt:
            client_gas = sum(leg.client_gas for leg in draft.legs if isinstance(leg, Leg))
            self._encrypt(submission, payer, client_gas + sum(leg.gas for leg in signed.transactions))
        self._payments.update(rollup.name for rollup in rollups if takes_one_payment(rollup))
        self.submissions.append(submission)
        self._pending[submission.bundle.id] = submission
        return submission

    def _make_model_bundle(self, draft: BundleDraft, signed: TrafficItem) -> ModelBundle:
        legs: list[BuiltinLeg | OpaqueLeg] = list(draft.opaque_legs)
        if isinstance(signed.item, SignedBundle):
            for index, leg in enumerate(signed.item.bundle.legs):
                rollup = self.genesis.get_rollup(leg.rollup)
                if not is_opaque(rollup):
                    legs.append(BuiltinLeg(rollup.name, index, leg))
        return ModelBundle(to_hex(signed.item.id), draft.payer, tuple(legs), tuple(draft.dependencies), draft.no_wait)

    def _draft(self, rollups: list[Rollup], payer: Address, *, is_wrapper: bool) -> BundleDraft:
        """Return legs that write a new marker. In a call group, half of them do so by calls from the first rollup."""
        mark = self._take_balance_bit() if is_wrapper else Mark.draw()
        is_evm = bool(rollups) and rollups[0].is_embedded_evm and not is_wrapper
        if is_evm and all(map(rollups[0].can_call, rollups[1:])) and self._contests.choose("calls", (True, False)):
            salt = mark.recipient.rjust(32)
            marker = make_account_key(compute_create2_address(salt, b""))
            legs = make_creations(rollups, salt)
        else:
            marker = mark.get_state_key(rollups[0]) if is_evm else mark.key
            moves = self._move_assets(rollups, payer)
            legs = [self._legs.make_marked(rollup, payer, mark, moves.get(rollup.id, ())) for rollup in rollups]
        opaque_legs = [OpaqueLeg(rollup.name, "mark", marker) for rollup in rollups if is_opaque(rollup)]
        return BundleDraft(payer=payer, marker=marker, legs=legs, opaque_legs=opaque_legs)

    def _move_assets(self, rollups: list[Rollup], payer: Address) -> dict[int, list[Operation]]:
        """Return operations, by rollup id, that move assets between two of these rollups if they have transfers."""
        ledgers = [rollup for rollup in rollups if self._legs.has_transfers(rollup) and not takes_one_payment(rollup)]
        if len(ledgers) < 2:
            return {}
        first = ledgers[0]
        last = ledgers[-1]
        if first.is_secured or self._contests.choose("send", (True, False, False)):
            return {last.id: [operation("send", first.id, LOAD_ASSET, payer, 2)]}
        return {first.id: [operation("burn", LOAD_ASSET, 3)], last.id: [operation("mint", LOAD_ASSET, payer, 3)]}

    def _take_balance_bit(self) -> Mark:
        """Return a new mark, whose payment sets the next unused bit of a recipient's balance (see `external_state`)."""
        if (bit := next(self._marker_bits)) == 0:
            self.geth_recipients.append(to_hex(secrets.token_bytes(ADDRESS_BYTES)))
        recipient = self.geth_recipients[-1]
        return Mark(make_marker_key(recipient, bit), bytes.fromhex(recipient[2:]), 1 << bit)


def _name_group(rollups: Iterable[Rollup]) -> str:
    return "+".join(rollup.name for rollup in rollups)


def _allows_gap(rollup: Rollup) -> bool:
    """Return whether a bundle on a rollup needs neither executors nor an Ethereum nonce, so that it may be held."""
    return rollup.has_operations and not rollup.is_external


def _needs_sender(rollups: Sequence[Rollup]) -> bool:
    return any(rollup.is_ethereum for rollup in rollups)


def _needs_wrapper(rollups: Sequence[Rollup]) -> bool:
    """Return whether a bundle on these rollups has Ethereum legs, but is not only on embedded EVM rollups (A36)."""
    return _needs_sender(rollups) and not all(rollup.is_embedded_evm for rollup in rollups)


def _can_depend(rollups: Sequence[Rollup]) -> bool:
    """Return whether a bundle on these rollups can list dependencies, which an EVM bundle cannot (A30)."""
    return not all(rollup.is_embedded_evm for rollup in rollups)


def _read_nonce(url: str, address: str) -> int:
    """Return an address's pending nonce. Retry for a while, because an executor's client may still be starting."""
    deadline = time.monotonic() + GETH_START_SECONDS
    while True:
        try:
            return int(call(url, "eth_getTransactionCount", address, "pending"), 16)
        except CallError:
            if time.monotonic() > deadline:
                raise
        time.sleep(RESEND_SECONDS)


def _submit(submissions: Sequence[ChaosBundle], node: str, url: str) -> None:
    """Send bundles to a node in one request and record its answers, or raise `CallError`.

    Ethereum bundles also use `seq_sendTransactions`, because `seq_sendRawBundle` does not tell `accepted` from `held`.
    """
    if not submissions:
        return
    totals = accumulate(2 * len(submission.item) + ITEM_FRAMING_BYTES for submission in submissions)
    count = sum(total <= MAX_REQUEST_BYTES for total in totals)
    for submission in submissions[count:]:
        submission.resend_at = 0.0  # It does not fit, and goes with the next request.
    submissions = submissions[:count]
    for submission in submissions:
        submission.refused_by = None
        if submission.recipients[-1:] != [node]:
            submission.recipients.append(node)
    transactions = [{"item": to_hex(submission.item)} for submission in submissions]
    try:
        response = call(url, "seq_sendTransactions", transactions=transactions)
    except CallError as error:
        for submission in submissions:
            submission.last_error = str(error)
            submission.resend_at = 0.0  # Another node may take it at once.
        raise
    for submission, result in zip(submissions, response["results"], strict=True):
        if result["status"] in ("rejected", "unknown"):
            submission.refused_by = node
            submission.last_error = f"{node} rejected it with {result['reason']}"
        else:
            submission.accepted_by = node
            submission.is_held = result["status"] == "held"
        submission.resend_at = time.monotonic() + RESEND_SECONDS
