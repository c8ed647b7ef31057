"""A validator that forks its lane (its chain of batches) by signing two batches for one position (L1, X5).

It also sends invalid batches, which peers must reject (L3, X7).
"""

from __future__ import annotations

from dataclasses import replace

from sequencer.protocol.chain.batch import Batch, decode_payload, encode_payload
from sequencer.protocol.host.effects import Effect, Send
from sequencer.protocol.primitives import Digest, Position, ValidatorId
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.host import BoundedDict

FORK_SHARE = 0.5
"""The probability of tampering with a batch that is sent to a peer."""


class ForkingLane(Behaviour):
    """Sends each peer the original batch, the conflicting one, both, or an invalid one."""

    name = "forking_lane"

    def on_epoch(self) -> None:
        self._forks: dict[Position, Batch] = BoundedDict()

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if not isinstance(effect, Send) or not isinstance(effect.message, Batch):
            return (effect,)
        if effect.message.header.lane != self.index or self.rng.random() >= FORK_SHARE:
            return (effect,)
        return self._tamper(effect.peer, effect.message)

    def _tamper(self, peer: ValidatorId, batch: Batch) -> tuple[Effect, ...]:
        fork = self._fork(batch)
        choice = self.rng.random()
        if choice < 0.6:
            return (Send(peer, self.track(fork)),)
        if choice < 0.8:
            return Send(peer, batch), Send(peer, self.track(fork))
        return (Send(peer, self.track(self._make_invalid(batch))),)

    def _fork(self, batch: Batch) -> Batch:
        """Return the conflicting batch, which has the same items in reverse order and one garbage item."""
        position = batch.header.position
        if position not in self._forks:
            previous = self._forks.get(position - 1)
            parent = batch.header.parent if previous is None else previous.digest
            items = (*reversed(decode_payload(batch.payload)), self.rng.randbytes(8))
            self._forks[position] = self.make_batch(position, parent, encode_payload(items), len(items))
        return self._forks[position]

    def _make_invalid(self, batch: Batch) -> Batch:
        """Return a batch with an unknown parent, a payload that does not match its hash, or an oversized payload."""
        position, parent = batch.header.position, self.draw_digest()
        oversize = b"\xc6" + bytes(self.node.config.genesis.parameters.max_batch_bytes)
        return self.rng.choice(
            [
                self._make_empty(position + self.rng.randint(1, 6), parent),
                self._make_empty(position + 1_000, parent),
                replace(batch, payload=batch.payload[:-1] + b"\x00"),
                self.make_batch(position, batch.header.parent, oversize, 1),
            ]
        )

    def _make_empty(self, position: Position, parent: Digest) -> Batch:
        return self.make_batch(position, parent, encode_payload(()), 0)
