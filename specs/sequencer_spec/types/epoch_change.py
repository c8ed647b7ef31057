"""The proof that an epoch has ended, and its verification (E5)."""

from dataclasses import dataclass
from typing import Annotated

from sequencer_spec.encoding import Range, require
from sequencer_spec.signatures import decode_signers
from sequencer_spec.types.commitment import Commitment, CommitmentCertificate
from sequencer_spec.types.committee import Committee, Validators, make_committee
from sequencer_spec.types.l1 import BridgeState, L1Config, compute_l1_checkpoint_digest, recover_l1_signer
from sequencer_spec.types.primitives import MAX_COMMITTEE_SIZE, Digest, L1Signature, SignerBitmap


@dataclass(frozen=True)
class L1Certificate:
    """A quorum's signatures on the L1 checkpoint of an epoch (E5e)."""

    bridge: BridgeState
    signer_bitmap: SignerBitmap
    signatures: Annotated[tuple[L1Signature, ...], Range(0, MAX_COMMITTEE_SIZE)]

    def validate(self) -> None:
        """Check that the bitmap of signers is canonical ("Signer bitmaps")."""
        decode_signers(self.signer_bitmap)


@dataclass(frozen=True)
class EpochChange:
    """The certified commitment of a closing block, with the validators of the next epoch (E5)."""

    commitment: Commitment
    certificate: CommitmentCertificate
    next_validators: Validators
    l1_certificate: L1Certificate | None = None

    def verify(self, genesis_hash: Digest, l1: L1Config | None, committee: Committee) -> Committee:
        """Check that this proves the end of the committee's epoch, and return the next committee (E5)."""
        commitment = self.commitment
        certificate = self.certificate
        require(commitment.genesis_hash == genesis_hash, "the commitment must belong to this network")
        require(commitment.epoch == committee.epoch, "the commitment must have the committee's epoch")
        require(commitment.validators_hash == committee.digest, "the commitment must name the committee")
        require(commitment.is_closing, "the commitment must be that of a closing block")

        require(certificate.height == commitment.height, "the certificate must have the commitment's height")
        require(certificate.digest == commitment.digest, "the certificate must have the commitment's digest")
        certificate.verify(genesis_hash, committee)

        next_committee = make_committee(genesis_hash, committee.epoch + 1, self.next_validators)
        require(next_committee.digest == commitment.next_validators_hash, "the commitment must name the next committee")

        require((l1 is None) == (self.l1_certificate is None), "exactly the networks with an L1 have L1 certificates")
        if l1 is not None and self.l1_certificate is not None:
            self._verify_l1_certificate(l1, self.l1_certificate, committee)
        return next_committee

    def _verify_l1_certificate(self, l1: L1Config, certificate: L1Certificate, committee: Committee) -> None:
        """Check that a quorum of the ending epoch's committee has signed the epoch change's L1 checkpoint (E5e)."""
        signers = decode_signers(certificate.signer_bitmap)
        require(len(signers) == len(certificate.signatures), "there must be one signature per signer")
        require(all(signer < committee.size for signer in signers), "every signer must be in the committee")
        require(committee.is_quorum(signers), "the signers must be a quorum")

        digest = compute_l1_checkpoint_digest(l1, self.commitment, certificate.bridge, self.next_validators)
        for signer, signature in zip(signers, certificate.signatures, strict=True):
            address = committee.validators[signer].l1_address
            require(recover_l1_signer(digest, signature) == address, "every signature must be valid")
