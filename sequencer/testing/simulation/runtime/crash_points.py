"""The points at which the simulator can crash a node, and the ways in which a crash loses unsynced writes."""

import enum
from collections.abc import Callable
from dataclasses import dataclass

from sequencer.protocol.host.effects import Effect, PersistBlock, PersistEpoch, PersistEpochChange, PersistVote


class CrashPoint(str, enum.Enum):
    """A step in writing a record, syncing it and sending the messages that depend on it (D1)."""

    WRITING = "writing"
    """Before any record is written."""
    WRITTEN = "written"
    """After the records are written and before the sync starts."""
    SYNCING = "syncing"
    """At a random time during the sync."""
    SYNCED = "synced"
    """After the sync and before any message is sent."""
    SENDING = "sending"
    """During a broadcast, so that only some peers receive it."""
    SENT = "sent"
    """After all messages that waited for the sync are sent."""


CRASH_POINTS: tuple[CrashPoint, ...] = tuple(CrashPoint)


class BoundaryWrite(str, enum.Enum):
    """One of the writes with which a node ends an epoch and starts the next, in their order (E5b)."""

    CLOSING_VOTE = "closing_vote"
    CLOSING_BLOCK = "closing_block"
    EPOCH_CHANGE = "epoch_change"
    """The proof that the epoch has ended."""
    NEW_VOTE_LOG = "new_vote_log"
    FIRST_VOTE = "first_vote"
    """The first record of the new vote log."""

    def matches(self, effect: Effect) -> bool:
        """Return whether an effect asks for this write."""
        match self:
            case BoundaryWrite.CLOSING_VOTE:
                return isinstance(effect, PersistVote) and effect.header is not None and effect.header.is_closing
            case BoundaryWrite.CLOSING_BLOCK:
                return isinstance(effect, PersistBlock) and effect.block.header.is_closing
            case BoundaryWrite.EPOCH_CHANGE:
                return isinstance(effect, PersistEpochChange)
            case BoundaryWrite.NEW_VOTE_LOG:
                return isinstance(effect, PersistEpoch)
            case BoundaryWrite.FIRST_VOTE:
                return isinstance(effect, PersistVote) and effect.record.epoch > 0 and effect.record.number == 1


class Survival(str, enum.Enum):
    """Which unsynced bytes of a file survive a crash."""

    PREFIX = "prefix"
    """A random prefix."""
    NOTHING = "nothing"
    TORN = "torn"
    """All but one sector, as if the disk had reordered its writes."""


@dataclass(slots=True)
class ScheduledCrash:
    """A crash that happens when the node reaches a crash point."""

    point: CrashPoint
    skip: int
    """How many times the node passes the crash point first."""
    kill: Callable[[], None]
    recipients: tuple[int, ...] = ()
    """For `SENDING`, the peers that still receive the broadcast."""
    trigger: Callable[[Effect], bool] | None = None
    """If set, crash points count only once the node has started to write an effect that satisfies this."""
