"""Sign and submit the bundles that the checker verifies.

The workload covers every kind of rollup and mixed bundles, and one bundle in four is designed to abort. One in three is
encrypted, except for wrappers. The workload spends from the devnet's `load` accounts and from `LOAD_KEYS`.
Each sequence of an account has one undecided bundle, or a pair that is sent in the wrong order, so a stalled chain
bounds the backlog.
"""

from __future__ import annotations

import secrets
import threading
import time
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import cycle
from pathlib import Path
from typing import Any

from sequencer.api.contracts import compute_create2_address
from sequencer.api.encoding import to_hex
from sequencer.api.keys import read_key
from sequencer.execution.security.segments import MAX_UNPROVEN_STEPS
from sequencer.ordering.mempool.queues import MAX_AGE_MS
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.codec import decode
from sequencer.protocol.committee import Committee, Validators, make_committee
from sequencer.protocol.crypto.pvss import Recipients
from sequencer.protocol.ethereum.state import make_account_key
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES
from sequencer.protocol.items.bundle import Leg, Operation
from sequencer.protocol.items.encrypted_bundle import make_encrypted_bundle
from sequencer.protocol.primitives import Address
from sequencer.protocol.share_allocation import allocate_shares
from sequencer.sdk.builder import Account, operation, sign_bundle
from sequencer.testing import ledger
from sequencer.testing.chaos.client_rollups import read_commands
from sequencer.testing.chaos.external_state import MARKERS_PER_RECIPIENT, make_marker_key
from sequencer.testing.devnet.accounts import LOAD_ASSET, LOAD_KEYS
from sequencer.testing.devnet.traffic.legs import Draft, Legs, Mark, make_creations, takes_one_payment
from sequencer.testing.devnet.traffic.signer import EthereumSender, TrafficPayer, TrafficSigner
from sequencer.testing.invariants import Marker, ObservedDecision
from sequencer.testing.rpc import CallError, call

ABORT_PERIOD = 4
ENCRYPTION_PERIOD = 3
MAX_PENDING_PAYMENTS = 4
"""The undecided bundles on a validity rollup, which admits fewer than the checker would send."""
MAX_PAYMENTS = 3 * MAX_UNPROVEN_STEPS // 4
"""All bundles of a run on a validity rollup, which stops admitting them if nobody runs a prover."""
RESEND_SECONDS = 2.0
GAP_PERIOD = 6
GAP_SECONDS = 5.0
"""In one of `GAP_PERIOD` turns, a bundle overtakes its predecessor by this long, so that a node must hold it."""
MAX_HELD_SECONDS = MAX_AGE_MS / 1_000 / 2
"""Half of the time for which a node holds a bundle. The other half is left for the recovery."""
GETH_START_SECONDS = 30.0
MAX_UNCONNECTED_BUNDLES = 16
"""The undecided bundles at a node that cannot get them ordered. Each occupies a payer that the other nodes need."""
MAX_BLOCKED_SENDERS = len(LOAD_KEYS) // 4
"""The Ethereum accounts that may wait for stopped rollups alone. A bundle on a single rollup has no deadline."""


@dataclass(slots=True)
class ChaosBundle:
    """A signed bundle and what became of it. Times are values of `time.monotonic`."""

    group: str
    """The rollups that the bundle touches, such as "alpha+beta"."""
    marker: Marker
    item: bytes
    release: Callable[[ObservedDecision], None]
    """Makes the payer's next sequence number available."""
    encrypted_id: str | None = None
    """Set if `item` is an encrypted bundle. The marker then belongs to its plaintext."""
    hashes: dict[str, str] = field(default_factory=dict)
    """For a wrapper, the hash of a transaction on each of its Ethereum rollups."""
    has_gap: bool = False
    """Whether it belongs to a pair that is sent in the wrong order, so that its latency means nothing."""
    sent_at: float = 0.0
    resend_at: float = 0.0
    accepted_by: str | None = None
    is_held: bool = False
    """Whether that node only held it."""
    decided_at: float | None = None
    decision: ObservedDecision | None = None


class ChaosWorkload:
    """The bundles of one run. Its methods may be called from several threads."""

    def __init__(self, ready: Mapping[str, Any], url: str) -> None:
        """Continue from the sequence numbers at `url`. Raise `LocalError` if no rollup has a supported VM."""
        self.genesis = Genesis.from_bytes(Path(ready["genesis"]).read_bytes())
        self.submissions: list[ChaosBundle] = []
        self._pending: dict[str, ChaosBundle] = {}
        self._payments: Counter[str] = Counter()
        self._lock = threading.Lock()
        self.client_commands = read_commands(ready)
        self.ledgers = [name for name, command in self.client_commands.items() if command.endswith(ledger.__name__)]
        """The client rollups that run the test ledger, whose transactions are known."""
        self._legs = Legs(self.genesis, self.ledgers)
        self.skipped_rollups = [rollup for rollup in self.genesis.rollups if rollup not in self._legs.rollups]
        """The plug-ins and client rollups for which no legs can be made."""
        self.native_rollups = [rollup for rollup in self.genesis.rollups if rollup.has_operations]
        """The rollups with named operations, including plug-ins without load, to which users can move assets."""
        self.evm_rollups = [rollup for rollup in self.genesis.rollups if rollup.is_embedded_evm]
        self.external_chains = [rollup for rollup in self.genesis.rollups if rollup.is_external_ethereum]
        self.geth_recipients: list[str] = []
        self._marker_bits = cycle(range(MARKERS_PER_RECIPIENT))
        self.groups = {_name_group(group): group for group in self._legs.groups}
        self.stopped_rollups: Collection[str] = ()
        """The rollups that cannot commit at present. Half of the bundles that would include one leave it out."""
        self.unconnected_nodes: Collection[str] = ()
        """The nodes that cannot get a bundle ordered at present, although the others can."""
        self._turns = cycle([(name, turn) for turn in range(ABORT_PERIOD * ENCRYPTION_PERIOD) for name in self.groups])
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
        return all(self.is_finished(group[-1].name) for group in self.groups.values())

    def list_rollups_without_commit(self, submissions: Iterable[ChaosBundle], ignored: Collection[str]) -> list[str]:
        """Return the rollups on which none of these bundles has committed, except those that get no further ones."""
        missing = self.rollups.difference(ignored)
        for submission in submissions:
            if submission.decision and submission.decision.is_committed:
                missing.difference_update(submission.marker.rollups)
        return sorted(name for name in missing if not self.is_finished(name))

    def send_next(self, node: str, url: str) -> None:
        """Sign and submit a bundle for the next group of rollups. Raise `CallError` if the submission fails.

        The turn is skipped if no payer or sender is free, or if the node or a validity rollup has reached a limit.
        """
        self._refresh_recipients(url)
        with self._lock:
            group, number = next(self._turns)
            rollups = self._choose_rollups(group, number)
            group = _name_group(rollups)
            if not self._nonce_keys or (rollups[0].chain_id and not self._senders) or self._is_full(node, rollups):
                return
            if rollups[0].chain_id and self._would_block_too_many_senders(rollups):
                return
            backlog = sum(pending.group == group for pending in self._pending.values())
            if takes_one_payment(last := rollups[-1]):
                if backlog >= MAX_PENDING_PAYMENTS or self.is_finished(last.name):
                    return
                self._payments[last.name] += 1
            is_embedded = all(rollup.has_operations and not rollup.executors for rollup in rollups)
            has_gap = is_embedded and number % GAP_PERIOD == 2
            if has_gap:
                payer = self._nonce_keys[0]
                predecessor = replace(self._sign(rollups, number), release=lambda decision: None, has_gap=True)
                self._add(predecessor, GAP_SECONDS)
                self._nonce_keys.appendleft(payer.advance())
            submission = self._sign(rollups, number)
            submission.has_gap = has_gap
            self._add(submission, RESEND_SECONDS)
        _submit(submission, node, url)

    def _choose_rollups(self, group: str, number: int) -> list[Rollup]:
        """Return the rollups for a group's turn, so that those which still run can show it with a commit."""
        running = [rollup for rollup in self.groups[group] if rollup.name not in self.stopped_rollups]
        return running if running and number % 2 == 0 else self.groups[group]

    def _would_block_too_many_senders(self, rollups: list[Rollup]) -> bool:
        """Return whether these rollups are all stopped, and such bundles have their share of the Ethereum accounts."""
        stopped = set(self.stopped_rollups)
        if not stopped.issuperset(rollup.name for rollup in rollups):
            return False
        blocked = [sent for sent in self._pending.values() if sent.hashes and stopped.issuperset(sent.marker.rollups)]
        return len(blocked) >= MAX_BLOCKED_SENDERS

    def _is_full(self, node: str, rollups: list[Rollup]) -> bool:
        """Return whether an unconnected node has its share of the payers. Ethereum accounts are the scarcest."""
        if node not in self.unconnected_nodes:
            return False
        count = sum(pending.accepted_by == node for pending in self._pending.values())
        is_scarce = bool(rollups[0].chain_id) or takes_one_payment(rollups[-1])
        return count >= (1 if is_scarce else MAX_UNCONNECTED_BUNDLES)

    def _add(self, submission: ChaosBundle, resend_seconds: float) -> None:
        submission.sent_at = time.monotonic()
        submission.resend_at = submission.sent_at + resend_seconds
        self.submissions.append(submission)
        self._pending[submission.marker.bundle_id] = submission

    def resend(self, node: str, url: str) -> None:
        """Submit the bundles that no node has acknowledged. Resending any other would conceal its loss."""
        for submission in self.pending:
            if submission.accepted_by is None and submission.resend_at <= time.monotonic():
                submission.resend_at = time.monotonic() + RESEND_SECONDS
                _submit(submission, node, url)

    def hurry(self) -> None:
        """Close the gaps now, and resend the held bundles that a long fault may have caused to expire (O5)."""
        for submission in self.pending:
            submission.resend_at = 0.0
            if submission.is_held and time.monotonic() - submission.sent_at > MAX_HELD_SECONDS:
                submission.accepted_by = None

    def record(self, decisions: Mapping[str, ObservedDecision]) -> None:
        """Note the outcomes of pending bundles."""
        with self._lock:
            for bundle_id, submission in list(self._pending.items()):
                encrypted = decisions.get(submission.encrypted_id or "")
                decision = encrypted if encrypted and not encrypted.is_committed else decisions.get(bundle_id)
                if decision is not None:
                    del self._pending[bundle_id]
                    submission.decided_at = time.monotonic()
                    submission.decision = decision
                    submission.release(decision)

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

    def _sign(self, rollups: list[Rollup], number: int) -> ChaosBundle:
        """Sign the next bundle of the workload for a group of rollups.

        A `load` account also pays for wrappers, because a gateway does not say whether a validator accepted one.
        """
        turn = number % ABORT_PERIOD
        chains = [rollup for rollup in rollups if rollup.chain_id]
        is_evm = all(rollup.is_embedded_evm for rollup in rollups)
        is_wrapper = bool(chains) and not is_evm
        must_abort = turn == ABORT_PERIOD - 1
        encrypt = number % ENCRYPTION_PERIOD == 1 and bool(self._recipients) and not is_wrapper
        payer = self._nonce_keys.popleft()
        sender = self._senders.popleft() if chains else None
        mark = self._take_balance_bit() if is_wrapper else Mark.draw()
        key, drafts = self._make_marked_legs(rollups, payer.account.address, mark, turn, is_wrapper)
        if must_abort:  # The last leg fails, so that the earlier ones have effects to undo.
            failing = rollups[-1] if rollups[-1].is_client or not chains else chains[-1]
            drafts = self._legs.add_failure(drafts, failing, payer.account.address)
        signed = self._signer.sign(drafts, payer, sender, is_encrypted=encrypt)

        def release(decision: ObservedDecision) -> None:
            self._nonce_keys.append(payer if is_evm and not encrypt else payer.advance())
            if sender is not None:
                if not encrypt or decision.is_committed or decision.reason.startswith("NO:"):
                    sender.record(signed, decision.is_committed)
                self._senders.append(sender)

        others = tuple((rollup.name, mark.get_state_key(rollup)) for rollup in rollups if takes_one_payment(rollup))
        marker = Marker(to_hex(signed.item.id), key, tuple(rollup.name for rollup in rollups), must_abort, others)
        submission = ChaosBundle(_name_group(rollups), marker, signed.item.item_bytes, release)
        if is_wrapper:
            pairs = zip(chains, signed.transactions, strict=False)
            submission.hashes = {rollup.name: to_hex(leg.hash) for rollup, leg in pairs}
        if encrypt:
            client_gas = sum(draft.client_gas for draft in drafts if isinstance(draft, Leg))
            self._encrypt(submission, payer, client_gas + sum(leg.gas for leg in signed.transactions))
        return submission

    def _make_marked_legs(
        self, rollups: list[Rollup], signer: Address, mark: Mark, turn: int, is_wrapper: bool
    ) -> tuple[str, list[Draft]]:
        """Return a marker's key and the legs that write it. They also move assets between rollups with transfers.

        In a call group, half of the bundles create the marker by calls from the first rollup.
        """
        if (
            not is_wrapper
            and rollups[0].chain_id
            and all(map(rollups[0].can_call, rollups[1:]))
            and mark.recipient[0] % 2
        ):
            salt = mark.recipient.rjust(32)
            return make_account_key(compute_create2_address(salt, b"")), make_creations(rollups, salt)
        further: dict[int, list[Operation]] = {}
        ledgers = [
            rollup.id for rollup in rollups if self._legs.has_transfers(rollup) and not takes_one_payment(rollup)
        ]
        if len(ledgers) > 1 and turn == 0:
            further[ledgers[-1]] = [operation("send", ledgers[0], LOAD_ASSET, signer, 2)]
        elif len(ledgers) > 1:
            further[ledgers[0]] = [operation("burn", LOAD_ASSET, 3)]
            further[ledgers[-1]] = [operation("mint", LOAD_ASSET, signer, 3)]
        drafts = [self._legs.make_marked(rollup, signer, mark, further.get(rollup.id, ())) for rollup in rollups]
        return mark.key if is_wrapper else mark.get_state_key(rollups[0]), drafts

    def _take_balance_bit(self) -> Mark:
        """Return a new mark, whose payment sets the next unused bit of a recipient's balance (see `external_state`)."""
        if (bit := next(self._marker_bits)) == 0:
            self.geth_recipients.append(to_hex(secrets.token_bytes(ADDRESS_BYTES)))
        recipient = self.geth_recipients[-1]
        return Mark(make_marker_key(recipient, bit), bytes.fromhex(recipient[2:]), 1 << bit)


def _name_group(rollups: Iterable[Rollup]) -> str:
    return "+".join(rollup.name for rollup in rollups)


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


def _submit(submission: ChaosBundle, node: str, url: str) -> None:
    """Send a submission to a node and record whether that acknowledged it, or raise `CallError`.

    Ethereum bundles also use `seq_sendTransactions`, because `seq_sendRawBundle` does not tell `accepted` from `held`.
    """
    try:
        response = call(url, "seq_sendTransactions", transactions=[{"item": to_hex(submission.item)}])
    except CallError:
        submission.resend_at = 0.0  # Another validator may take it at once.
        raise
    status = response["results"][0]["status"]
    # An encrypted bundle that is held for long may lose its committee.
    if status == "accepted" or (status == "held" and submission.encrypted_id is None):
        submission.accepted_by = node
        submission.is_held = status == "held"
