"""The rules for proposing and voting (P1-P5, V1-V12, C1, F4), as functions of what a validator knows."""

from collections.abc import Callable, Collection, Container

from sequencer_spec.consensus.headers import Header, list_advances
from sequencer_spec.signatures import SignatureKind
from sequencer_spec.types.vote import Certificate, VoteKind

PROPOSAL = SignatureKind.PROPOSAL
NOTARIZE = VoteKind.NOTARIZE
NULLIFY = VoteKind.NULLIFY
FINALIZE = VoteKind.FINALIZE
MAX_FUTURE_VIEWS = 16
"""Votes and proposals are stored for at most this many views above the current one (C1b)."""
MAX_STABLE_DISTANCE = 3
"""A view is stable if it is at most this far above the finalized view (P2)."""
FULL_PACE_BATCHES = 3
"""A leader waits for the whole `pace_ms` after a parent with this many batches (P4b)."""

FORBIDDEN_AFTER: dict[int, dict[int, str]] = {
    PROPOSAL: {PROPOSAL: "P5", NULLIFY: "P1"},
    NOTARIZE: {NULLIFY: "V11", NOTARIZE: "V1"},
    NULLIFY: {FINALIZE: "V11", NULLIFY: "V11"},
    FINALIZE: {NULLIFY: "V12", FINALIZE: "V12"},
}
"""For each kind of signature: the earlier signatures of the same view that forbid it, and the rule that says so."""


def find_conflict(kind: int, view: int, signed: Container[tuple[int, int]]) -> tuple[int, str] | None:
    """Return the kind of a logged signature that forbids a new proposal or vote in its view, and the rule's id.

    `signed` holds the (kind, view) of each record in the vote log (P1, P5, V1, V11, V12). Return None if nothing
    forbids it.
    """
    for earlier_kind, rule in FORBIDDEN_AFTER[kind].items():
        if (earlier_kind, view) in signed:
            return earlier_kind, rule
    return None


def may_sign(
    kind: int,
    view: int,
    current_view: int,
    finalized_view: int,
    signed: Collection[tuple[int, int]],
    is_nullified: bool,
) -> bool:
    """Return whether a validator may sign a new proposal or vote for `view` (P1, V1, V11, V12).

    `signed` holds the (kind, view) of each record in its vote log. `is_nullified` says whether it holds a
    nullification of the view.
    """
    # Nothing is signed for a finalized view (C4), or below the highest logged view (R1).
    if view <= finalized_view or any(view < logged_view for _, logged_view in signed):
        return False
    if find_conflict(kind, view, signed) is not None:
        return False

    if kind == FINALIZE:
        return current_view <= view and not is_nullified
    return current_view == view


def is_stable(view: int, finalized_view: int) -> bool:
    """Return whether a view is close enough to the finalized view for optimistic tips (P2).

    The check for censorship (V8) has the same condition.
    """
    return view - finalized_view <= MAX_STABLE_DISTANCE


def is_stale(kind: int, vote_view: int, is_resend: bool, view: int) -> bool:
    """Return whether a vote shows a validator in `view` that its sender is stuck and needs a certificate (F4)."""
    return vote_view < view and (is_resend or kind == NULLIFY)


def choose_parent_view(
    view: int, finalized_view: int, is_notarized: Callable[[int], bool], is_nullified: Callable[[int], bool]
) -> int | None:
    """Return the view of the block that the leader of `view` extends, or None if a certificate is missing (P1)."""
    for earlier_view in range(view - 1, finalized_view, -1):
        if is_notarized(earlier_view):
            return earlier_view
        if not is_nullified(earlier_view):
            return None
    return finalized_view


def list_skipped_views(view: int, parent_view: int) -> range:
    """Return the views whose nullifications justify a block, newest first (P3, V3)."""
    return range(view - 1, parent_view, -1)


def compute_pace(parent: Header, grandparent: Header | None, pace_ms: int) -> int:
    """Return how many milliseconds after receiving `parent` a leader may propose further batches (P4b)."""
    if grandparent is None:
        return pace_ms
    parent_batches = sum(list_advances(parent, grandparent))
    return pace_ms * min(parent_batches, FULL_PACE_BATCHES) // FULL_PACE_BATCHES


def compute_block_time(parent: Header, wall_ms: int) -> int:
    """Return the timestamp that a leader gives its proposal: the wall clock, but later than the parent's (P5)."""
    return max(wall_ms, parent.time_ms + 1)


def is_height_valid(header: Header, parent: Header) -> bool:
    """Return whether the block's height follows its parent's (V4)."""
    return header.height == parent.height + 1


def list_invalid_lanes(header: Header, parent: Header, max_lane_advance: int) -> list[int]:
    """Return the lanes whose tip moves back, moves too far, or changes without moving (V5)."""
    invalid = []
    for lane, advance in enumerate(list_advances(header, parent)):
        is_replaced = advance == 0 and header.cut[lane].digest != parent.cut[lane].digest
        if advance < 0 or advance > max_lane_advance or is_replaced:
            invalid.append(lane)
    return invalid


def is_time_valid(header: Header, parent: Header) -> bool:
    """Return whether the block's timestamp is later than its parent's (V7)."""
    return header.time_ms > parent.time_ms


def compute_vote_delay(header: Header, parent: Header, wall_ms: int, max_clock_drift_ms: int) -> int:
    """Return for how many more milliseconds the block's timestamp delays a notarize vote (V7)."""
    if header.time_ms == parent.time_ms + 1:
        return 0
    return max(0, header.time_ms - max_clock_drift_ms - wall_ms)


def is_conflicting(one: Certificate, other: Certificate) -> bool:
    """Return whether two valid certificates conflict, which proves that Byzantine power exceeds F (C2b)."""
    if one.view != other.view or {one.kind, other.kind} == {NOTARIZE, NULLIFY}:
        return False
    return one.digest != other.digest  # A nullification has the zero digest, which no finalization has.
