"""Simulated users who send Ethereum transactions and bundles to the two EVM rollups.

Each user signs a few items, resends them until they have been executed, and then signs more. The demand therefore
exceeds a small gas budget without growing without bound. The last user offers little more than the minimum base fee, so
its transactions may have to wait for ever, and the others sponsor its delegations (EIP-7702).
"""

import random
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from msgspec import structs

from sequencer.protocol.ethereum.authorization import Authorization
from sequencer.protocol.ethereum.binding import add_marker, compute_binding
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.protocol.ethereum.transaction import (
    ADDRESS_BYTES,
    SET_CODE,
    Transaction,
    get_address,
    sign_transaction,
)
from sequencer.protocol.items.bundle import BundleHeader
from sequencer.protocol.items.extensions.encrypted_bundle import compute_payer_marker
from sequencer.protocol.items.extensions.evm_bundle import (
    PAYER_MARKER_ADDRESS,
    EvmCondition,
    EvmConditionKind,
    encode_evm_item,
    hash_conditions,
)
from sequencer.testing.simulation.checkers.history import RunHistory
from sequencer.testing.simulation.client import RETRY_US, START_US, STOP_US, SimulatedClient, TrackedTransaction
from sequencer.testing.simulation.encryption import EncryptingClients
from sequencer.testing.simulation.evm.allocation import BALANCE, CONDITIONAL_KEY, USER_KEYS
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.scheduler import SECOND, Scheduler
from sequencer.testing.simulation.workload import FOREVER
from sequencer_spec.generators.evm_programs import MARKER_BYTES, MARKER_CONTRACT, encode_crossing

MAX_PENDING_ITEMS = 3
GENEROUS_FEE = 10**6 * MIN_BASE_FEE
"""A maximum fee that the base fee cannot reach within a run."""
FIRST_NONCE_KEY = 4
"""Each user's encrypted bundles have their own nonce key, above those of the other clients."""


class _SignedItem(NamedTuple):
    data: bytes
    first_leg: Transaction
    outer: BundleHeader | None = None
    """The public fields of its encrypted bundle, if it has one."""


@dataclass(slots=True)
class _User:
    index: int
    key: bytes
    address: bytes
    pending: list[_SignedItem] = field(default_factory=list)
    nonces: dict[int, int] = field(default_factory=dict)
    """The next nonce on each chain after the pending items."""


class EvmClients:
    """All users of the EVM rollups in one run."""

    def __init__(
        self,
        scheduler: Scheduler,
        rng: random.Random,
        history: RunHistory,
        reference: ReferenceInterpreter,
        encrypting: EncryptingClients | None,
    ) -> None:
        self._scheduler = scheduler
        self._rng = rng
        self._history = history
        self._reference = reference
        self._encrypting = encrypting
        self._chains = list(history.genesis.item_rules.embedded_evm_by_chain_id)
        self._users = [_User(index, key, get_address(key)) for index, key in enumerate(USER_KEYS)]
        self._frugal = self._users[-1]

    def start(self, client: SimulatedClient) -> None:
        """Schedule each user's first submission."""
        self._client = client
        for user in self._users:
            self._scheduler.call_at(START_US + self._rng.randrange(RETRY_US), self._submit, user)
        user = _User(len(self._users), CONDITIONAL_KEY, get_address(CONDITIONAL_KEY))
        self._scheduler.call_at(START_US, self._submit_conditional, user)

    def _submit(self, user: _User) -> None:
        if self._scheduler.now_us > STOP_US:
            return
        if not any(self._is_pending(user, item) for item in user.pending):
            user.nonces = {chain: self._read_nonce(chain, user.address) for chain in self._chains}
            user.pending = self._sign_items(user)
            self._client.send([self._describe(user, item) for item in user.pending])
        self._scheduler.call_after(self._rng.randint(RETRY_US // 3, RETRY_US), self._submit, user)

    def _describe(self, user: _User, item: _SignedItem) -> TrackedTransaction:
        """Return the item for the client. It is owed if its fee is generous (I13)."""
        return TrackedTransaction(item.data, partial(self._is_pending, user, item), lambda: user is not self._frugal)

    def _submit_conditional(self, user: _User) -> None:
        """Send an item with conditions once, since they may never hold."""
        user.nonces = {chain: self._read_nonce(chain, user.address) for chain in self._chains}
        legs = [self._make_leg(user) for _ in range(self._rng.randint(1, 2))]
        item = self._sign(user, legs, self._draw_conditions(user))
        self._client.submit((item.data,))
        if self._scheduler.now_us <= STOP_US:
            self._scheduler.call_after(self._rng.randint(SECOND, RETRY_US), self._submit_conditional, user)

    def _is_pending(self, user: _User, item: _SignedItem) -> bool:
        if item.outer is not None:  # Its plaintext never runs if the committee has changed twice.
            return self._reference.sequences.get((item.outer.payer, item.outer.nonce_key), 0) <= item.outer.sequence
        return self._read_nonce(item.first_leg.chain_id, user.address) <= item.first_leg.nonce

    def _read_nonce(self, chain: int | None, address: bytes) -> int:
        assert chain is not None
        return self._reference.get_evm(chain).get_account(address).nonce

    def _sign_items(self, user: _User) -> list[_SignedItem]:
        rng = self._rng
        if user is self._frugal:
            fee = MIN_BASE_FEE + rng.choice((0, MIN_BASE_FEE // 10))
            leg = structs.replace(self._make_leg(user), max_fee_per_gas=fee, max_priority_fee_per_gas=0)
            return [self._sign(user, [leg])]
        if self._encrypting is not None and rng.random() < 0.35:
            return [self._encrypt(user, self._encrypting)]
        return [self._sign(user, self._make_legs(user)) for _ in range(rng.randint(1, MAX_PENDING_ITEMS))]

    def _make_legs(self, user: _User) -> list[Transaction]:
        """Return a plain transaction, or the legs of a bundle. One in ten of those cannot afford its value."""
        draw = self._rng.random()
        if draw < 0.5:
            return [self._make_delegation(user) if draw < 0.12 else self._make_leg(user)]
        legs = [self._make_leg(user) for _ in range(self._rng.randint(2, 3))]
        if self._rng.random() < 0.1:
            legs[-1] = structs.replace(legs[-1], value=2 * BALANCE)
        return legs

    def _make_leg(self, user: _User) -> Transaction:
        """Return a transfer, or a call that writes a marker, reverts after writing it, or runs out of gas.

        Some calls go to the other chain. Those that carry ether revert after the remote call has returned.
        """
        rng = self._rng
        marker = self._rng.randbytes(MARKER_BYTES)
        to, data, gas = rng.choices(
            (
                (MARKER_CONTRACT, marker, 60_000),
                (MARKER_CONTRACT, marker, 2_000_000),
                (rng.randbytes(ADDRESS_BYTES), b"", 30_000),
                (MARKER_CONTRACT, marker + b"!", 60_000),
                (MARKER_CONTRACT, marker, 35_000),
            ),
            weights=(12, 1, 3, 2, 1),
        )[0]
        chain, other = rng.sample(self._chains, 2)
        value = rng.choice((0, 1, 10**15))
        if data and rng.random() < 0.3:
            to = CALLS_ADDRESS
            data = encode_crossing(other, data)
            gas = gas + 25_000
            value *= rng.random() < 0.2
        user.nonces[chain] += 1
        return Transaction(
            chain_id=chain,
            nonce=user.nonces[chain] - 1,
            max_priority_fee_per_gas=rng.choice((0, 0, 1, MIN_BASE_FEE)),
            max_fee_per_gas=GENEROUS_FEE,
            gas=gas,
            to=to,
            value=value,
            data=data,
            sender=user.address,
        )

    def _make_delegation(self, user: _User) -> Transaction:
        """Return a transaction that sets or removes the delegation of its sender or of the frugal user."""
        leg = self._make_leg(user)
        target = self._rng.choice((MARKER_CONTRACT, bytes(ADDRESS_BYTES)))
        chain = leg.chain_id or 0
        authority = self._rng.choice((user, self._frugal))
        if authority is user:
            nonce = leg.nonce + 1
            user.nonces[chain] = leg.nonce + 2
            if target == MARKER_CONTRACT == leg.to:
                leg = structs.replace(leg, to=user.address)
        else:
            nonce = self._read_nonce(chain, authority.address)  # This races with the authority's own transaction.
        authorization = Authorization(chain, target, nonce).sign(authority.key)
        return structs.replace(leg, type=SET_CODE, gas=leg.gas + 25_000, authorizations=(authorization,))

    def _sign(self, user: _User, legs: list[Transaction], conditions: Sequence[EvmCondition] = ()) -> _SignedItem:
        valid_until = FOREVER if len(legs) > 1 else 0
        if valid_until:
            binding = compute_binding(self._history.genesis.network_id, valid_until, hash_conditions(conditions), legs)
            legs = [add_marker(leg, binding) for leg in legs]
        return _SignedItem(
            encode_evm_item([sign_transaction(leg, user.key).raw for leg in legs], valid_until, conditions), legs[0]
        )

    def _draw_conditions(self, user: _User) -> list[EvmCondition]:
        """Return conditions on values near the current ones, so that the order of items decides whether they hold."""
        rng = self._rng
        conditions = list[EvmCondition]()
        for _ in range(rng.randint(1, 2)):
            chain = rng.choice(self._chains)
            kind = rng.choice(list(EvmConditionKind))
            account = self._reference.get_evm(chain).get_account(user.address)
            seconds = self._history.genesis.time_ms // 1_000 + self._scheduler.now_us // SECOND + rng.randint(0, 3)
            value = {
                EvmConditionKind.MIN_TIMESTAMP: seconds,
                EvmConditionKind.MAX_TIMESTAMP: seconds,
                EvmConditionKind.BALANCE: account.balance,
                EvmConditionKind.NONCE: account.nonce,
            }.get(kind, rng.choice((0, 10)))
            conditions.append(EvmCondition(chain, kind, value.to_bytes(32), user.address))
        return conditions

    def _encrypt(self, user: _User, encrypting: EncryptingClients) -> _SignedItem:
        payer = encrypting.payer
        nonce_key = FIRST_NONCE_KEY + user.index
        sequence = self._reference.sequences.get((payer, nonce_key), 0)
        outer = BundleHeader(self._history.genesis.network_id, payer, nonce_key, sequence, 0, FOREVER)
        access_list = ((PAYER_MARKER_ADDRESS, (compute_payer_marker(outer),)),)
        legs = [structs.replace(leg, access_list=access_list) for leg in self._make_legs(user)]
        plaintext = self._sign(user, legs).data
        gas = sum(leg.gas for leg in legs)
        return _SignedItem(encrypting.encrypt_transactions(plaintext, outer, gas).item_bytes, legs[0], outer)
