"""Notice what one validator says that excludes something else it said in the same view. # X1-X4 X7

Promises: nothing is verified, kept or sent here, and no vote depends on it; what is noticed waits in
`AgreementState.suspicions` until somebody verifies it. In the good case a look at two tables.
"""

from __future__ import annotations

from sequencer.consensus.state import ConsensusState
from sequencer.consensus.view_record import ViewRecord
from sequencer.types.block import BlockHeader, Proposal
from sequencer.types.evidence import InvalidProposal, SignedDigest, find_equivocation, make_signed_proposal_digest
from sequencer.types.primitives import Digest, Epoch, Signature, ValidatorIndex
from sequencer.types.signing import SignatureKind
from sequencer.types.vote import Certificate, Vote, VoteKind


def inspect_vote(state: ConsensusState, record: ViewRecord, signer: ValidatorIndex, vote: Vote) -> None:
    """A vote came, first or late: compare it with its signer's others and with the leader's proposal. # X1 X2 X3"""
    proposal = None if vote.kind is VoteKind.NULLIFY else record.proposal
    is_odd = proposal is not None and vote.digest != proposal.header.digest
    rivals = record.find_conflicts(signer, vote.kind, vote.digest)
    if not (is_odd or rivals):
        return
    statement = make_signed_vote_digest(vote.epoch, signer, record.view, vote.kind, vote.digest, vote.signature)
    _report_equivocations(state, statement, _find_conflicting_votes(record, statement, vote.kind))
    if proposal is not None and not rivals:
        # Either the voter or the leader says one thing here and another there; somebody may hold the other half.
        state.unverified_evidence += [statement, _get_signed_proposal(state, proposal)]


def inspect_certificate(state: ConsensusState, record: ViewRecord, certificate: Certificate) -> None:
    """A verified certificate came: whoever signed it may have told this node something else. # X1 X2 X3 C2"""
    kind, digest = certificate.kind, certificate.digest
    if record.has_conflict(kind, digest):
        for signer, signature in zip(certificate.signers, certificate.signatures, strict=True):
            statement = make_signed_vote_digest(certificate.epoch, signer, record.view, kind, digest, signature)
            _report_equivocations(state, statement, _find_conflicting_votes(record, statement, kind))
    is_about_block = kind is not VoteKind.NULLIFY and record.proposal is not None
    if is_about_block and record.proposal is not None and record.proposal.header.digest != digest:
        state.unverified_evidence.append(_get_signed_proposal(state, record.proposal))


def inspect_proposal(state: ConsensusState, record: ViewRecord, proposal: Proposal) -> None:
    """A leader's signed proposal came: compare it with the first one of the view, and with the votes. # X4"""
    statement = _get_signed_proposal(state, proposal)
    first = record.proposal
    if first is not None and first.header.digest != proposal.header.digest:
        _report_equivocations(state, statement, [_get_signed_proposal(state, first)])
    elif record.has_conflict(VoteKind.NOTARIZE, proposal.header.digest):
        state.unverified_evidence.append(statement)


def report_invalid_cut(state: ConsensusState, proposal: Proposal, parent: BlockHeader) -> None:
    """A signed proposal breaks V5 on its parent, for ever. # X7"""
    leader = state.committee.get_leader(proposal.header.view)
    state.unverified_evidence.append(InvalidProposal(leader, proposal.header, proposal.signature, parent))


def find_conflicts(state: ConsensusState, statement: SignedDigest) -> list[SignedDigest]:
    """Return what this node holds of the statement's signer and view that may exclude it."""
    record = state.records.get(statement.number)
    if record is None:
        return []
    if statement.kind is SignatureKind.PROPOSAL:
        is_leader = state.committee.get_leader(record.view) == statement.signer
        return [_get_signed_proposal(state, record.proposal)] if is_leader and record.proposal is not None else []
    return _find_conflicting_votes(record, statement, VoteKind(statement.kind))


def make_signed_vote_digest(
    epoch: Epoch, signer: ValidatorIndex, view: int, kind: VoteKind, digest: Digest, signature: Signature
) -> SignedDigest:
    """Return what a signature on a vote states."""
    return SignedDigest(SignatureKind(kind), epoch, signer, view, digest, signature)


def _find_conflicting_votes(record: ViewRecord, statement: SignedDigest, kind: VoteKind) -> list[SignedDigest]:
    return [
        make_signed_vote_digest(statement.epoch, statement.signer, record.view, *rival)
        for rival in record.find_conflicts(statement.signer, kind, statement.digest)
    ]


def _report_equivocations(state: ConsensusState, statement: SignedDigest, rivals: list[SignedDigest]) -> None:
    found = (find_equivocation(statement, rival) for rival in rivals)
    state.unverified_evidence.extend(pair for pair in found if pair is not None)


def _get_signed_proposal(state: ConsensusState, proposal: Proposal) -> SignedDigest:
    leader = state.committee.get_leader(proposal.header.view)
    return make_signed_proposal_digest(leader, proposal.header, proposal.signature)
