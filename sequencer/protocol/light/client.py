"""The light client, which follows committee changes and decides whose certificates to believe (E8-E12).

It does no I/O and reads no clock. Callers fetch the proofs of epoch changes, and pass the Unix time in milliseconds.
"""

from __future__ import annotations

import math
from typing import Protocol

from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.evidence import Equivocation, SignedDigest, find_equivocation
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.signatures import Verifier
from sequencer.protocol.errors import LocalError, PeerError, SequencerError, UnknownEpochError, VerificationError
from sequencer.protocol.light.chain import VerifiedBlock
from sequencer.protocol.light.trust import TrustedEpoch, compute_trust_expiry, is_seeded
from sequencer.protocol.primitives import Epoch, Height
from sequencer.protocol.signing import SignatureKind

MAX_EPOCHS_IN_MEMORY = 2_048
MAX_REMEMBERED_CERTIFICATES = 1_024
DEFAULT_MAX_AGE_SECONDS = 120.0
"""How old a block may be for its state to count as current. This allows for a slow node and an inexact clock."""


class TrustExpiredError(LocalError):
    """The newest committee that the client knows may have withdrawn its stake (E9)."""

    reason = "trust_expired"


class ForkError(SequencerError):
    """One committee has certified two histories, so more than a third of its power is Byzantine (E12).

    Attributes:
        evidence: One piece against each validator that signed both certificates (X6). It is empty if the certificates
            are for different heights.
    """

    reason = "fork"

    def __init__(self, first: CommitmentCertificate, second: CommitmentCertificate) -> None:
        super().__init__(
            f"the committee of epoch {first.epoch} has certified conflicting commitments at heights {first.height} and "
            f"{second.height}; trust no result of this network until its operators have resolved the fork",
            check="certificate.conflict",
        )
        earlier = {signed.signer: signed for signed in _list_signatures(first)}
        found = (
            find_equivocation(earlier[signature.signer], signature)
            for signature in _list_signatures(second)
            if signature.signer in earlier
        )
        self.evidence: tuple[Equivocation, ...] = tuple(committee for committee in found if committee is not None)


class EpochArchive(Protocol):
    """Holds the epoch changes that a light client has accepted."""

    @property
    def end(self) -> Epoch:
        """One more than the highest saved epoch, or 0 if there is none."""

    def get(self, epoch: Epoch) -> EpochChange | None: ...

    def save(self, change: EpochChange) -> None: ...


class MemoryArchive:
    """An `EpochArchive` of the newest `capacity` epochs."""

    def __init__(self, capacity: int = MAX_EPOCHS_IN_MEMORY) -> None:
        self.end: Epoch = 0
        self._capacity = capacity
        self._changes: dict[Epoch, EpochChange] = {}

    def get(self, epoch: Epoch) -> EpochChange | None:
        return self._changes.get(epoch)

    def save(self, change: EpochChange) -> None:
        self._changes[change.epoch] = change
        self.end = max(self.end, change.epoch + 1)
        if len(self._changes) > self._capacity:
            del self._changes[next(iter(self._changes))]


class LightClient:
    """Follows the changes of committee from a trusted starting point, and decides which certificates to believe.

    Pass it as `committees` to the `verify_*` functions, whose results must then pass `accept`.
    """

    def __init__(
        self,
        genesis: Genesis,
        verifier: Verifier,
        trust: TrustedEpoch | None = None,
        archive: EpochArchive | None = None,
        *,
        is_expiring: bool = True,
    ) -> None:
        """Start from the genesis, from `trust` or from the newest change in `archive`, whichever is latest.

        With `is_expiring` off, the client also believes committees that may have withdrawn their stake.
        """
        self.genesis = genesis
        """The genesis, with the rollups and executors of the newest verified directory (A50)."""
        self.directory_height: Height = 0
        """The height at which that directory was proven."""
        self.verifier = verifier
        self.archive = archive or MemoryArchive()
        self._is_expiring = is_expiring
        self.trust = trust
        """The starting point, until its proof has been applied."""
        self._certificates: dict[tuple[Epoch, Height], CommitmentCertificate] = {}
        self._committee = genesis.committee
        """The committee that was last looked up, whose digest is cached."""
        self._newest_time_ms = 0

    @property
    def epoch(self) -> Epoch:
        """The newest epoch that is known to have begun."""
        return max(self.archive.end, self.genesis.first_epoch)

    @property
    def next_epoch(self) -> Epoch:
        """The epoch whose proof `apply` expects."""
        return self.epoch if self.trust is None else self.trust.epoch

    def is_behind(self, epoch: Epoch) -> bool:
        """Return whether further proofs can reveal the committee of `epoch`."""
        return self.trust is not None or epoch > max(self.genesis.first_epoch + 1, self.epoch)

    def get_committee(self, epoch: Epoch) -> Committee:
        """Return the committee of an epoch, or raise `UnknownEpochError`."""
        if epoch < self.genesis.first_epoch + 2:
            return self.genesis.get_committee(epoch)
        if epoch != self._committee.epoch:
            if (change := self.archive.get(epoch - 1)) is None:
                problem = "is not known yet" if self.is_behind(epoch) else "precedes the trusted epoch"
                raise UnknownEpochError(f"epoch: the committee of epoch {epoch} {problem}", epoch)
            self._committee = change.get_next_committee()
        return self._committee

    def get_expiry(self, epoch: Epoch) -> float:
        """Return the time from which the signatures of an epoch's committee no longer count. It can be infinite."""
        if self._is_expiring:
            return compute_trust_expiry(self.genesis, epoch, self.archive.get)
        return math.inf

    def check_trust(self, now_ms: int) -> None:
        """Raise `TrustExpiredError` if the client can no longer learn anything without a newer starting point."""
        if self.trust is None and now_ms >= (expiry := self.get_expiry(self.epoch)):
            raise TrustExpiredError(
                f"trust in the committee of epoch {self.epoch} expired {_describe_age(now_ms - expiry)}, so it "
                "may have withdrawn its stake; get a recent EPOCH:0xDIGEST from a source that you trust, such as "
                "`sequencer proof sync` on your own node, and pass it as --trust or as the SDK's `trust`",
                check="trust.expired",
            )

    def apply(self, change: EpochChange, now_ms: int) -> None:
        """Accept the proof for `next_epoch`, or compare the proof of an earlier epoch with the known one (E8).

        Raises:
            VerificationError: The proof is invalid, skips an epoch or is not the trusted one.
            TrustExpiredError: The committee that signed it may have withdrawn its stake.
            ForkError: A different proof for this epoch is known.
        """
        known = self.archive.get(change.epoch)
        if self.trust is not None:
            _check_trusted(change, self.trust, self.genesis)
            if known is not None and known.commitment != change.commitment:
                message = f"trust: {self.trust} contradicts the saved state; correct it or delete that state"
                raise LocalError(message, check="trust.mismatch")
            self.trust = None
        elif known is None or known.commitment != change.commitment:
            if known is None and change.epoch != self.next_epoch:
                message = f"expected the end of epoch {self.next_epoch}, got {change.epoch}"
                raise VerificationError(message, check="epoch_change.epoch")
            try:
                change.verify(self.genesis.hash, self.genesis.l1, self.get_committee(change.epoch), self.verifier)
            except PeerError as error:
                raise VerificationError(str(error), check=error.check) from None
            if known is not None:
                self._check_bonded(change.epoch, now_ms)
                raise ForkError(known.certificate, change.certificate)
            self.accept(change.certificate, change.commitment.time_ms, now_ms)
        if known is None:
            self.archive.save(change)

    def accept(self, certificate: CommitmentCertificate, time_ms: int, now_ms: int) -> None:
        """Check that a certificate with valid signatures can be believed. It covers a block of `time_ms`.

        Raises:
            VerificationError: Its committee may have withdrawn its stake, or did not serve at its height.
            TrustExpiredError: That may be true of the newest known committee too.
            ForkError: It conflicts with an earlier certificate.
        """
        epoch = certificate.epoch
        height = certificate.height
        self._check_bonded(epoch, now_ms)
        start = self.archive.get(epoch - 1) if epoch else None
        end = self.archive.get(epoch)
        if (start is not None and height <= start.commitment.height) or (end and height > end.commitment.height):
            raise VerificationError(f"certificate: height {height} is not in epoch {epoch}", check="certificate.epoch")
        is_closing = end is not None and height == end.commitment.height
        if end and is_closing:
            known = end.certificate
        else:
            known = self._certificates.setdefault((epoch, height), certificate)
        if known.digest != certificate.digest:
            raise ForkError(known, certificate)
        if len(self._certificates) > MAX_REMEMBERED_CERTIFICATES:
            del self._certificates[next(iter(self._certificates))]
        self._newest_time_ms = max(self._newest_time_ms, time_ms)

    def _check_bonded(self, epoch: Epoch, now_ms: int) -> None:
        if now_ms >= (expiry := self.get_expiry(epoch)):
            self.check_trust(now_ms)
            raise VerificationError(
                f"certificate: trust in the committee of epoch {epoch} expired {_describe_age(now_ms - expiry)}, so it "
                "could have signed anything since",
                check="certificate.unbonded",
            )

    def check_current(self, block: VerifiedBlock, now_ms: int, max_age_seconds: float) -> None:
        """Raise `VerificationError` if the block is too old for its state to count as current (E11).

        Block time can stand still on a development network, so there the age is relative to the newest verified block.
        """
        now_ms = max(self._newest_time_ms, 0 if is_seeded(self.genesis) else now_ms)
        check_age(block, now_ms, max_age_seconds)


def check_age(block: VerifiedBlock, now_ms: int, max_age_seconds: float) -> None:
    """Raise `VerificationError` if the block is older than `max_age_seconds`."""
    if (age := (now_ms - block.time_ms) / 1000) > max_age_seconds:
        raise VerificationError(
            f"the value is that of height {block.height}, {age:.0f} s ago, and may have changed since; ask a node that "
            "is up to date, or name the height to read an old value",
            check="state.age",
        )


def _describe_age(age_ms: float) -> str:
    days = age_ms / 86_400_000
    if days >= 2:
        return f"{days:.0f} days ago"
    return f"{age_ms / 1000:.0f} s ago"


def _check_trusted(change: EpochChange, trust: TrustedEpoch, genesis: Genesis) -> None:
    commitment = change.commitment
    if (change.epoch, commitment.digest) != trust or not commitment.is_closing:
        raise VerificationError(f"trust: the end of epoch {change.epoch} is not {trust}", check="trust.digest")
    if commitment.genesis_hash != genesis.hash:  # A genesis from a node could name any first committee.
        message = f"trust: belongs to the genesis {commitment.genesis_hash.hex()}, not to {genesis.hash.hex()}"
        raise VerificationError(message, check="trust.genesis_hash")
    if change.get_next_committee().digest != commitment.next_validators_hash:
        message = f"end of epoch {change.epoch}: the validators do not match next_validators_hash"
        raise VerificationError(message, check="epoch_change.next_validators")
    if change.certificate.digest != commitment.digest:
        raise VerificationError(
            f"certificate: does not match commitment {commitment.height}", check="certificate.digest"
        )


def _list_signatures(certificate: CommitmentCertificate) -> list[SignedDigest]:
    kind = SignatureKind.COMMITMENT
    epoch = certificate.epoch
    height = certificate.height
    pairs = zip(certificate.signers, certificate.signatures, strict=True)
    return [SignedDigest(kind, epoch, signer, height, certificate.digest, signature) for signer, signature in pairs]
