"""Send a checker's load at its rate."""

import random
import threading
import time
from collections.abc import Callable

from sequencer.testing.checker.roster import Roster
from sequencer.testing.checker.workload import ChaosWorkload
from sequencer.testing.rpc import CallError

BACKOFF_SECONDS = 0.5
JITTER = 0.25
"""The share by which the time between requests varies. In a fixed order, a node could always get the same kind."""


def send_load(
    node: str,
    *,
    roster: Roster,
    workload: ChaosWorkload,
    get_rate: Callable[[], float],
    has_load: Callable[[], bool],
    stopped: threading.Event,
) -> None:
    """Send the workload's transactions to one node until the checker stops.

    Each node has its own thread, so that one that hangs does not delay the load on the others.
    """
    url = roster.urls[node]
    delay = roster.recipients.index(node) / get_rate()
    while not stopped.wait(delay):
        started = time.monotonic()
        interval = len(roster.recipients) / get_rate() * random.uniform(1 - JITTER, 1 + JITTER)
        try:
            if has_load():
                workload.send_next(node, url)
            workload.resend(node, url)
            delay = started + interval - time.monotonic()
        except CallError:
            delay = max(interval, BACKOFF_SECONDS)
