"""Sign and submit the bundles that the checker verifies.

The workload covers every kind of rollup and mixed bundles, and one bundle in four is designed to abort. One in three is
encrypted, except for wrappers. The workload spends from the devnet's `load` accounts and from the Ethereum accounts 1
to 8. Each sequence of an account has at most one undecided bundle, so a lost bundle cannot hide behind another, and a
stalled chain bounds the backlog.
"""

from __future__ import annotations

import secrets
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from itertools import cycle
from pathlib import Path
from typing import Any

from sequencer.api.contracts import compute_create2_address
from sequencer.api.encoding import to_hex
from sequencer.api.keys import read_key
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.chain.genesis import DATA_VM, Genesis, Rollup, RollupKind
from sequencer.protocol.codec import decode
from sequencer.protocol.committee import Committee, Validators, make_committee
from sequencer.protocol.crypto.pvss import Recipients
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.state import make_account_key
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES, get_address
from sequencer.protocol.items.bundle import Bundle, BundleHeader, Equals
from sequencer.protocol.items.encrypted_bundle import make_encrypted_bundle
from sequencer.protocol.share_allocation import allocate_shares
from sequencer.sdk.builder import Account, BundleBuilder, operation, sign_bundle
from sequencer.sdk.evm import SignedItem
from sequencer.sdk.evm.wrappers import draft_wrapper
from sequencer.testing.chaos.external_state import MARKERS_PER_RECIPIENT, make_marker_key
from sequencer.testing.devnet.genesis.accounts import LOAD_ASSET
from sequencer.testing.invariants import Decision, Marker
from sequencer.testing.load.payments import (
    NO_EXPIRY,
    SENDERS,
    complete_legs,
    make_payments,
    sign_creations,
    sign_payments,
)
from sequencer.testing.rpc import CallError, call
from sequencer.vm.discovery import find_standard_operations

MAX_LEGS = 3
ABORT_PERIOD = 4
ENCRYPTION_PERIOD = 3
VALID_HEIGHTS = 100_000
RESEND_SECONDS = 2.0
CLIENT_START_SECONDS = 30.0


@dataclass(slots=True)
class Submission:
    """A signed bundle and what became of it. Times are values of `time.monotonic`."""

    group: str
    """The rollups that the bundle touches, such as "alpha+beta"."""
    marker: Marker
    item: bytes
    release: Callable[[Decision], None]
    """Makes the payer's next sequence number available."""
    encrypted_id: str | None = None
    """Set if `item` is an encrypted bundle. The marker then belongs to its plaintext."""
    hashes: dict[str, str] = field(default_factory=dict)
    """For a wrapper, the hash of a transaction on each of its Ethereum rollups."""
    sent_at: float = 0.0
    resend_at: float = 0.0
    accepted_by: str | None = None
    decided_at: float | None = None
    decision: Decision | None = None


class Workload:
    """The bundles of one run. Its methods may be called from several threads."""

    def __init__(self, ready: Mapping[str, Any], url: str) -> None:
        """Continue from the sequence numbers at `url`. Raise `LocalError` if no rollup has a supported VM."""
        self.genesis = Genesis.from_bytes(Path(ready["genesis"]).read_bytes())
        self.submissions: list[Submission] = []
        self._pending: dict[str, Submission] = {}
        self._lock = threading.Lock()
        self._operations = {rollup.name: find_standard_operations(rollup) for rollup in self.genesis.rollups}
        self.native_rollups = [rollup for rollup in self.genesis.rollups if "set" in self._operations[rollup.name]]
        self.evm_rollups = [rollup for rollup in self.genesis.rollups if rollup.is_embedded_evm]
        self.client_rollups = [rollup for rollup in self.genesis.rollups if rollup.is_external_ethereum]
        self.client_recipients: list[str] = []
        self._marker_bits = cycle(range(MARKERS_PER_RECIPIENT))
        embedded = [rollup for rollup in self.native_rollups if rollup.kind is RollupKind.EMBEDDED]
        groups = [
            *_split(embedded),
            *([*embedded[:1], rollup] for rollup in self.native_rollups if rollup not in embedded),
            *([rollup, *embedded[:1]] for rollup in self.genesis.rollups if rollup.vm == DATA_VM),
            *_split(self.evm_rollups),
            *_split(self.client_rollups),
            *(
                [rollup, *self.evm_rollups[:1], *embedded[:1]]
                for rollup in self.client_rollups
                if self.evm_rollups or embedded
            ),
            *([rollup, *embedded[:1]] for rollup in self.evm_rollups[:1] if embedded),
        ]
        if not groups:
            raise LocalError(
                "rollups: the checker needs a rollup with the VM key_value, transfer, amm, data, evm or client"
            )
        self.groups = {"+".join(rollup.name for rollup in group): group for group in groups}
        self._turns = cycle([(name, turn) for turn in range(ABORT_PERIOD * ENCRYPTION_PERIOD) for name in self.groups])
        self._recipients: dict[int, Recipients] = {}
        """Those of the two latest epochs, which are the current and the next one."""
        self._add_recipients(self.genesis.committee)
        self._refresh_at = 0.0
        self._height = call(url, "seq_status")["height"]
        self._channels: deque[tuple[Account, int, int]] = deque()
        for entry in ready["accounts"]:
            if entry["name"].startswith("load"):
                payer = Account(read_key(Path(entry["key_file"])))
                sequences = call(url, "seq_getAccount", address=entry["address"])["pending_sequences"]
                self._channels += [(payer, channel, int(sequence)) for channel, sequence in enumerate(sequences)]
        self._evm_keys = deque(derive_key(index) for index in SENDERS)
        self.evm_senders = [to_hex(get_address(key)) for key in self._evm_keys]
        self._nonces: dict[tuple[bytes, int | None], int] = {}
        executors = {node["rollup"]: node["rpc"] for node in ready["executors"]}
        for rollup in (*self.evm_rollups, *self.client_rollups):
            endpoint = f"{executors.get(rollup.name, url)}/evm/{rollup.name}"
            for key, address in zip(self._evm_keys, self.evm_senders, strict=True):
                self._nonces[key, rollup.chain_id] = _read_nonce(endpoint, address)

    @property
    def pending(self) -> list[Submission]:
        """The bundles that have been sent and are not decided."""
        with self._lock:
            return list(self._pending.values())

    def send_next(self, validator: str, url: str) -> None:
        """Sign and submit one bundle, unless all payers are busy. Raise `CallError` if the submission fails."""
        self._refresh_recipients(url)
        with self._lock:
            group, number = next(self._turns)
            rollups, turn = self.groups[group], number % ABORT_PERIOD
            encrypt = number % ENCRYPTION_PERIOD == 1 and bool(self._recipients)
            is_ethereum, is_evm = bool(rollups[0].chain_id), all(rollup.is_embedded_evm for rollup in rollups)
            if ((not is_evm or encrypt) and not self._channels) or (is_ethereum and not self._evm_keys):
                return
            if is_ethereum and not is_evm:
                submission = self._sign_wrapper(group, turn)
            else:
                submission = (self._sign_evm if is_evm else self._sign_native)(group, turn, encrypt)
            submission.sent_at = time.monotonic()
            submission.resend_at = submission.sent_at + RESEND_SECONDS
            self.submissions.append(submission)
            self._pending[submission.marker.bundle_id] = submission
        _submit(submission, validator, url)

    def resend(self, validator: str, url: str) -> None:
        """Submit the bundles that no validator has accepted. Resending an accepted one would conceal its loss."""
        for submission in self.pending:
            if submission.accepted_by is None and submission.resend_at <= time.monotonic():
                submission.resend_at = time.monotonic() + RESEND_SECONDS
                _submit(submission, validator, url)

    def record(self, decisions: Mapping[str, Decision]) -> None:
        """Note the outcomes of pending bundles."""
        with self._lock:
            for bundle_id, submission in list(self._pending.items()):
                encrypted = decisions.get(submission.encrypted_id or "")
                decision = encrypted if encrypted and not encrypted.is_committed else decisions.get(bundle_id)
                if decision is not None:
                    del self._pending[bundle_id]
                    submission.decided_at, submission.decision = time.monotonic(), decision
                    submission.release(decision)

    def _refresh_recipients(self, url: str) -> None:
        """Follow changes of the committee. The checker sends only to honest nodes, so it needs no proof."""
        if time.monotonic() >= self._refresh_at:
            self._refresh_at = time.monotonic() + RESEND_SECONDS
            with suppress(CallError):
                found = call(url, "seq_getNextCommittee")
                validators = decode(bytes.fromhex(found["validators"][2:]), Validators, "validators")
                self._add_recipients(make_committee(self.genesis.chain_id, found["epoch"], validators))

    def _add_recipients(self, committee: Committee) -> None:
        with self._lock:
            if allocation := allocate_shares(committee):
                self._recipients[committee.epoch] = allocation.recipients
                self._recipients = {epoch: self._recipients[epoch] for epoch in sorted(self._recipients)[-2:]}

    def _encrypt(self, submission: Submission, header: Bundle | BundleHeader, payer: Account, gas: int = 0) -> None:
        first, *others = self._recipients.values()
        recipients = [first, *(each for each in others if each != first)]
        bundle = make_encrypted_bundle(submission.item, header, recipients, secrets.token_bytes(32), gas)
        submission.item, submission.encrypted_id = sign_bundle(bundle, [payer]).item_bytes, to_hex(bundle.id)

    def _sign_native(self, group: str, turn: int, encrypt: bool) -> Submission:
        rollups, must_abort = self.groups[group], turn == ABORT_PERIOD - 1
        payer, channel, sequence = self._channels.popleft()
        key = f"kv/checker/{secrets.token_hex(8)}"
        legs = {rollup.name: [operation("set", key, 1)] for rollup in rollups}
        ledgers = [rollup for rollup in rollups if "transfer" in self._operations[rollup.name]]
        if len(ledgers) > 1 and turn == 0:
            legs[ledgers[-1].name].append(operation("send", ledgers[0].id, LOAD_ASSET, payer.address, 2))
        elif len(ledgers) > 1:
            legs[ledgers[0].name].append(operation("burn", LOAD_ASSET, 3))
            legs[ledgers[-1].name].append(operation("mint", LOAD_ASSET, payer.address, 3))
        builder = BundleBuilder(self.genesis)
        must_abort = must_abort and rollups[-1].vm != DATA_VM  # A data leg has no state that a condition could read.
        for rollup in rollups:
            if rollup.vm == DATA_VM:
                builder.add_data(rollup.name, payer, [key.encode()])
            else:
                # The last leg fails, so that the earlier ones have effects to undo.
                conditions = [Equals(key, 7)] if must_abort and rollup is rollups[-1] else []
                builder.add_leg(rollup.name, payer, legs[rollup.name], conditions)
        bundle = builder.build(payer, sequence, self._height, channel=channel, valid_until=self._height + VALID_HEIGHTS)
        item = sign_bundle(bundle, [payer]).item_bytes
        marker = Marker(to_hex(bundle.id), key, tuple(legs), must_abort)
        submission = Submission(group, marker, item, lambda _: self._channels.append((payer, channel, sequence + 1)))
        if encrypt:
            self._encrypt(submission, bundle, payer)
        return submission

    def _sign_evm(self, group: str, turn: int, encrypt: bool) -> Submission:
        """Pay 1 wei to a new address on each rollup. The marker is the account that the payment creates.

        In a call group, half of the bundles create that account by calls from the first rollup instead.
        """
        rollups, must_abort = self.groups[group], turn == ABORT_PERIOD - 1
        key, recipient = self._evm_keys.popleft(), secrets.token_bytes(ADDRESS_BYTES)
        header = None
        if encrypt:
            payer, channel, sequence = self._channels.popleft()
            window = (self._height, self._height + VALID_HEIGHTS)
            header = BundleHeader(self.genesis.chain_id, payer.address, channel, sequence, *window)
        if all(map(rollups[0].can_call, rollups[1:])) and recipient[0] % 2:
            salt = recipient.rjust(32)
            recipient = compute_create2_address(salt, b"")
            signed = sign_creations(self.genesis, self._nonces, key, rollups, salt, must_abort, header)
        else:
            signed = sign_payments(self.genesis, self._nonces, key, rollups, recipient, 1, must_abort, header)
        names = tuple(rollup.name for rollup in rollups)
        marker = Marker(to_hex(signed.id), make_account_key(recipient), names, must_abort)

        def release(decision: Decision) -> None:
            if header is not None:
                self._channels.append((payer, channel, sequence + 1))
            has_run = header is None or decision.is_committed or decision.reason.startswith("NO:")
            self._release_key(key, signed if has_run else None)

        submission = Submission(group, marker, signed.item_bytes, release)
        if header is not None:
            self._encrypt(submission, header, payer, sum(leg.gas for leg in signed.transactions))
        return submission

    def _sign_wrapper(self, group: str, turn: int) -> Submission:
        """Pay on each Ethereum rollup as `external_state` describes, and set the same marker on any other.

        A `load` account pays for the wrapper (A36), because a gateway does not say whether a validator accepted it.
        """
        rollups, must_abort = self.groups[group], turn == ABORT_PERIOD - 1
        if (bit := next(self._marker_bits)) == 0:
            self.client_recipients.append(to_hex(secrets.token_bytes(ADDRESS_BYTES)))
        key, recipient = self._evm_keys.popleft(), self.client_recipients[-1]
        payer, channel, sequence = self._channels.popleft()
        marker_key, builder = make_marker_key(recipient, bit), BundleBuilder(self.genesis)
        chains = [rollup for rollup in rollups if rollup.chain_id]
        for rollup in rollups[len(chains) :]:
            builder.add_leg(rollup.name, payer, [operation("set", marker_key, 1)])
        payments = make_payments(chains, bytes.fromhex(recipient[2:]), 1 << bit)
        legs = complete_legs(self._nonces, key, payments, must_abort)
        draft = draft_wrapper(self.genesis, payer.address, [*legs, builder], [key] * len(legs), NO_EXPIRY)
        wrapper = replace(draft.build(sequence, self._height, channel), valid_until=self._height + VALID_HEIGHTS)

        def release(decision: Decision) -> None:
            self._channels.append((payer, channel, sequence + 1))
            self._release_key(key, draft.item if decision.is_committed else None)  # An abort uses no nonce (A36).

        marker = Marker(to_hex(wrapper.id), marker_key, tuple(rollup.name for rollup in rollups), must_abort)
        hashes = {rollup.name: to_hex(digest) for rollup, digest in zip(chains, draft.item.hashes, strict=False)}
        return Submission(group, marker, sign_bundle(wrapper, [payer]).item_bytes, release, hashes=hashes)

    def _release_key(self, key: bytes, included: SignedItem | None) -> None:
        """Make an Ethereum key available again, after the nonces that `included` consumed."""
        for leg in included.transactions if included else ():
            self._nonces[key, leg.chain_id] += 1
        self._evm_keys.append(key)


def _split(rollups: list[Rollup]) -> list[list[Rollup]]:
    return [rollups[start : start + MAX_LEGS] for start in range(0, len(rollups), MAX_LEGS)]


def _read_nonce(url: str, address: str) -> int:
    """Retry for a while, because an executor's client may still be starting."""
    deadline = time.monotonic() + CLIENT_START_SECONDS
    while True:
        try:
            return int(call(url, "eth_getTransactionCount", address, "pending"), 16)
        except CallError:
            if time.monotonic() > deadline:
                raise
        time.sleep(RESEND_SECONDS)


def _submit(submission: Submission, validator: str, url: str) -> None:
    """Ethereum bundles also use this method, because `seq_sendRawBundle` does not tell `accepted` from `held`."""
    try:
        response = call(url, "seq_sendTransactions", transactions=[{"item": to_hex(submission.item)}])
    except CallError:
        submission.resend_at = 0.0  # Another validator may take it at once.
        raise
    if response["results"][0]["status"] == "accepted":
        submission.accepted_by = validator
