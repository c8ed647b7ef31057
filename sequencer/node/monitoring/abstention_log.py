"""Log why a validator has not voted for a block, at a rate that a faulty leader cannot raise."""

import trio
from structlog.typing import FilteringBoundLogger

from sequencer.ordering.consensus.vote_history import ViewVotes
from sequencer.protocol.chain.epoch_change import Membership
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.codec import U64_MAX
from sequencer.replica.replica import Replica

POLL_SECONDS = 1.0
REPEAT_SECONDS = 30.0
"""The shortest time between two equal events about one leader."""


class AbstentionLog:
    """Logs the warning `proposal_refused` for an objection, and the event `proposal_missing` for other abstentions."""

    def __init__(self, replica: Replica, log: FilteringBoundLogger) -> None:
        self._replica = replica
        self._log = log
        self._logged_at: dict[tuple[str, bool], float] = {}
        """The times of the recent events, by the leader's name and by whether the event was an objection."""

    async def run(self) -> None:
        """Log new abstentions until cancelled."""
        while True:
            await self._follow_history()

    async def _follow_history(self) -> None:
        """Read the replica's history of votes regularly, and once more after a new one has replaced it."""
        history = self._replica.vote_history
        membership = self._replica.membership
        last_view = 0
        while history is self._replica.vote_history:
            await trio.sleep(POLL_SECONDS)
            for votes in history.list_views(U64_MAX):
                if votes.view > last_view and _is_abandoned(votes, membership):
                    last_view = votes.view
                    self._log_view(votes, membership)

    def _log_view(self, votes: ViewVotes, membership: Membership) -> None:
        abstention = votes.abstention
        if abstention is None:
            return
        committee = membership.committee
        leader = committee.validators[committee.get_leader(votes.view)].name
        now = trio.current_time()
        self._logged_at = {key: time for key, time in self._logged_at.items() if now - time < REPEAT_SECONDS}
        if (leader, abstention.is_objection) in self._logged_at:
            return
        self._logged_at[leader, abstention.is_objection] = now
        reason = f"this validator {abstention.reason}"
        if abstention.is_objection:
            self._log.warning("proposal_refused", epoch=committee.epoch, view=votes.view, leader=leader, reason=reason)
        else:
            self._log.info("proposal_missing", epoch=committee.epoch, view=votes.view, leader=leader, reason=reason)


def _is_abandoned(votes: ViewVotes, membership: Membership) -> bool:
    """Return whether this validator or a quorum has voted to nullify a view. A shorter wait for data is normal."""
    return VoteKind.NULLIFY in votes.certified or membership.index in votes.voters.get(VoteKind.NULLIFY, ())
