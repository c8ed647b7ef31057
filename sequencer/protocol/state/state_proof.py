"""Proofs of a key's value at a height, built by the execution engine and verified by light clients.

A `KeyProof` leads from the key through its namespace's state root to a commitment's `exec_root`. A `StateProof` adds
the validators' certificate, so that it can be verified with only the genesis.
"""

from sequencer.protocol.chain.commitment import CertifiedChain
from sequencer.protocol.codec import WireStruct, decode, encode
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.leaves import ExecutionEntry, MerklePath
from sequencer.protocol.primitives import Digest, Height, RollupId, StateKey, StoredValue
from sequencer.protocol.results.proofs import MAX_PROOF_FILE_BYTES, ProofFile
from sequencer.protocol.state.tree_proof import TreeProof

STATE_PROOF_FORMAT = "ssq-state-1"


class KeyProof(WireStruct, frozen=True):
    """Proves that `key` in `namespace` has `value`, or is absent if `value` is None."""

    namespace: RollupId
    key: StateKey
    value: StoredValue | None
    tree: TreeProof
    resolved_height: Height
    receipt_root: Digest
    entry_path: MerklePath
    """The path to `exec_root` from the namespace's entry, which is rebuilt from the fields above."""

    def to_bytes(self) -> bytes:
        return encode(self)

    @classmethod
    def from_bytes(cls, data: bytes) -> KeyProof:
        """Decode a proof, or raise `DecodeError`."""
        return decode(data[: MAX_PROOF_FILE_BYTES + 1], cls, "key_proof")

    def compute_exec_root(self) -> Digest | None:
        """Return the `exec_root` that the proof leads to, or None if `entry_path` has the wrong length.

        Raises:
            VerificationError: The tree proof is malformed or shows a different value.
        """
        if self.tree.get_value(self.key) != self.value:
            raise VerificationError("state proof: the bucket does not hold the claimed value", check="state.value")
        state_root = self.tree.compute_root(self.key)
        entry = ExecutionEntry(self.namespace, self.resolved_height, state_root, self.receipt_root)
        return self.entry_path.compute_root(entry.to_bytes())


class StateProof(ProofFile, frozen=True, tag=STATE_PROOF_FORMAT):
    """A proof file with a key proof for the first commitment of a certified chain."""

    chain: CertifiedChain
    key_proof: KeyProof
