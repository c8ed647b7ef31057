"""Sign checkpoints for a settlement contract without running a network."""

from collections.abc import Sequence

from sequencer.protocol.chain.commitment import Commitment, CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange, L1Certificate
from sequencer.protocol.chain.l1 import BridgeState, L1Config, encode_l1_checkpoint
from sequencer.protocol.committee import Validator
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.signatures import sign_digest
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.signing import encode_signers


def make_keys(epoch: int, size: int = 4) -> list[bytes]:
    return [keccak(bytes((epoch, index))) for index in range(size)]


def make_validators(epoch: int, size: int = 4) -> tuple[Validator, ...]:
    """Return a committee in which every key is new. Of four members, the last three are a quorum."""
    members = enumerate(make_keys(epoch, size), 2)
    return tuple(Validator("", bytes(32), power, l1_address=get_address(key)) for power, key in members)


def sign_epoch_change(
    config: L1Config, epoch: int, bridge: BridgeState, signers: Sequence[int], size: int = 4
) -> EpochChange:
    """Return the end of an epoch, with the L1 signatures of some members of `make_validators(epoch, size)`."""
    digest = keccak(b"")
    commitment = Commitment(digest, epoch, 10 * epoch + 10, digest, 0, *[digest] * 8)
    following = make_validators(epoch + 1, size)
    signed = keccak(encode_l1_checkpoint(config, commitment, bridge, following))
    keys = make_keys(epoch, size)
    signatures = tuple(sign_digest(keys[index], signed) for index in signers)
    unchecked = CommitmentCertificate(epoch, commitment.height, commitment.digest, b"", ())
    return EpochChange(commitment, unchecked, following, L1Certificate(bridge, encode_signers(signers), signatures))
