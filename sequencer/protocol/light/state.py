"""Verification of proofs against the exec root, which commits to every rollup's state.

For an external rollup, validators commit to the roots that its executors last certified. Such a proof therefore also
relies on an honest majority of those executors (A11b).
"""

from dataclasses import dataclass

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.committee import CommitteeSource
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.display import readable
from sequencer.protocol.light.chain import VerifiedBlock, decode_file, describe_block, root_mismatch, verify_chain
from sequencer.protocol.primitives import Height, RollupId, StateValue
from sequencer.protocol.state.state_proof import StateProof


@readable("value", "key", "namespace", hidden=["certificate"])
@dataclass(frozen=True, slots=True)
class VerifiedState(VerifiedBlock):
    """The value of one state key."""

    namespace: RollupId
    """A rollup, or 0 for the system state, which holds sequence numbers and fee balances."""
    key: str
    value: StateValue | None
    """None if the key is absent."""
    resolved_height: Height
    """The state reflects all of the rollup's items up to this height, which may be below `height`."""


def verify_state_proof(
    data: bytes, genesis: Genesis, verifier: Verifier, committees: CommitteeSource | None = None
) -> VerifiedState:
    """Verify a state proof file, or raise `VerificationError`."""
    file = decode_file(StateProof.from_bytes, data)
    commitment = verify_chain(file.chain, genesis, verifier, committees)
    proof = file.key_proof
    if proof.compute_exec_root() != commitment.exec_root:
        raise root_mismatch("state", "exec", commitment)
    return VerifiedState(*describe_block(file.chain), proof.namespace, proof.key, proof.value, proof.resolved_height)
