"""The timers of the current view (T1-T6). The module `timeouts` has their formulas."""

from sequencer_spec.consensus import timeouts
from sequencer_spec.consensus.validator.state import ValidatorState
from sequencer_spec.consensus.voting import NULLIFY
from sequencer_spec.types.block import BlockHeader


def adapt_timeout(state: ValidatorState, view: int) -> None:
    """Update the backoff with a newly finalized block's latency and the nullify votes that preceded it (T6)."""
    signed = state.signed
    nullified = [earlier for earlier in range(state.finalized_view + 1, view + 1) if (NULLIFY, earlier) in signed]

    latency_ms = None
    has_later_view_ended = state.view.number > view + 1
    if view in state.block_seen_ms and not has_later_view_ended:
        latency_ms = state.host.now_ms - state.block_seen_ms[view]
    state.timeout.on_finalized(len(nullified), latency_ms)


def start_timers(state: ValidatorState, parent: BlockHeader | None) -> None:
    """Start the view's timers if there is a proposal, or a supported tip for the next block (T2, T3)."""
    cut = (parent or state.chain[-1]).cut
    has_batches = any(tip.position > cut[lane].position for lane, tip in state.lanes.find_supported().items())
    has_work = state.view.number in state.proposals or (has_batches and not state.is_cut_frozen)
    if has_work and state.view.started_ms is None:
        state.view.started_ms = state.host.now_ms


def compute_deadline(state: ValidatorState) -> int:
    """Return when the proposal timeout expires, or the certificate timeout once there is a proposal (T2, T3, T5)."""
    view = state.view
    has_proposal = state.view.number in state.proposals
    if view.is_leader_inactive and not has_proposal:
        return view.entered_ms

    start_ms = view.entered_ms + state.parameters.idle_ms
    if view.started_ms is not None:
        start_ms = min(start_ms, view.started_ms)
    return start_ms + timeouts.get_timeout_factor(has_proposal) * view.timeout_ms


def try_reserve_message(state: ValidatorState, peer: int, subject: object) -> bool:
    """Return whether the base retry interval allows a message on this subject to a peer, and count it if so (T4)."""
    sent_ms = state.last_sent_ms.setdefault(peer, {})
    last_ms = sent_ms.get(subject)
    interval_ms = timeouts.RETRY_TIMEOUTS * state.parameters.view_timeout_base_ms
    if last_ms is not None and state.host.now_ms < last_ms + interval_ms:
        return False
    sent_ms[subject] = state.host.now_ms
    return True


def check_leader_activity(state: ValidatorState) -> None:
    """Stop waiting for the leader if it is inactive while a quorum is active, unless a link is missing (T5)."""
    leader = state.view.leader
    active = {peer for peer, last_active in state.last_active.items() if last_active >= state.first_recent_view}
    if leader in active or not state.committee.is_quorum(active):
        return

    reachable = set(state.lanes.receivers)
    unable = {peer for peer, report in state.link_reports.items() if leader in report.unreachable}
    forwarders = (active & reachable) - unable
    may_be_forwarded = leader not in reachable and state.has_reported and bool(forwarders)
    if may_be_forwarded:
        state.silent_turns[leader].add(state.views_entered)
    silent_turns = sum(turn > state.last_active[leader] for turn in state.silent_turns[leader])
    is_power_of_two = silent_turns.bit_count() == 1
    if not (may_be_forwarded and is_power_of_two):
        state.view.is_leader_inactive = True


def shorten_timers(state: ValidatorState) -> None:
    """Restart the timers of the current view if the finalization of an earlier one has lowered its timeout (T1)."""
    view = state.view
    now_ms = state.host.now_ms
    timeout_ms = state.timeout.compute(view.number, state.finalized_view)
    if state.finalized_view >= view.number or timeout_ms >= view.timeout_ms:
        return

    view.entered_ms = now_ms
    view.timeout_ms = timeout_ms
    if view.started_ms is not None:
        view.started_ms = now_ms
    if view.resend_ms is not None:
        view.resend_ms = min(view.resend_ms, now_ms + timeouts.RETRY_TIMEOUTS * timeout_ms)
    if view.forward_ms is not None:
        view.forward_ms = min(view.forward_ms, now_ms + timeout_ms // 2)
