"""Log and sign what this validator says; nothing is signed that was not logged first. # V10 V11 V12 P5"""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from sequencer.consensus.view_record import ViewRecord
from sequencer.crypto.signatures import Signer
from sequencer.types.block import BlockHeader
from sequencer.types.effects import Effect, PersistVote
from sequencer.types.peer_messages import MAX_HELLO_VOTES
from sequencer.types.primitives import Digest, Epoch, View
from sequencer.types.recovery import RecordKind, VoteRecord
from sequencer.types.signing import SignatureKind, compute_signing_bytes
from sequencer.types.vote import Certificate, Vote, VoteKind

_VOTE_KINDS = (VoteKind.NOTARIZE, VoteKind.NULLIFY, VoteKind.FINALIZE)


class VoteSigner:
    """The vote key of one validator in one epoch, or of an observer, which signs nothing."""

    def __init__(
        self,
        chain_id: Digest,
        epoch: Epoch,
        signer: Signer | None,
        log: Iterable[VoteRecord],
        certificates: Iterable[Certificate] = (),
    ) -> None:
        self._chain_id = chain_id
        self._epoch = epoch
        self._signer = signer
        self.can_sign = signer is not None
        """Whether this node is a validator in order."""
        # mutant: old_epoch_wal, vote_log_not_restored
        self.logged = tuple(
            record for record in log if record.epoch == epoch and record.kind in RecordKind and _is_view_record(record)
        )
        """What was logged before the start, in this epoch. # R1"""
        self.highest_view: View = max((record.number for record in self.logged), default=0)
        """Nothing new is signed in views below this. # R1"""
        # mutant: nullify_after_finalize.2, votes_not_resent.2
        self.logged_certificates = tuple(certificates)
        """N and Z that were logged with votes before the start; verified before they were logged. # R1"""
        self._logged_keys = frozenset((certificate.view, certificate.kind) for certificate in self.logged_certificates)
        self._unlogged: dict[tuple[View, VoteKind], Certificate] = {}
        """N and Z above the finalized view that no own vote was logged with."""

    def raise_highest_view(self, view: View) -> None:
        """Sign nothing new in views below this one: the node has been there. # C3 R2"""
        self.highest_view = max(self.highest_view, view)

    def add_justification(self, certificate: Certificate) -> None:
        """N or Z came: the next own vote above it is logged with it. # R1"""
        key = (certificate.view, certificate.kind)
        # mutant: certificates_not_logged
        if self.can_sign and key not in self._logged_keys:
            self._unlogged[key] = certificate

    def prune_justification(self, finalized_view: View) -> None:
        """Votes need no certificate up to the finalized view. # R1"""
        for key in [key for key in self._unlogged if key[0] <= finalized_view]:
            del self._unlogged[key]

    def stop(self) -> None:
        """Sign nothing more, for ever. # C2"""
        self._signer, self.can_sign = None, False

    def cast(
        self,
        record: ViewRecord,
        kind: VoteKind,
        digest: Digest,
        effects: list[Effect],
        header: BlockHeader | None = None,
    ) -> Vote:
        """Log the vote, note it in `record` and return it signed; the caller sends it afterwards.

        A notarize is logged with its `header`: should all validators restart at once, the votes
        certify the block again, and somebody must still know what it is. Every vote is logged with
        the certificates that it rests on, for votes alone may not give them again. # R1
        """
        logged = RecordKind(kind)
        fresh = self._pop_justification(record.view if kind is VoteKind.FINALIZE else record.view - 1)
        # mutant: vote_not_logged
        effects.append(PersistVote(VoteRecord(logged, self._epoch, record.view, digest), header, fresh))
        record.signed[logged] = digest
        return self.sign_vote(record.view, kind, digest)

    def sign_vote(self, view: View, kind: VoteKind, digest: Digest) -> Vote:
        """Return the vote over what is logged already; the same inputs give the same bytes."""
        signature = self._sign(SignatureKind(kind), view, digest)
        return Vote(kind, self._epoch, view, digest, signature)

    def sign_proposal(self, record: ViewRecord, header: BlockHeader, effects: list[Effect]) -> bytes:
        """Log the proposal and return the leader's signature. # P5"""
        logged = VoteRecord(RecordKind.PROPOSAL, self._epoch, header.view, header.digest)
        effects.append(PersistVote(logged, header, self._pop_justification(record.view - 1)))
        record.signed[RecordKind.PROPOSAL] = header.digest
        return self._sign(SignatureKind.PROPOSAL, header.view, header.digest)

    def sign_logged_votes(self, record: ViewRecord) -> list[Vote]:
        """Return the votes that `record` says were logged, signed again. # F5"""
        return [
            self.sign_vote(record.view, kind, record.signed[RecordKind(kind)])
            for kind in _VOTE_KINDS
            if RecordKind(kind) in record.signed
        ]

    def collect_hello_votes(self, records: Mapping[View, ViewRecord], finalized_view: View) -> tuple[Vote, ...]:
        """Return the newest own votes above the finalized view, ascending. # F5"""
        # mutant: votes_not_resent.1
        if not self.can_sign:
            return ()
        newest: list[Vote] = []
        for view in sorted((view for view in records if view > finalized_view), reverse=True):
            newest = [*self.sign_logged_votes(records[view]), *newest]
            if len(newest) >= MAX_HELLO_VOTES:  # while nothing becomes final, views pile up
                break
        return tuple(newest[-MAX_HELLO_VOTES:])

    def _pop_justification(self, last_view: View) -> tuple[Certificate, ...]:
        """Return the certificates up to `last_view` that are not in the log yet, Z before N; now they will be."""
        keys = [key for key in self._unlogged if key[0] <= last_view]
        return tuple(self._unlogged.pop(key) for key in sorted(keys, key=lambda key: (key[0], -key[1])))

    def _sign(self, kind: SignatureKind, view: View, digest: Digest) -> bytes:
        assert self._signer is not None  # callers ask can_sign first
        return self._signer.sign(compute_signing_bytes(self._chain_id, self._epoch, kind, view, digest))


def attach_entry_certificate(vote: Vote, entry: Certificate | None, is_resend: bool) -> Vote:
    """Return a nullify with the certificate that let its sender in. # F3 V11"""
    # mutant: no_certificate_forwarding.4, entry_not_attached
    return Vote(vote.kind, vote.epoch, vote.view, vote.digest, vote.signature, is_resend, entry)


def _is_view_record(record: VoteRecord) -> bool:
    return record.kind in (RecordKind.PROPOSAL, RecordKind.NOTARIZE, RecordKind.NULLIFY, RecordKind.FINALIZE)
