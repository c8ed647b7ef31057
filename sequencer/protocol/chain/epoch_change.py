"""The proof that an epoch has ended, which also names the next committee (E5).

Nodes change their committee on it, light clients follow a sequence of them, and it is the checkpoint that the L1
contract accepts. An epoch ends with its closing block.
"""

from dataclasses import dataclass
from typing import Annotated

from msgspec import Meta

from sequencer.protocol.chain.commitment import CertifiedChain, Commitment, CommitmentCertificate
from sequencer.protocol.chain.l1 import BridgeState, L1Config, L1Signature, encode_l1_checkpoint
from sequencer.protocol.codec import WireStruct
from sequencer.protocol.committee import Committee, Validator, Validators, make_committee
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import PeerError, VerificationError
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.signatures import recover_address
from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE
from sequencer.protocol.primitives import Digest, Epoch, ValidatorIndex
from sequencer.protocol.signing import SignerBitmap, decode_signers


class L1Certificate(WireStruct, frozen=True):
    """A quorum's signatures on the L1 checkpoint of an epoch, in ascending order of validator index (B1)."""

    bridge: BridgeState
    signer_bitmap: SignerBitmap
    signatures: Annotated[tuple[L1Signature, ...], Meta(max_length=MAX_COMMITTEE_SIZE)]

    @property
    def signers(self) -> tuple[ValidatorIndex, ...]:
        return decode_signers(self.signer_bitmap)

    def validate(self) -> None:
        decode_signers(self.signer_bitmap)


class EpochChange(WireStruct, frozen=True):
    """The certified commitment of an epoch's closing block, with the validators of the next epoch."""

    commitment: Commitment
    certificate: CommitmentCertificate
    next_validators: Validators
    l1_certificate: L1Certificate | None = None
    """Present exactly if the network settles on an L1."""

    @property
    def epoch(self) -> Epoch:
        """The epoch that has ended."""
        return self.commitment.epoch

    def get_next_committee(self) -> Committee:
        """Return the committee of the following epoch. It is authentic only if `verify` has passed."""
        return make_committee(self.commitment.genesis_hash, self.epoch + 1, self.next_validators)

    def verify(self, genesis_hash: Digest, l1: L1Config | None, committee: Committee, verifier: Verifier) -> None:
        """Raise `PeerError` unless `committee` has certified that its epoch ended with this commitment."""
        try:
            CertifiedChain((self.commitment,), self.certificate).verify(genesis_hash, committee, verifier)
        except VerificationError as error:
            raise self._invalid(error.check, str(error)) from None
        if not self.commitment.is_closing:
            raise self._invalid("epoch_change.closing", "the commitment is not that of a closing block")
        if self.get_next_committee().digest != self.commitment.next_validators_hash:
            raise self._invalid("epoch_change.next_validators", "the validators do not match next_validators_hash")
        if (l1 is None) != (self.l1_certificate is None):
            raise self._invalid("epoch_change.l1_certificate", "an L1 certificate is required exactly with an L1")
        if l1 is not None and self.l1_certificate is not None:
            self._verify_l1_certificate(l1, self.l1_certificate, committee)

    def _verify_l1_certificate(self, l1: L1Config, certificate: L1Certificate, committee: Committee) -> None:
        signers = certificate.signers
        is_complete = len(signers) == len(certificate.signatures) and all(signer < committee.size for signer in signers)
        if not is_complete or not committee.is_quorum(signers):
            raise self._invalid("epoch_change.l1_quorum", "the L1 certificate lacks the signatures of a quorum")
        digest = keccak(encode_l1_checkpoint(l1, self.commitment, certificate.bridge, self.next_validators))
        for signer, signature in zip(signers, certificate.signatures, strict=True):
            if recover_address(digest, signature) != committee.validators[signer].l1_address:
                raise self._invalid("epoch_change.l1_signature", f"the L1 signature of validator {signer} is invalid")

    def _invalid(self, check: str, problem: str) -> PeerError:
        return PeerError(f"end of epoch {self.epoch}: {problem}", check=check)


@dataclass(frozen=True, slots=True)
class Membership:
    """A node's place among the validators, which tells its host whom to connect to."""

    committee: Committee
    """The committee of the epoch that the node is in."""
    index: ValidatorIndex | None
    """The node's index in that committee, or None if none of its keys is a member."""
    validators: tuple[Validator, ...]
    """The members of the previous, current, next and newest known committees, each once and in order of id (E6)."""
