"""Say in words why a validator has not voted and what it awaits, for its log and its RPC.

Each text is a phrase that follows the validator's name, such as "awaits the proposal of val1". The functions only read
the state of consensus, and the protocol never reads their results.
"""

from collections.abc import Iterable

from sequencer.ordering.consensus import voting_rules as rules
from sequencer.ordering.consensus.state import ConsensusState
from sequencer.ordering.consensus.view_record import ViewRecord
from sequencer.ordering.consensus.vote_history import Abstention
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.primitives import Digest, ValidatorIndex

MAX_NAMES = 8
"""A text names this many validators in one list, and counts the others."""


def explain_result(state: ConsensusState, result: rules.RuleResult) -> Abstention | None:
    """Return the objection that the voting rules have to the current proposal, or None if they accept it."""
    match result:
        case rules.Accept():
            return None
        case rules.Wait():
            reason = f"did not vote for the proposal of {_name_leader(state)}, awaiting {result.missing}"
            if result.missing_batches:
                owners = [lane for lane, _ in result.missing_batches]
                reason += f" of {_join_names(state, owners)}"
        case rules.Reject():
            reason = f"rejected the proposal of {_name_leader(state)}, because {result.reason}"
            if result.lane is not None:
                reason += f", in the lane of {state.committee.validators[result.lane].name}"
            reason += f" ({result.rule})"
    return Abstention(reason, is_objection=True)


def explain_missing_proposal(state: ConsensusState) -> Abstention:
    """Say why the validator gives up the current view without having a proposal."""
    if state.leader == state.own_index:
        reason = f"did not propose, awaiting {_describe_leader_wait(state)}"
    elif state.record.has_vote(state.leader, VoteKind.NULLIFY, ZERO_DIGEST):
        reason = f"got a nullify vote from {_name_leader(state)} instead of a proposal"
    elif state.clock.is_leader_inactive:
        reason = f"did not wait for a proposal from {_name_leader(state)}, which had been silent in recent views"
    else:
        reason = f"got no proposal from {_name_leader(state)} in time"
    return Abstention(reason, is_objection=False)


def describe_wait(state: ConsensusState) -> str:
    """Say what a committee member awaits to leave the current view, and to finalize a block if that is overdue."""
    if state.finality.closing_proof is not None:
        return "has finalized the closing block of the epoch, and awaits a quorum's signatures on its result"
    if not state.signer.can_sign:
        return "may not sign in this epoch"
    if state.signer.is_paused:
        return "may not sign until a quorum confirms that its store is not an old backup"
    waiting = _describe_view_wait(state)
    if (for_finality := _describe_finality_wait(state)) is not None:
        waiting += f"; it also awaits {for_finality}"
    return waiting


def _describe_view_wait(state: ConsensusState) -> str:
    abstention = state.history.get_view(state.view).abstention
    phrases = [] if abstention is None else [abstention.reason]
    for kind in (VoteKind.NOTARIZE, VoteKind.NULLIFY):
        digest = state.record.signed.get(RecordKind(kind))
        if digest is not None:
            missing = _describe_missing_votes(state, state.record, kind, digest)
            phrases.append(f"has voted to {kind.name.lower()}, and awaits {missing}")
    if phrases:
        return "; it ".join(phrases)
    if state.leader == state.own_index:
        return f"leads the view, and awaits {_describe_leader_wait(state)}"
    return f"awaits the proposal of {_name_leader(state)}"


def _describe_leader_wait(state: ConsensusState) -> str:
    """Name what the leader needs before it can propose (P1, P4, P6)."""
    return state.record.missing_for_proposal or "the time to propose"


def _describe_finality_wait(state: ConsensusState) -> str | None:
    """Name what keeps notarized blocks from becoming final, or return None if nothing is overdue."""
    if not state.finality.is_chain_complete:
        return f"the headers of the final blocks up to view {state.finality.view}"
    if state.is_stable:
        return None
    # The finalize votes of the previous view are normally still on their way.
    for view in sorted(state.records, reverse=True):
        record = state.records[view]
        notarization = record.get_certificate(VoteKind.NOTARIZE)
        if notarization is not None and state.finality.view < view < state.view - 1:
            missing = _describe_missing_votes(state, record, VoteKind.FINALIZE, notarization.digest)
            return f"{missing} in view {view}"
    return None


def _describe_missing_votes(state: ConsensusState, record: ViewRecord, kind: VoteKind, digest: Digest) -> str:
    missing = [index for index in range(state.committee.size) if not record.has_vote(index, kind, digest)]
    text = f"{kind.name.lower()} votes from {_join_names(state, missing)}"
    senders = state.history.get_view(record.view).voters.get(kind, set())
    if uncounted := senders.intersection(missing):
        text += f" (those of {_join_names(state, uncounted)} were invalid or for another block)"
    return text


def _name_leader(state: ConsensusState) -> str:
    return state.committee.validators[state.leader].name


def _join_names(state: ConsensusState, indices: Iterable[ValidatorIndex]) -> str:
    names = sorted(state.committee.validators[index].name for index in indices)
    text = ", ".join(names[:MAX_NAMES])
    if len(names) > MAX_NAMES:
        text += f" and {len(names) - MAX_NAMES} more"
    return text
