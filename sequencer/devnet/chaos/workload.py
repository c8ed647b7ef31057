"""Sign and submit the bundles that the checker verifies.

The workload covers built-in, external and embedded EVM rollups, and one bundle in four is designed to abort. It spends
from the devnet's `load` accounts and from the Ethereum accounts 1 to 8. Each sequence of an account has at most one
undecided bundle, so a lost bundle cannot hide behind another, and a stalled chain bounds the backlog.
"""

from __future__ import annotations

import secrets
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from itertools import cycle
from pathlib import Path
from typing import Any

from sequencer.api.encoding import to_hex
from sequencer.devnet.accounts import LOAD_ASSET
from sequencer.devnet.chaos.invariants import Decision, Marker
from sequencer.devnet.chaos.rpc import CallError, call
from sequencer.devnet.evm_genesis import FAUCET_INDEX, derive_key
from sequencer.errors import LocalError
from sequencer.ethereum.block import BASE_FEE
from sequencer.ethereum.state import make_account_key
from sequencer.ethereum.transaction import ADDRESS_BYTES, Transaction, get_address
from sequencer.execution.vm.evm.mailbox import MAILBOX_ADDRESS
from sequencer.keys import read_key
from sequencer.plugins import find_standard_operations
from sequencer.sdk.builder import Account, BundleBuilder, operation, sign_bundle
from sequencer.sdk.evm import bind_and_sign
from sequencer.types.bundle import Equals
from sequencer.types.evm_bundle import encode_evm_item
from sequencer.types.genesis import EVM_VM, Genesis, Rollup, RollupKind

MAX_LEGS = 3
ABORT_PERIOD = 4
VALID_HEIGHTS = 100_000
NO_EXPIRY = 2**40
EVM_GAS = 60_000
RESEND_SECONDS = 2.0


@dataclass(slots=True)
class Submission:
    """A signed bundle and what became of it. Times are values of `time.monotonic`."""

    group: str
    """The rollups that the bundle touches, such as "alpha+beta"."""
    marker: Marker
    item: bytes
    release: Callable[[], None]
    """Makes the payer's next sequence number available."""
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
        self.evm_rollups = [rollup for rollup in self.genesis.rollups if rollup.vm == EVM_VM]
        embedded = [rollup for rollup in self.native_rollups if rollup.kind is RollupKind.EMBEDDED]
        groups = [
            *_split(embedded),
            *([*embedded[:1], rollup] for rollup in self.native_rollups if rollup not in embedded),
            *_split(self.evm_rollups),
        ]
        if not groups:
            raise LocalError("rollups: the checker needs a rollup with the VM key_value, transfer, amm or evm")
        self.groups = {"+".join(rollup.name for rollup in group): group for group in groups}
        self._turns = cycle([(group, turn) for turn in range(ABORT_PERIOD) for group in self.groups])
        self._height = call(url, "seq_status")["height"]
        self._channels: deque[tuple[Account, int, int]] = deque()
        for entry in ready["accounts"]:
            if entry["name"].startswith("load"):
                payer = Account(read_key(Path(entry["key_file"])))
                sequences = call(url, "seq_getAccount", address=entry["address"])["pending_sequences"]
                self._channels += [(payer, channel, int(sequence)) for channel, sequence in enumerate(sequences)]
        self._evm_keys = deque(derive_key(index) for index in range(1, FAUCET_INDEX))
        self._nonces = {
            (key, rollup.name): int(
                call(f"{url}/evm/{rollup.name}", "eth_getTransactionCount", to_hex(get_address(key)), "pending"), 16
            )
            for key in self._evm_keys
            for rollup in self.evm_rollups
        }

    @property
    def pending(self) -> list[Submission]:
        """The bundles that have been sent and are not decided."""
        with self._lock:
            return list(self._pending.values())

    def send_next(self, validator: str, url: str) -> None:
        """Sign and submit one bundle, unless all payers are busy. Raise `CallError` if the submission fails."""
        with self._lock:
            group, turn = next(self._turns)
            is_evm = self.groups[group][0].vm == EVM_VM
            if not (self._evm_keys if is_evm else self._channels):
                return
            submission = (self._sign_evm if is_evm else self._sign_native)(group, turn)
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
            for bundle_id in [bundle_id for bundle_id in self._pending if bundle_id in decisions]:
                submission = self._pending.pop(bundle_id)
                submission.decided_at, submission.decision = time.monotonic(), decisions[bundle_id]
                submission.release()

    def _sign_native(self, group: str, turn: int) -> Submission:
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
        for name, operations in legs.items():
            # The last leg fails, so that the earlier ones have effects to undo.
            builder.add_leg(
                name, payer, operations, [Equals(key, 7)] if must_abort and name == rollups[-1].name else []
            )
        bundle = builder.build(payer, sequence, self._height, channel=channel, valid_until=self._height + VALID_HEIGHTS)
        item = sign_bundle(bundle, [payer]).item_bytes
        release = partial(self._channels.append, (payer, channel, sequence + 1))
        return Submission(group, Marker(to_hex(bundle.id), key, tuple(legs), must_abort), item, release)

    def _sign_evm(self, group: str, turn: int) -> Submission:
        """Pay 1 wei to a new address on each rollup. The marker is the account that the payment creates."""
        rollups, must_abort = self.groups[group], turn == ABORT_PERIOD - 1
        key, recipient = self._evm_keys.popleft(), secrets.token_bytes(ADDRESS_BYTES)
        payments = [(rollup, recipient) for rollup in rollups]
        if must_abort:
            payments.append((rollups[-1], MAILBOX_ADDRESS))  # The mailbox rejects payments.
        legs = []
        for rollup, to in payments:
            nonce = self._nonces[key, rollup.name]
            self._nonces[key, rollup.name] += 1
            legs.append(
                Transaction(
                    chain_id=rollup.chain_id,
                    sender=get_address(key),
                    nonce=nonce,
                    max_fee_per_gas=BASE_FEE,
                    gas=EVM_GAS,
                    to=to,
                    value=1,
                )
            )
        signed = bind_and_sign(self.genesis.chain_id, legs, [key] * len(legs), NO_EXPIRY)
        item = encode_evm_item([leg.raw for leg in signed.transactions], NO_EXPIRY)
        names = tuple(rollup.name for rollup in rollups)
        marker = Marker(to_hex(signed.id), make_account_key(recipient), names, must_abort)
        return Submission(group, marker, item, partial(self._evm_keys.append, key))


def _split(rollups: list[Rollup]) -> list[list[Rollup]]:
    return [rollups[start : start + MAX_LEGS] for start in range(0, len(rollups), MAX_LEGS)]


def _submit(submission: Submission, validator: str, url: str) -> None:
    """Ethereum bundles also use this method, because `seq_sendRawBundle` does not tell `accepted` from `held`."""
    try:
        response = call(url, "seq_sendTransactions", transactions=[{"item": to_hex(submission.item)}])
    except CallError:
        submission.resend_at = 0.0  # Another validator may take it at once.
        raise
    if response["results"][0]["status"] == "accepted":
        submission.accepted_by = validator
