"""Accounts that sign a few bundles at a time, and resend them until the log has admitted them all."""

from __future__ import annotations

import random
from collections.abc import Callable, Container, Sequence
from typing import TypeAlias

from sequencer.protocol.crypto.signatures import Signer
from sequencer.protocol.items.bundle import Bundle, Leg
from sequencer.protocol.items.item import SignedBundle
from sequencer.protocol.primitives import Address
from sequencer.testing.simulation.clients import RETRY_US, START_US, STOP_US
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
        nodes: Sequence[SimulatedNode],
        nonce_key: int,
        eager: Container[Address] = (),
        stop_us: float = STOP_US,
    ) -> None:
        self._scheduler, self._rng, self._reference, self._nodes = scheduler, rng, reference, nodes
        self._genesis, self._nonce_key, self._eager, self._stop_us = reference.network, nonce_key, eager, stop_us

    def add(self, signer: Signer, draw: Draw) -> None:
        """Schedule an account's first turn."""
        self._scheduler.call_at(START_US, self._take_turn, signer, draw, [])

    def _take_turn(self, signer: Signer, draw: Draw, sent: list[SignedBundle]) -> None:
        rng, payer = self._rng, signer.public_key
        sequence = self._reference.sequences.get((payer, self._nonce_key), 0)
        sent = [each for each in sent if each.bundle.sequence >= sequence]
        drafts = () if sent or self._scheduler.now_us > self._stop_us else draw(payer)
        for number, (legs, needs_verdict) in enumerate(drafts, sequence):
            within = (self._genesis.item_rules.min_decide_within + rng.choice((0, 3))) * needs_verdict
            bundle = Bundle(self._genesis.network_id, payer, self._nonce_key, number, 0, FOREVER, within, (), legs)
            sent.append(SignedBundle(bundle, (signer.sign(bundle.signing_bytes),)))
        if sent:
            rng.choice(self._nodes).submit(self._scheduler.now_us, tuple(each.item_bytes for each in sent))
        wait_us = SECOND // 2 if payer in self._eager else rng.randint(SECOND, RETRY_US)
        self._scheduler.call_after(wait_us, self._take_turn, signer, draw, sent)
