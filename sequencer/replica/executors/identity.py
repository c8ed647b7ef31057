"""The rollup that a node executes, and the keys with which it can sign for that rollup (A9, A52)."""

from dataclasses import dataclass, replace
from typing import NamedTuple, Self

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.crypto.signatures import Signer
from sequencer.protocol.items.attestation import Attestation, ExecutorVote, compute_attestation_signing_bytes
from sequencer.protocol.primitives import Digest, RollupId


class Seat(NamedTuple):
    """A position in a rollup's set of executors, and the key that is in force there."""

    position: int
    signer: Signer

    def sign(self, genesis_hash: Digest, attestation: Attestation) -> ExecutorVote:
        """Return this seat's vote for an attestation."""
        message = compute_attestation_signing_bytes(genesis_hash, attestation)
        return ExecutorVote(attestation, self.position, self.signer.sign(message))


@dataclass(frozen=True, slots=True)
class RollupNodeIdentity:
    """The external rollup that a node executes, and that node's keys."""

    rollup: RollupId
    watcher: Signer
    """The account that pays for challenges and assertions if the rollup is optimistic (W13)."""
    executor_keys: tuple[Signer, ...] = ()
    """The node is an executor while a seat has one of these keys."""
    is_watching: bool = True
    """Whether it uploads challenges and assertions. Only a deliberately faulty executor does not (W13)."""

    @classmethod
    def from_executor_key(cls, rollup: RollupId, key: Signer, *, is_watching: bool = True) -> Self:
        """Return the identity of a node whose one key both signs and pays, as for an executor of the genesis."""
        return cls(rollup, key, (key,), is_watching)

    def with_executor_key(self, key: Signer) -> Self:
        """Return this identity with a further executor key."""
        return replace(self, executor_keys=(*self.executor_keys, key))

    def find_seat(self, amended_genesis: Genesis) -> Seat | None:
        """Return the first seat that has one of this node's keys, or None if there is none or no such rollup yet."""
        executors = amended_genesis.item_rules.executor_sets.get(self.rollup)
        if executors is None:
            return None
        own = {key.public_key: key for key in self.executor_keys}
        for position, public_key in enumerate(executors.public_keys):
            if public_key in own:
                return Seat(position, own[public_key])
        return None

    def get_offer_signer(self, amended_genesis: Genesis) -> Signer:
        """Return the key that signs this node's offers of the rollup's state. Only that of a seat counts (A49c)."""
        seat = self.find_seat(amended_genesis)
        return self.watcher if seat is None else seat.signer
