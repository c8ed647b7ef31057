"""The timers of the current view (T1-T6). The module `timeouts` has their formulas."""

from __future__ import annotations

from sequencer_spec.consensus import timeouts
from sequencer_spec.consensus.validator.state import ValidatorState
from sequencer_spec.consensus.voting import NULLIFY
from sequencer_spec.types.block import BlockHeader


def adapt_timeout(state: ValidatorState, view: int) -> None:
    """Measure how long a newly finalized view took, and count the views that failed before it (T1, T6)."""
    nullified = sum((NULLIFY, each) in state.signed for each in range(state.finalized_view + 1, view + 1))
    is_measured = view in state.block_seen_ms and view >= state.view.number - 1
    state.timeout.on_finalized(nullified, state.host.now_ms - state.block_seen_ms[view] if is_measured else None)


def start_timers(state: ValidatorState, parent: BlockHeader | None) -> None:
    """Start the view's timers if there is a proposal, or a supported tip for the next block (T2, T3)."""
    cut = (parent or state.chain[-1]).cut
    has_batches = any(position > cut[lane].position for lane, (position, _) in state.lanes.find_supported().items())
    has_work = state.view.number in state.proposals or (has_batches and not state.is_cut_frozen)
    if has_work and state.view.started_ms is None:
        state.view.started_ms = state.host.now_ms


def compute_deadline(state: ValidatorState) -> int:
    """Return when the current view times out (T2, T3, T5)."""
    view, has_proposal = state.view, state.view.number in state.proposals
    if view.is_leader_inactive and not has_proposal:
        return view.entered_ms
    start_ms = view.entered_ms + state.parameters.idle_ms
    if view.started_ms is not None:
        start_ms = min(start_ms, view.started_ms)
    return start_ms + timeouts.get_timeout_factor(has_proposal) * view.timeout_ms


def is_within_rate(state: ValidatorState, peer: int, subject: object) -> bool:
    """Allow one message per peer, subject and base retry interval (T4)."""
    last_ms = state.last_sent_ms.get((peer, subject))
    interval_ms = timeouts.RETRY_TIMEOUTS * state.parameters.view_timeout_base_ms
    if last_ms is not None and state.host.now_ms < last_ms + interval_ms:
        return False
    state.last_sent_ms[peer, subject] = state.host.now_ms
    return True


def is_leader_inactive(state: ValidatorState) -> bool:
    """Return whether a quorum has been active recently, but not the current leader (T5)."""
    entered, committee = state.views_entered, state.committee
    active = [peer for peer, at in state.last_active.items() if timeouts.is_active(entered, at, committee)]
    return state.view.leader not in active and committee.is_quorum(active)


def shorten_timers(state: ValidatorState) -> None:
    """Restart the timers of the current view if the finalization of an earlier one has lowered its timeout (T6)."""
    view, now_ms = state.view, state.host.now_ms
    timeout_ms = state.timeout.compute(view.number, state.finalized_view)
    if state.finalized_view >= view.number or timeout_ms >= view.timeout_ms:
        return
    view.entered_ms, view.timeout_ms = now_ms, timeout_ms
    if view.started_ms is not None:
        view.started_ms = now_ms
    if view.resend_ms is not None:
        view.resend_ms = min(view.resend_ms, now_ms + timeouts.RETRY_TIMEOUTS * timeout_ms)
    if view.forward_ms is not None:
        view.forward_ms = min(view.forward_ms, now_ms + timeout_ms // 2)
