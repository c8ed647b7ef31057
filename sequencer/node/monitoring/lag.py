"""Decide whether a node is *behind*: the chain has gone on without it, or it cannot tell.

Such a node must not present its state as the current one. Two other conditions look alike, and in both it keeps
serving. Under *overload* it executes late, but no other node has had newer results for long. During a *halt* no node
has newer results. A node can rely on that if it reaches a weak quorum, because the others cannot finalize alone.
Validators that it has seen stop on its own machine count too. Elsewhere, a firewall or a proxy could fake that.

For example, a full node restarts at height 100, and is behind because it knows nothing yet. A peer proves that height
160 is final. The node serves again once it has executed that block, and the block is recent or another has followed.
If validators with a weak quorum instead answer that they have no block 101, it serves at height 100.
"""

import math
from collections.abc import Callable, Collection
from typing import NamedTuple

import trio

from sequencer.api.health import Problem
from sequencer.protocol.chain.epoch_change import Membership
from sequencer.protocol.primitives import Height, ValidatorId
from sequencer.replica.statistics import ReplicaStatistics

MAX_BEHIND_HEIGHTS = 32
"""A node that knows of this many final blocks above its own is catching up."""
RECENT_BLOCK_SECONDS = 2.0
"""A block of at most this age shows that the peer which has supplied it is not behind itself."""
WAKING_SECONDS = 1.0
"""The time that a node needs after a suspension to read its old messages, and to find its connections closed."""


class Lag(NamedTuple):
    """The reason why a node is behind."""

    problem: Problem
    description: str
    """A phrase that follows "this node"."""


_UNCONFIRMED = Lag(Problem.CATCHING_UP, "has yet to learn from its peers how far the chain has come")
_OUTRUN = Lag(Problem.CATCHING_UP, "lacks blocks that other nodes have executed")
_CUT_OFF = Lag(Problem.NO_PEERS, "reaches too few validators to tell whether the chain has gone on without it")
_OUTDATED = Lag(Problem.OUTDATED, "has not followed an upgrade of its network")


class LagTracker:
    """Follows one node from its start. Call `update` periodically."""

    def __init__(
        self,
        *,
        window_seconds: float,
        observe: Callable[[], tuple[ReplicaStatistics, Height]],
        get_membership: Callable[[], Membership],
        get_block_age_seconds: Callable[[], float],
        has_successor: Callable[[], bool],
        list_stopped_peers: Callable[[], Collection[ValidatorId]],
    ) -> None:
        """Create the tracker of a node that has just started, and therefore is behind.

        Args:
            window_seconds: How long a block may be overdue.
            observe: Returns the replica's statistics and the highest height that is executed and stored.
            get_membership: Returns the current committee and the node's place in it.
            get_block_age_seconds: Returns the age of the latest executed block. A wrong clock only changes how soon the
                tracker notices something, because no rule relies on that age alone.
            has_successor: Returns whether the node has the proof that its network runs under a later genesis.
            list_stopped_peers: Returns the peers on this machine that have stopped while they were connected.
        """
        self._window_seconds = window_seconds
        self._observe = observe
        self._get_membership = get_membership
        self._get_block_age_seconds = get_block_age_seconds
        self._has_successor = has_successor
        self._list_stopped_peers = list_stopped_peers
        self._was_current = False
        """Whether the node is current, or was so until it lost its peers. Stopped peers count only then."""
        statistics, stored = observe()
        now = trio.current_time()
        self._lag: Lag | None = _UNCONFIRMED
        self._doubted_height = max(statistics.finalized_height, stored)
        """The highest block that the node had when it was last cut off or found to be behind."""
        self._target: Height | None = None
        """The height at which it has caught up. This does not follow the head, which a slow node never reaches."""
        self._stored = stored
        self._stored_at = now
        self._awaited = stored
        """A height that other nodes had executed at `_awaited_at`."""
        self._awaited_at = now
        self._updated_at = now
        self._woken_at = -math.inf

    def find_lag(self) -> Lag | None:
        """Return why the node is behind, or None if it is current. The second case is cheap."""
        if self._lag is not None or trio.current_time() - self._updated_at >= self._window_seconds:
            self.update()
        return self._lag

    def update(self) -> None:
        """Compare the node with what its peers have shown."""
        statistics, stored = self._observe()
        self._record_progress(statistics, stored)
        if (lag := self._find_cause(statistics, stored)) is not None:
            self._lag = lag
            self._doubted_height = stored
            self._target = None
        elif self._lag is not None and (self._has_caught_up(statistics, stored) or self._is_level(statistics, stored)):
            self._lag = None
        elif self._lag is not None:
            self._lag = _OUTRUN if statistics.peer_height > stored else _UNCONFIRMED
        self._was_current = self._lag is None or (self._was_current and self._lag is _CUT_OFF)

    def _record_progress(self, statistics: ReplicaStatistics, stored: Height) -> None:
        now = trio.current_time()
        if now - self._updated_at >= self._window_seconds:
            self._woken_at = now
        self._updated_at = now
        if stored > self._stored:
            self._stored = stored
            self._stored_at = now
        if stored >= self._awaited:
            self._awaited = statistics.peer_height
            self._awaited_at = now

    @property
    def _is_stalled(self) -> bool:
        return self._updated_at - self._stored_at >= self._window_seconds

    def _find_cause(self, statistics: ReplicaStatistics, stored: Height) -> Lag | None:
        """Return what shows at this moment that the node is behind, if anything does."""
        if self._has_successor():
            return _OUTDATED
        if self._updated_at - self._woken_at < WAKING_SECONDS:
            return _UNCONFIRMED
        if self._updated_at - self._awaited_at >= self._window_seconds:
            return _OUTRUN
        # Claims count final blocks, so they mean nothing to a node that has those and is busy executing them.
        is_claimed = statistics.is_behind and statistics.finalized_height <= stored
        is_proven = statistics.peer_height >= stored + MAX_BEHIND_HEIGHTS
        if (is_claimed or is_proven) and self._get_block_age_seconds() >= self._window_seconds:
            return _OUTRUN
        # At the halt of an upgrade, the peers disappear while they restart with the next release.
        lacks_blocks = not statistics.has_stopped and (self._is_stalled or not statistics.peers)
        if lacks_blocks and not self._is_weak_quorum(statistics, statistics.peers):
            return _CUT_OFF
        return None

    def _has_caught_up(self, statistics: ReplicaStatistics, stored: Height) -> bool:
        """Return whether the node has reached the head of a chain that is growing."""
        if is_catching_up(statistics, stored):
            self._target = None
            return False
        if stored <= self._doubted_height:
            return False
        if self._target is None:
            self._target = statistics.proven_height
        # A peer that is behind itself can supply the target, but then has no further block.
        return stored > self._target or (
            stored == self._target and self._get_block_age_seconds() <= RECENT_BLOCK_SECONDS
        )

    def _is_level(self, statistics: ReplicaStatistics, stored: Height) -> bool:
        """Return whether the chain has no block that the node lacks, which is how it serves during a halt."""
        if stored == 0 or stored < statistics.peer_height:
            return False
        # After the last epoch, there may be nobody to ask. The wait leaves time to hear of a successor.
        is_final = statistics.has_stopped and self._is_stalled
        return is_final or self._is_weak_quorum(statistics, statistics.level_peers)

    def _is_weak_quorum(self, statistics: ReplicaStatistics, peers: Collection[ValidatorId]) -> bool:
        """Return whether no block can become final without this node or one of these peers."""
        if self._was_current:
            peers = [*peers, *self._list_stopped_peers()]
        membership = self._get_membership()
        own = [membership.index] if membership.index is not None and statistics.role == "validator" else []
        return membership.committee.is_weak_quorum([*own, *membership.committee.select_members(peers)])


def is_catching_up(statistics: ReplicaStatistics, stored: Height) -> bool:
    """Return whether the chain is ahead of a stored height by more blocks than are usually under way."""
    return statistics.is_behind or statistics.proven_height >= stored + MAX_BEHIND_HEIGHTS
