"""Check view timeouts and the interval at which votes are resent (T1-T5).

With a view timeout of T, a validator votes nullify after 3 T without a proposal, or after 5 T without a certificate. It
then resends its vote every 5 T. The adaptive backoff of T is private to the replica, so this monitor checks lower and
upper bounds only.

Each hook receives a `ValidatorModel`, the validator's knowledge as reconstructed from the messages that it received.
Its `view` is the highest view that the validator may have reached, and `certain_view` is the one that it must have
reached. Injected faults end at the virtual time `HEAL_US`.

A nullify vote is a vote to skip the view.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.primitives import View
from sequencer.testing.simulation.checkers.epoch_history import EpochHistory
from sequencer.testing.simulation.checkers.validator.knowledge import DecisionMonitor, ValidatorModel
from sequencer.testing.simulation.runtime.scheduler import HEAL_US, MILLISECOND
from sequencer_spec.consensus import timeouts

if TYPE_CHECKING:
    from sequencer.testing.simulation.runtime.node import SimulatedNode

MAX_LATE_MS = 300
"""Allowed delay of a vote beyond its deadline, once all faults have healed."""


class TimeoutMonitor(DecisionMonitor):
    """Checks that a validator nullifies neither too early nor too late, and does not resend too often."""

    def __init__(self, history: EpochHistory, validators: int) -> None:
        self._history = history
        self._committee = history.node_committee
        self._parameters = history.genesis.parameters
        self._min_timeout = timeouts.ViewTimeout(
            history.committee, self._parameters.view_timeout_base_ms, self._parameters.max_view_timeout_ms
        )
        """The view timeout without backoff, which can only lengthen it (T1)."""
        self._last_sent: list[tuple[View, int]] = [(0, 0)] * validators
        """Per validator: the view and time of its last nullify or resent vote."""

    def on_vote(self, node: SimulatedNode, model: ValidatorModel, vote: Vote) -> None:
        now_ms = node.get_instant().mono_ms
        if vote.is_resend:
            self._check_resend(node.index, model, vote, now_ms)
        elif vote.kind is VoteKind.NULLIFY:
            self._check_not_early(node.index, model, vote, now_ms - model.entered_ms)
            self._check_not_late(node.index, model, vote.view, now_ms - model.certain_entered_ms)
        if vote.is_resend or vote.kind is VoteKind.NULLIFY:
            self._last_sent[node.index] = (vote.view, now_ms)

    def _check_resend(self, node: int, model: ValidatorModel, vote: Vote, now_ms: int) -> None:
        view, sent_ms = self._last_sent[node]
        # A Byzantine vote can put the model ahead of the replica.
        entered_ms = model.entered_ms if model.view == view else 0
        earliest_ms = max(sent_ms, entered_ms) + timeouts.RETRY_TIMEOUTS * self._parameters.view_timeout_base_ms
        if view == vote.view and now_ms < earliest_ms:
            self._history.report("T4", view, node, f"resent its vote {earliest_ms - now_ms} ms too early")

    def _check_not_early(self, node: int, model: ValidatorModel, vote: Vote, waited_ms: int) -> None:
        view = vote.view
        if view != model.view or self._may_nullify_early(node, model, view, waited_ms):
            return
        is_proposed = view in model.proposals
        factor = timeouts.get_timeout_factor(is_proposed)
        if waited_ms < factor * self._parameters.view_timeout_base_ms:
            is_immediate = waited_ms < self._parameters.view_timeout_base_ms
            if is_proposed:
                rule = "T3"
            elif is_immediate:
                rule = "T5"
            else:
                rule = "T2"
            self._history.report(rule, view, node, f"nullified after {waited_ms} ms, less than {factor} view timeouts")
        elif waited_ms < factor * self._min_timeout.compute(view, model.finalized_view):
            self._history.report("T1", view, node, f"nullified after {waited_ms} ms: the view timeout did not grow")

    def _check_not_late(self, node: int, model: ValidatorModel, view: View, waited_ms: int) -> None:
        """Check that, once faults have healed, no view outlasts the maximum timeout (T2, T3)."""
        if view != model.certain_view or self._history.now_us - waited_ms * MILLISECOND < HEAL_US:
            return
        factor = timeouts.get_timeout_factor(view in model.proposals)
        limit_ms = self._parameters.idle_ms + factor * self._parameters.max_view_timeout_ms + MAX_LATE_MS
        if waited_ms > limit_ms:
            rule = "T3" if view in model.proposals else "T2"
            self._history.report(rule, view, node, f"nullified after {waited_ms} ms, limit {limit_ms} ms")

    def _may_nullify_early(self, node: int, model: ValidatorModel, view: View, waited_ms: int) -> bool:
        """Return whether the leader has nullified, is inactive or may have no valid proposal (V11, P6, T5)."""
        leader = self._committee.get_leader(view)
        if leader == node:
            return waited_ms >= self._parameters.view_timeout_base_ms
        if leader in model.votes.get((VoteKind.NULLIFY, view, ZERO_DIGEST), ()):
            return True
        proposed = model.proposals.get(view)
        if proposed is None:
            # The model does not count the view in which the validator started.
            last_active = model.last_active_at_entry.get(leader, 0)
            is_active = timeouts.is_active(model.views_entered + 1, last_active, self._history.committee)
            return leader in self._history.faulty or not is_active
        return leader in self._history.faulty or proposed[0].header.parent_view <= model.finalized_view
