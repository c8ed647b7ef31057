"""Hold lists of verdicts on blocks that this node has not executed yet, without verifying them (A14k).

Such a list may only be ahead of this node, but nobody has paid for it until its bundles are ordered. It therefore
costs one insertion and one removal, and nothing in the blocks between them.
"""

from collections import Counter

from sequencer.protocol.bounds import TableBounds, measure_miscount
from sequencer.protocol.items.attestation import ExecutorVote, VerdictList
from sequencer.protocol.primitives import Height, RollupId

MAX_FUTURE_WEIGHT = 16_384
"""The limit on the held verdicts and their outputs. Half of it is reserved in equal shares for the seats."""
FUTURE_HEIGHTS = 32
"""A list is dropped if its block is further ahead than this."""


class FutureLists:
    """Holds unverified lists until their blocks are executed. Executors resend the ones that are dropped."""

    def __init__(self) -> None:
        self._votes: dict[Height, dict[ExecutorVote, None]] = {}
        self._weights: Counter[tuple[RollupId, int]] = Counter()
        self.weight = 0

    def get_bounds(self) -> TableBounds:
        """Return the size and limit of each table (I11)."""
        held = sum(_weigh(vote) for votes in self._votes.values() for vote in votes)
        return {
            "future_lists": (self.weight, MAX_FUTURE_WEIGHT),
            "future_list_miscount": measure_miscount(self.weight - held, self._weights.total() - held),
        }

    def add(self, vote: ExecutorVote, executed: Height, seat_count: int) -> bool:
        """Hold a list on a block above the `executed` height, and return whether there was room.

        Half of the room is reserved for `seat_count` seats.
        """
        height = vote.attestation.height
        if vote in self._votes.get(height, ()):
            return True
        weight = _weigh(vote)
        share = MAX_FUTURE_WEIGHT // (2 * seat_count)
        if self._weights[vote.attestation.rollup, vote.executor] + weight <= share:
            limit = MAX_FUTURE_WEIGHT
        else:
            limit = MAX_FUTURE_WEIGHT // 2 + share
        if self.weight + weight > limit or height > executed + FUTURE_HEIGHTS:
            return False
        self._votes.setdefault(height, {})[vote] = None
        self._count(vote, 1)
        return True

    def pop(self, executed: Height) -> list[ExecutorVote]:
        """Remove and return the lists up to the `executed` height, with those on one block in order of arrival."""
        heights = [height for height in self._votes if height <= executed]
        votes = [vote for height in heights for vote in self._votes.pop(height)]
        for vote in votes:
            self._count(vote, -1)
        return votes

    def _count(self, vote: ExecutorVote, sign: int) -> None:
        self._weights[vote.attestation.rollup, vote.executor] += sign * _weigh(vote)
        self.weight += sign * _weigh(vote)


def _weigh(vote: ExecutorVote) -> int:
    assert isinstance(vote.attestation, VerdictList)
    return sum(1 + len(verdict.outputs) for verdict in vote.attestation.verdicts)
