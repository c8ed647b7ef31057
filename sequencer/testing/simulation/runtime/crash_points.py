"""The points at which the simulator can crash a node, and the ways in which a crash loses unsynced writes."""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass

from sequencer.protocol.host.effects import Effect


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
