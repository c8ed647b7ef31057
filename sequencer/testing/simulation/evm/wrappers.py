"""Simulated users who send wrappers to the external EVM rollups, and mixed bundles (A36, A48).

Each user signs a few wrappers on the assumption that the earlier ones commit, so an abort also makes later ones fail.
The reference interpreter supplies the expected results. The users are also hostile: they publish a bundle's legs in a
wrapper of their own just before the bundle, and add junk to plain wrappers or declare too little gas for them.
"""

import random
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec import structs

from sequencer.protocol.ethereum.binding import add_marker, compute_binding
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS, Message
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.protocol.items.bundle import Bundle, Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.wrapper import compute_extra, make_legs, make_plain_leg, read_wrapper
from sequencer.protocol.primitives import Address, Digest, RollupId
from sequencer.protocol.results.executed import Decision, ExecutedBlock
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.client import RETRY_US, START_US, STOP_US, SimulatedClient
from sequencer.testing.simulation.evm.allocation import ESCROW_ROLLUP, GETH_ROLLUP, WRAPPING_KEYS
from sequencer.testing.simulation.evm.clients import GENEROUS_FEE
from sequencer.testing.simulation.evm.vault import VaultTransfer, VaultTransfers
from sequencer.testing.simulation.executors.geth import SimulatedGeth
from sequencer.testing.simulation.executors.node import Executor
from sequencer.testing.simulation.executors.workload import make_marked_leg
from sequencer.testing.simulation.ledgers.clients import LedgerClients
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import Scheduler
from sequencer.testing.simulation.workload import FOREVER, Workload
from sequencer_spec import evm_mailbox
from sequencer_spec.generators.evm_programs import (
    MARKER_BYTES,
    MARKER_CONTRACT,
    encode_crossing,
    encode_send,
    encode_take,
)

NONCE_KEY = 15
"""The nonce key of this module's transactions, which no other simulated client uses."""


@dataclass(slots=True)
class _User:
    key: bytes
    payer: Address
    pending: list[SignedBundle] = field(default_factory=list)
    nonces: dict[RollupId, int] = field(default_factory=dict)
    """The next nonce on each rollup if the pending wrappers commit."""


class _Draft(NamedTuple):
    kind: str
    """The name under which its outcome is counted."""
    legs: tuple[Leg, ...]
    transfer: VaultTransfer | None = None
    is_plain: bool = False


class WrapperClients(Observer):
    """The users of one run. `counts` gets the outcomes of their wrappers."""

    def __init__(
        self,
        scheduler: Scheduler,
        rng: random.Random,
        workload: Workload,
        reference: ReferenceInterpreter,
        *,
        vault: VaultTransfers,
        counts: Counter[str],
        ledgers: LedgerClients | None,
    ) -> None:
        self._scheduler = scheduler
        self._rng = rng
        self._workload = workload
        self._reference = reference
        self._vault = vault
        self._ledgers = ledgers
        self._counts = counts
        self._rules = workload.genesis.item_rules
        self._embedded = list(self._rules.embedded_evm_rollups)
        others = (*self._embedded, *self._rules.secured_kinds)
        self._external = [rollup for rollup in self._rules.chain_ids if rollup not in others]
        self._kinds: dict[Digest, str] = {}
        """The undecided wrappers."""
        self._geth_legs: dict[Digest, list[bytes]] = {}
        """The hashes of each bundle's transactions on the geth rollup, whose state the interpreter lacks."""
        self._geth_decisions: list[Decision] = []
        self._geths: dict[int, SimulatedGeth] = {}

    def start(self, client: SimulatedClient, executors: Sequence[Executor]) -> None:
        """Schedule each user's first submission."""
        self._client = client
        self._executors = executors
        self._geths = {node.index: node.client for node in executors if isinstance(node.client, SimulatedGeth)}
        for key, payer in zip(WRAPPING_KEYS, self._workload.accounts, strict=False):
            self._scheduler.call_at(START_US + self._rng.randrange(RETRY_US), self._submit, _User(key, payer))
        if self._external:
            self._scheduler.call_at(START_US, self._withdraw, _User(b"", self._workload.accounts[len(WRAPPING_KEYS)]))

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        for decision in block.decisions:
            if (kind := self._kinds.pop(decision.item_id, None)) is not None:
                self._counts[f"{kind}_{'aborted' if decision.reason else 'committed'}"] += 1
                if decision.item_id in self._geth_legs:
                    self._geth_decisions.append(decision)

    def check_end(self, history: RunHistory) -> None:
        """Check that each execution client has run all legs of the committed bundles, and no others (I16)."""
        self._vault.check_executors(self._executors)
        for node, geth in self._geths.items():
            results = {receipt.hash: receipt.is_success for block in geth.blocks for receipt in block.receipts}
            found = [
                (decision, {results.get(leg) for leg in self._geth_legs[decision.item_id]})
                for decision in self._geth_decisions
            ]
            reached = max((outcome.ordered_height for outcome, legs in found if legs != {None}), default=0)
            for decision, legs in found:
                is_run = not decision.reason and (decision.ordered_height < reached or legs != {None})
                self._counts["geth_bundles_checked"] += is_run
                if legs != {True if is_run else None}:
                    problem = "has legs of the aborted" if decision.reason else "lacks effects of the committed"
                    detail = f"its execution client {problem} bundle {decision.item_id.hex()[:8]}"
                    history.report("I16", decision.ordered_height, node, detail)

    def _read_nonce(self, rollup: RollupId, address: bytes) -> int:
        if rollup == GETH_ROLLUP:
            return max(read_account(geth.blocks[-1].state, address).nonce for geth in self._geths.values())
        return read_account(self._reference.states[rollup], address).nonce

    def _submit(self, user: _User) -> None:
        sequence = self._reference.sequences.get((user.payer, NONCE_KEY), 0)
        if not any(item.id in self._kinds for item in user.pending) and self._scheduler.now_us <= STOP_US:
            user.nonces = {rollup: self._read_nonce(rollup, get_address(user.key)) for rollup in self._rules.chain_ids}
            drafts = list(self._draw_vault_wrappers(user)) if self._external else []
            drafts += [draft for _ in range(self._rng.randint(1, 3)) for draft in self._draw_wrappers(user)]
            user.pending = [self._sign(user, number, draft) for number, draft in enumerate(drafts, sequence)]
            self._client.send([self._client.describe(signed, is_owed=False) for signed in user.pending])
        self._scheduler.call_after(self._rng.randint(RETRY_US // 3, RETRY_US), self._submit, user)

    def _draw_vault_wrappers(self, user: _User) -> Iterator[_Draft]:
        if self._rng.random() < 0.15:
            yield _Draft("plain_advance_requests", (self._vault.draw_plain_request(user.payer),), is_plain=True)
        if self._rng.random() < 0.7:
            transfer = self._vault.draw_deposit(user.payer, user.key, user.nonces[ESCROW_ROLLUP])
            user.nonces[ESCROW_ROLLUP] += bool(transfer.backing_change)
            yield self._draft_transfer(transfer)

    def _withdraw(self, sponsor: _User) -> None:
        """Send withdrawals with a payer of their own, because the users' wrappers often wait long for gas."""
        if self._scheduler.now_us > STOP_US:
            return
        if self._vault.can_withdraw and not any(signed.id in self._kinds for signed in sponsor.pending):
            sequence = self._reference.sequences.get((sponsor.payer, NONCE_KEY), 0)
            signed = self._sign(sponsor, sequence, self._draft_transfer(self._vault.draw_withdrawal(sponsor.payer)))
            sponsor.pending = [signed]
            self._client.send([self._client.describe(signed, is_owed=False)])
        self._scheduler.call_after(RETRY_US // 2, self._withdraw, sponsor)

    def _draft_transfer(self, transfer: VaultTransfer) -> _Draft:
        return _Draft(transfer.kind, transfer.legs, transfer)

    def _draw_wrappers(self, user: _User) -> Iterator[_Draft]:
        rng = self._rng
        if self._external and rng.random() < 0.3:
            rollup = rng.choice(self._external)
            signed = [sign_transaction(self._draw_call(user, rollup), user.key) for _ in range(rng.randint(1, 3))]
            plain = make_plain_leg(rollup, signed + signed[:1] * rng.randrange(2), user.payer)
            yield _Draft("plain_wrappers", (self._spoil(plain) if rng.random() < 0.5 else plain,), is_plain=True)
            return
        legs = self._draw_legs(user)
        for leg in legs:
            if leg.rollup in self._external and rng.random() < 0.2:
                stolen = structs.replace(leg, conditions=(), entries=leg.entries[:1])
                yield _Draft("stolen_legs", (stolen,), is_plain=True)
            elif leg.rollup in self._external and rng.random() < 0.1:
                entry = rng.choice((leg.entries[0], leg.entries[0][:-1]))
                alone = structs.replace(leg, entries=(entry,))
                yield _Draft("invalid_wrappers", (alone,))
        kind = "mixed_bundles" if any(leg.rollup in self._embedded for leg in legs) else "wrappers"
        yield _Draft(kind, legs)

    def _spoil(self, leg: Leg) -> Leg:
        """Insert a damaged transaction without declaring gas for it, so that a valid one no longer fits."""
        rng = self._rng
        entries = list(leg.entries)
        junk = rng.choice((entries[0][:-1], entries[0][:-32] + b"\xff" * 32, rng.randbytes(rng.randint(1, 200))))
        entries.insert(rng.randint(0, len(entries)), junk)
        return structs.replace(leg, entries=tuple(entries))

    def _sign(self, user: _User, sequence: int, draft: _Draft) -> SignedBundle:
        kind, legs, transfer, is_plain = draft
        bundle = Bundle(
            network_id=self._rules.network_id,
            payer=user.payer,
            nonce_key=NONCE_KEY,
            sequence=sequence,
            valid_from=0,
            valid_until=FOREVER,
            deps=(),
            legs=legs,
            no_verdict=is_plain,
        )
        self._kinds[bundle.id] = kind
        if transfer is not None:
            self._vault.track(bundle.id, transfer)
        if not is_plain and GETH_ROLLUP in bundle.rollups and (read := read_wrapper(bundle, self._rules).legs):
            self._geth_legs[bundle.id] = [leg.transaction.hash for leg in read if leg.rollup == GETH_ROLLUP]
        return self._workload.sign_bundle(bundle)

    def _draw_legs(self, user: _User) -> tuple[Leg, ...]:
        """Return two Ethereum legs, which may exchange a message, and often a leg of operations on a contended key."""
        rng = self._rng
        chain_ids = self._rules.chain_ids
        source, destination = rng.choices([*self._embedded, *self._external * 2], k=2)
        first = self._draw_call(user, source)
        second = self._draw_call(user, destination)
        messages: dict[int, list[Message]] = {}
        if rng.random() < 0.4:
            sent = evm_mailbox.Message(bytes(20), chain_ids[destination], bytes(20), bytes(32), rng.randbytes(40))
            first = structs.replace(first, to=MAILBOX_ADDRESS, data=encode_send(chain_ids[source], sent))
            if rng.random() < 0.9:
                second = structs.replace(second, to=MAILBOX_ADDRESS, data=encode_take(chain_ids[source], sent))
            messages[0] = [Message(*(sent if rng.random() < 0.9 else sent._replace(payload=b"")))]
        parts: list[Leg | Transaction] = [first, second]
        if rng.random() < 0.5 or {source, destination} <= set(self._embedded):
            failing = (Operation("require_equal", (1, 2)),) * (rng.random() < 0.1)
            parts.append(make_marked_leg(rng.choice(self._workload.rollups).id, user.payer, "kv/mixed", *failing))
        if self._ledgers is not None:
            parts += self._ledgers.draw_wrapper_legs(user.payer)
        binding = compute_binding(self._rules.network_id, FOREVER, compute_extra(parts), (first, second))
        parts[:2] = (sign_transaction(add_marker(transaction, binding), user.key) for transaction in (first, second))
        return make_legs(parts, messages, user.payer, FOREVER, self._rules)

    def _draw_call(self, user: _User, rollup: RollupId) -> Transaction:
        """Return a call that writes a marker, perhaps on the other chain, and sometimes reverts."""
        rng = self._rng
        chain_ids = self._rules.chain_ids
        to = MARKER_CONTRACT
        data = rng.randbytes(MARKER_BYTES) + b"!" * (rng.random() < 0.1)
        if rollup in self._embedded and rng.random() < 0.3:
            (other,) = set(self._embedded) - {rollup}
            to = CALLS_ADDRESS
            data = encode_crossing(chain_ids[other], data)
        gas = 2_000_000 if rollup in self._external and rng.random() < 0.5 else 90_000
        user.nonces[rollup] += 1
        return Transaction(
            chain_id=chain_ids[rollup],
            sender=get_address(user.key),
            nonce=user.nonces[rollup] - 1,
            max_fee_per_gas=GENEROUS_FEE,
            gas=gas,
            to=to,
            data=data,
        )
