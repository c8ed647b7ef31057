"""What an executor accepts as the state of its rollup after state sync (A49c).

A snapshot from validators omits the external rollups. The executor keeps its own state if the rollup has not changed
since, and otherwise downloads it from another executor. An *offer* is an executor's signed statement of the state root
at one height.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import NamedTuple

from sequencer.protocol.chain.genesis import ExecutorSet
from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.crypto.signatures import Signer, Verifier
from sequencer.protocol.primitives import Digest, Height, PublicKey, RollupId

MAX_ROLLUP_STATE_BYTES = 64 << 30
"""The most tree nodes that an executor downloads. An external rollup has no quota."""


class StateOffer(NamedTuple):
    """The root that a rollup's state had after a height, according to one executor."""

    height: Height
    root: Digest
    public_key: PublicKey
    signature: bytes

    @staticmethod
    def sign(genesis_hash: Digest, rollup: RollupId, height: Height, root: Digest, signer: Signer) -> StateOffer:
        signature = signer.sign(_compute_signing_bytes(genesis_hash, rollup, height, root))
        return StateOffer(height, root, signer.public_key, signature)


@dataclass(frozen=True, slots=True)
class StateRequirement:
    """The conditions under which an offered state is the rollup's state at the height of a snapshot."""

    genesis_hash: Digest
    rollup: RollupId
    first_height: Height
    """The state has not changed after this height."""
    height: Height
    certified_root: Digest | None
    """The root in the snapshot's commitment, if it was certified at `first_height` or later."""
    executors: ExecutorSet

    def select(self, offers: Iterable[StateOffer], verifier: Verifier, is_trusting: bool = False) -> list[StateOffer]:
        """Return the offers of the required state. With `is_trusting`, any offer of a suitable height is believed."""
        offers = list(offers)
        timely = [offer for offer in offers if self.first_height <= offer.height <= self.height]
        if self.certified_root is not None:
            return [offer for offer in offers if offer.root == self.certified_root]
        signed = {(offer.public_key, offer.root) for offer in timely if self._is_signed(offer, verifier)}
        roots = {root for _, root in signed if sum(other == root for _, other in signed) >= self.executors.threshold}
        return [offer for offer in offers if offer.root in roots] or (timely if is_trusting else [])

    def _is_signed(self, offer: StateOffer, verifier: Verifier) -> bool:
        message = _compute_signing_bytes(self.genesis_hash, self.rollup, offer.height, offer.root)
        return offer.public_key in self.executors.public_keys and verifier(offer.public_key, message, offer.signature)


def _compute_signing_bytes(genesis_hash: Digest, rollup: RollupId, height: Height, root: Digest) -> bytes:
    return hash_tagged(Tag.ROLLUP_STATE, genesis_hash + encode((rollup, height, root)))
