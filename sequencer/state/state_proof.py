"""Claim what one key holds at one height, with all that ties it to that height's commitment.

A claim is proven against the commitment; a `StateProof` file adds the certified chain, and so
needs nothing but the genesis. Namespace 0 is the system state: sequences, deposits, fees.
"""

from __future__ import annotations

from sequencer.codec import WireStruct, decode, encode
from sequencer.errors import VerificationError
from sequencer.state.tree_proof import TreeProof
from sequencer.types.bundle import StateKey, StoredValue
from sequencer.types.commitment import CertifiedChain
from sequencer.types.leaves import ExecutionEntry, MerklePath
from sequencer.types.primitives import Digest, Height, RollupId
from sequencer.types.proofs import MAX_PROOF_FILE_BYTES, ProofFile

STATE_PROOF_FORMAT = "ssq-state-1"


class KeyProof(WireStruct, frozen=True):
    """`key` of `namespace` holds `value` (None: is absent)."""

    namespace: RollupId
    key: StateKey
    value: StoredValue | None
    tree: TreeProof
    resolved_height: Height
    receipt_root: Digest
    outbox_root: Digest
    entry_path: MerklePath
    """Place of the namespace's row under the exec root; its state root is what `tree` leads to."""

    def to_bytes(self) -> bytes:
        """Return the canonical bytes."""
        return encode(self)

    @classmethod
    def from_bytes(cls, data: bytes) -> KeyProof:
        """Read a claim; raises `DecodeError` naming the field."""
        return decode(data[: MAX_PROOF_FILE_BYTES + 1], cls, "key_proof")

    def compute_exec_root(self) -> Digest | None:
        """Return the exec root under which the claim holds, or None if a path has a wrong length.

        Raises `VerificationError` if the tree proof says another value than the claim.
        """
        if self.tree.get_value(self.key) != self.value:
            raise VerificationError("state proof: the bucket does not hold the claimed value")
        state_root = self.tree.compute_root(self.key)
        row = ExecutionEntry(self.namespace, self.resolved_height, state_root, self.receipt_root, self.outbox_root)
        return self.entry_path.compute_root(row.to_bytes())


class StateProof(ProofFile, frozen=True, tag=STATE_PROOF_FORMAT):
    """A claim about height h with the commitments h..H and the certificate of H."""

    chain: CertifiedChain
    key_proof: KeyProof
