"""Simulated users of the client rollups (A58).

They move large amounts between three accounts, so whether a payment succeeds depends on the outcomes before it. They
also send junk, declare too little gas, and put transactions that are bound to another account into their own legs.
"""

import random
from collections.abc import Sequence

from sequencer.protocol.crypto.signatures import Signer
from sequencer.protocol.items.bundle import Leg, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.extensions.client_legs import make_binding, make_client_leg
from sequencer.protocol.primitives import Address
from sequencer.testing.ledger import INITIAL_BALANCE, PAYMENT_GAS, make_payment
from sequencer.testing.simulation.client import SimulatedClient
from sequencer.testing.simulation.encryption import EncryptingClients
from sequencer.testing.simulation.executors.workload import make_marked_leg
from sequencer.testing.simulation.ledgers.allocation import LEDGER_ROLLUPS
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.scheduler import Scheduler
from sequencer.testing.simulation.senders import Draft, Senders
from sequencer.testing.simulation.workload import Workload

NONCE_KEY = 11
"""The nonce key of this module's bundles, which no other simulated client uses."""
HOLDERS = ("ann", "ben", "cid")
LARGE_GAS = 2_500_000
"""A block holds three legs that declare this much."""


class LedgerClients:
    """The users of one run. `signers` are accounts of the workload."""

    def __init__(
        self,
        scheduler: Scheduler,
        rng: random.Random,
        *,
        workload: Workload,
        reference: ReferenceInterpreter,
        signers: Sequence[Signer],
        encrypting: EncryptingClients | None,
    ) -> None:
        self._scheduler = scheduler
        self._rng = rng
        self._workload = workload
        self._reference = reference
        self._signers = signers
        self._encrypting = encrypting
        self._latest_bound: dict[Address, bytes] = {}
        """Each account's latest bound transaction, which the others steal."""

    def start(self, client: SimulatedClient) -> None:
        """Schedule each user's first submission."""
        senders = Senders(self._scheduler, self._rng, self._reference, client, NONCE_KEY, encrypt=self._maybe_encrypt)
        for signer in self._signers:
            senders.add(signer, self._draw_bundles)

    def draw_wrapper_legs(self, payer: Address) -> list[Leg]:
        """Return a leg to add to a bundle of Ethereum transactions, or none."""
        # Such bundles often abort for their nonces, so most of them get a payment that is too small to fail.
        small = make_payment(HOLDERS[0], HOLDERS[1], 1, make_binding(payer))
        reliable = make_client_leg(self._rng.choice(LEDGER_ROLLUPS), payer, [small], PAYMENT_GAS)
        return self._rng.choices([[], [reliable], [self._draw_leg(payer)]], weights=(2, 5, 1))[0]

    def _draw_bundles(self, payer: Address) -> list[Draft]:
        return [self._draw_bundle(payer) for _ in range(self._rng.randint(1, 4))]

    def _draw_bundle(self, payer: Address) -> Draft:
        rng = self._rng
        if rng.random() < 0.25:
            return (self._draw_leg(payer, is_plain=True),), False
        legs = [self._draw_leg(payer) for _ in range(rng.choice((1, 1, 2, 2, 3)))]
        if rng.random() < 0.5:
            failing = [Operation("require_equal", (1, 2))] if rng.random() < 0.25 else []
            other = make_marked_leg(rng.choice(self._workload.rollups).id, payer, "kv/ledger", *failing)
            legs.insert(rng.randint(0, len(legs)), other)
        return tuple(legs), True

    def _draw_leg(self, signer: Address, *, is_plain: bool = False) -> Leg:
        rng = self._rng
        transactions = [self._draw_transaction(signer, is_plain) for _ in range(rng.randint(1, 4 if is_plain else 2))]
        needed = PAYMENT_GAS * len(transactions)
        (gas,) = rng.choices((needed, needed - 1, LARGE_GAS), weights=(17, 1, 2))
        return make_client_leg(rng.choice(LEDGER_ROLLUPS), signer, transactions, gas)

    def _draw_transaction(self, signer: Address, is_plain: bool) -> bytes:
        rng = self._rng
        stolen = [transaction for owner, transaction in self._latest_bound.items() if owner != signer]
        if stolen and rng.random() < (0.2 if is_plain else 0.05):
            return rng.choice(stolen)
        if rng.random() < 0.03:
            return b"\xff" + rng.randbytes(rng.randrange(2_000))
        sender, recipient = rng.sample(HOLDERS, 2)
        amount = rng.randint(1, INITIAL_BALANCE // 2)
        if is_plain or rng.random() < 0.02:
            return make_payment(sender, recipient, amount)
        self._latest_bound[signer] = make_payment(sender, recipient, amount, make_binding(signer))
        return self._latest_bound[signer]

    def _maybe_encrypt(self, signed: SignedBundle) -> SignedBundle:
        gas = sum(signed.bundle.declared_gas.values())
        is_small = gas <= self._workload.genesis.item_rules.max_item_gas
        if self._encrypting is not None and is_small and self._rng.random() < 0.2:
            return self._encrypting.encrypt_transactions(signed.item_bytes, signed.bundle, gas)
        return signed
