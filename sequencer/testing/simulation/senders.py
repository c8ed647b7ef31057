"""Accounts that sign a few bundles at a time, and wait until the log has admitted them all."""

import random
from collections.abc import Callable, Container
from typing import TypeAlias

from msgspec.structs import replace

from sequencer.protocol.crypto.signatures import Signer
from sequencer.protocol.items.bundle import DEFAULT_MAX_PRICE, Bundle, Leg
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.primitives import Address
from sequencer.testing.simulation.client import RETRY_US, START_US, STOP_US, SimulatedClient, TrackedTransaction
from sequencer.testing.simulation.reference import ReferenceInterpreter
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import SECOND, Scheduler
from sequencer.testing.simulation.workload import FOREVER

Draft: TypeAlias = tuple[tuple[Leg, ...], bool]
"""The legs of a bundle, and whether it waits for a verdict."""
Draw: TypeAlias = Callable[[Address], list[Draft]]
"""Returns a payer's next bundles."""


class Senders:
    """Accounts that use one nonce key. Those in `eager` take two turns per second."""

    def __init__(
        self,
        scheduler: Scheduler,
        rng: random.Random,
        reference: ReferenceInterpreter,
        client: SimulatedClient,
        nonce_key: int,
        eager: Container[Address] = (),
        stop_us: float = STOP_US,
        max_price: int = DEFAULT_MAX_PRICE,
        encrypt: Callable[[SignedBundle], SignedBundle] = lambda signed: signed,
        choose_node: Callable[[], SimulatedNode | None] = lambda: None,
    ) -> None:
        """Prepare to send. `choose_node` says where to try first, instead of the client's choice."""
        self._scheduler = scheduler
        self._rng = rng
        self._reference = reference
        self._client = client
        self._genesis = reference.network
        self._nonce_key = nonce_key
        self._eager = eager
        self._stop_us = stop_us
        self._max_price = max_price
        self._encrypt = encrypt
        self._choose_node = choose_node

    def add(self, signer: Signer, draw: Draw) -> None:
        """Schedule an account's first turn."""
        self._scheduler.call_at(START_US, self._take_turn, signer, draw, [])

    def _take_turn(self, signer: Signer, draw: Draw, sent: list[TrackedTransaction]) -> None:
        if self._scheduler.now_us > self._stop_us:
            return
        if not any(transaction.is_pending() for transaction in sent):
            sent = self._sign(signer, draw(signer.public_key))
            self._client.send(sent, self._choose_node())
        wait_us = SECOND // 2 if signer.public_key in self._eager else self._rng.randint(SECOND, RETRY_US)
        self._scheduler.call_after(wait_us, self._take_turn, signer, draw, sent)

    def _sign(self, signer: Signer, drafts: list[Draft]) -> list[TrackedTransaction]:
        payer = signer.public_key
        first_sequence = self._reference.sequences.get((payer, self._nonce_key), 0)
        transactions = []
        for sequence, (legs, needs_verdict) in enumerate(drafts, first_sequence):
            is_external = any(leg.rollup in self._genesis.item_rules.external_rollups for leg in legs)
            bundle = Bundle(
                network_id=self._genesis.network_id,
                payer=payer,
                nonce_key=self._nonce_key,
                sequence=sequence,
                valid_from=0,
                valid_until=FOREVER,
                deps=(),
                legs=legs,
                no_verdict=is_external and not needs_verdict,
            )
            bundle = replace(bundle, max_price=self._max_price)
            signed = SignedBundle(bundle, (signer.sign(bundle.signing_bytes),))
            transactions.append(self._client.describe(self._encrypt(signed), is_owed=False))
        return transactions
