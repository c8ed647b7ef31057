"""Detection of conflicting votes and proposals within one view (X1-X4, X7).

Consensus calls these functions for each vote, certificate and proposal. They verify no signatures and never affect
voting. They append findings to `ConsensusState.unverified_evidence` for the evidence pool to verify. A finding is
either complete evidence or a single `SignedDigest`, whose conflicting counterpart a peer may hold.
"""

from sequencer.ordering.consensus.state import ConsensusState
from sequencer.ordering.consensus.view_record import ViewRecord
from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.chain.evidence import (
    InvalidProposal,
    SignedDigest,
    find_equivocation,
    make_signed_proposal_digest,
)
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.primitives import Digest, Epoch, Signature, ValidatorIndex
from sequencer.protocol.signing import SignatureKind


def inspect_vote(state: ConsensusState, record: ViewRecord, signer: ValidatorIndex, vote: Vote) -> None:
    """Queue evidence if a vote conflicts with its signer's other votes or with the leader's proposal (X1, X2, X3)."""
    proposal = None if vote.kind is VoteKind.NULLIFY else record.proposal
    differs_from_proposal = proposal is not None and vote.digest != proposal.header.digest
    conflicts = record.find_conflicts(signer, vote.kind, vote.digest)
    if not (differs_from_proposal or conflicts):
        return
    signed = make_signed_vote_digest(vote.epoch, signer, record.view, vote.kind, vote.digest, vote.signature)
    _report_equivocations(state, signed, _find_conflicting_votes(record, signed, vote.kind))
    if proposal is not None and not conflicts:
        # The voter or the leader may have equivocated, and a peer may hold the conflicting signature.
        state.unverified_evidence += [signed, _get_signed_proposal(state, proposal)]


def inspect_certificate(state: ConsensusState, record: ViewRecord, certificate: Certificate) -> None:
    """Queue evidence if a verified certificate conflicts with its signers' votes or with the proposal (X1-X3, C2)."""
    kind = certificate.kind
    digest = certificate.digest
    if record.has_conflict(kind, digest):
        for signer, signature in zip(certificate.signers, certificate.signatures, strict=True):
            signed = make_signed_vote_digest(certificate.epoch, signer, record.view, kind, digest, signature)
            _report_equivocations(state, signed, _find_conflicting_votes(record, signed, kind))
    is_about_block = kind is not VoteKind.NULLIFY
    if is_about_block and record.proposal is not None and record.proposal.header.digest != digest:
        state.unverified_evidence.append(_get_signed_proposal(state, record.proposal))


def inspect_proposal(state: ConsensusState, record: ViewRecord, proposal: Proposal) -> None:
    """Queue evidence if a proposal conflicts with the view's first proposal or with the stored votes (X4)."""
    signed = _get_signed_proposal(state, proposal)
    first = record.proposal
    if first is not None and first.header.digest != proposal.header.digest:
        _report_equivocations(state, signed, [_get_signed_proposal(state, first)])
    elif record.has_conflict(VoteKind.NOTARIZE, proposal.header.digest):
        state.unverified_evidence.append(signed)


def report_invalid_cut(state: ConsensusState, proposal: Proposal, parent: BlockHeader) -> None:
    """Report a signed proposal whose cut is invalid relative to its parent's (V5, X7)."""
    leader = state.committee.get_leader(proposal.header.view)
    state.unverified_evidence.append(InvalidProposal(leader, proposal.header, proposal.signature, parent))


def find_conflicts(state: ConsensusState, signed: SignedDigest) -> list[SignedDigest]:
    """Return stored signatures of the same signer and view that may conflict with `signed`."""
    record = state.records.get(signed.number)
    if record is None:
        return []
    if signed.kind is SignatureKind.PROPOSAL:
        is_leader = state.committee.get_leader(record.view) == signed.signer
        if is_leader and record.proposal is not None:
            return [_get_signed_proposal(state, record.proposal)]
        return []
    return _find_conflicting_votes(record, signed, VoteKind(signed.kind))


def make_signed_vote_digest(
    epoch: Epoch, signer: ValidatorIndex, view: int, kind: VoteKind, digest: Digest, signature: Signature
) -> SignedDigest:
    """Convert a vote to the form used in evidence."""
    return SignedDigest(SignatureKind(kind), epoch, signer, view, digest, signature)


def _find_conflicting_votes(record: ViewRecord, signed: SignedDigest, kind: VoteKind) -> list[SignedDigest]:
    return [
        make_signed_vote_digest(signed.epoch, signed.signer, record.view, *conflict)
        for conflict in record.find_conflicts(signed.signer, kind, signed.digest)
    ]


def _report_equivocations(state: ConsensusState, signed: SignedDigest, conflicts: list[SignedDigest]) -> None:
    found = (find_equivocation(signed, conflict) for conflict in conflicts)
    state.unverified_evidence.extend(pair for pair in found if pair is not None)


def _get_signed_proposal(state: ConsensusState, proposal: Proposal) -> SignedDigest:
    leader = state.committee.get_leader(proposal.header.view)
    return make_signed_proposal_digest(leader, proposal.header, proposal.signature)
