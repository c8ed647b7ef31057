"""Decide when to repeat a request, by the bytes of its response that have arrived (R2c).

A response cannot be cancelled. If it is late because the node's own link is slow, a second one only delays it further.
Arriving bytes therefore postpone the timer, by the time that they would take at a minimum rate.

For example, a request has a timeout of 2 s. The timer does not expire while 100 KiB arrive per second, and it expires
2 s after they stop. If only 1 KiB arrives per second, it expires after 2.03 s.
"""

MIN_BYTES_PER_SECOND = 64 << 10
SOLE_SENDER_BYTES_PER_SECOND = 256 << 10
"""Below this rate, a node that is behind asks a second peer. Nothing else tells a slow peer from a slow link."""


def postpone(
    due_ms: int, size: int, *, now_ms: int, timeout_ms: int, limit_ms: int, rate: int = MIN_BYTES_PER_SECOND
) -> int:
    """Return the time at which a request's timer expires, now that more of the response has arrived.

    Args:
        due_ms: The time at which it would have expired.
        size: The number of new bytes.
        now_ms: The current time.
        timeout_ms: The longest silence to accept, however many bytes came before it.
        limit_ms: The latest time that bytes can justify. They are unverified, so a faulty peer can reach it.
        rate: The bytes per second that keep the timer from expiring.
    """
    earned_ms = size * 1_000 // rate
    return max(due_ms, min(due_ms + earned_ms, now_ms + timeout_ms, limit_ms))
