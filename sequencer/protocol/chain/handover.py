"""The approvals with which a network's last committee gives the settlement contract to a continuation (U5)."""

from collections.abc import Iterable

from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.l1 import compute_l1_committee_hash
from sequencer.protocol.committee import Committee
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.signatures import recover_address
from sequencer.protocol.primitives import Digest, ValidatorIndex


def compute_approval_digest(continuation: Genesis) -> Digest:
    """Return the hash that an L1 key signs to approve a handover of the contract.

    Its five words cannot be mistaken for the ten of a checkpoint.
    """
    l1 = continuation.l1
    assert l1 is not None
    words = (l1.chain_id.to_bytes(32), l1.contract.rjust(32, b"\0"), continuation.first_epoch.to_bytes(32))
    return keccak(b"".join((*words, continuation.hash, compute_l1_committee_hash(continuation.committee.validators))))


def verify_approvals(
    continuation: Genesis, committee: Committee, approvals: Iterable[bytes]
) -> dict[ValidatorIndex, bytes]:
    """Return the approvals in order of their signers, or raise `VerificationError` unless those are a quorum."""
    digest = compute_approval_digest(continuation)
    signatures = {}
    indices = {validator.l1_address: index for index, validator in enumerate(committee.validators)}
    for approval in approvals:
        if (index := indices.get(recover_address(digest, approval) or b"")) is None:
            problem = "is for another genesis, or is not from a member of the last committee"
            raise VerificationError(f"approval 0x{approval.hex()[:16]}... {problem}", check="approval.signer")
        signatures[index] = approval
    if not committee.is_quorum(signatures):
        missing = ", ".join(
            validator.name for index, validator in enumerate(committee.validators) if index not in signatures
        )
        problem = f"the signers hold at most two thirds of the power; ask more of {missing}"
        raise VerificationError(f"approvals: {problem}, or let users exit after the freeze", check="approval.quorum")
    return dict(sorted(signatures.items()))
