"""Give the message delays of validators that are spread over the world.

Average round trips between ten cloud regions from 27 July to 25 August 2024, as IBM Cloud publishes them in
its documentation of virtual private clouds ("Inter-region latency"); a message takes half of one.
"""

from __future__ import annotations

REGIONS = (
    "Dallas",
    "Toronto",
    "Washington",
    "Frankfurt",
    "London",
    "Madrid",
    "Osaka",
    "Sydney",
    "Tokyo",
    "São Paulo",
)

ROUND_TRIPS_MS = (
    (34, 31, 123, 113, 119, 150, 186, 143, 146),
    (19, 93, 82, 108, 168, 215, 162, 129),
    (91, 75, 87, 172, 214, 164, 118),
    (13, 29, 232, 250, 233, 198),
    (27, 244, 261, 243, 188),
    (257, 275, 258, 209),
    (122, 9, 293),
    (115, 328),
    (284,),
)
"""Row i holds the round-trip times from region i to each later region.

The figures are IBM Cloud's published inter-region averages for 27 July to 25 August 2024.
"""

LOCAL_ROUND_TRIP_MS = 2
"""The round-trip time within one region."""


def get_delay_us(source: int, target: int) -> int:
    """Return the one-way delay between two validators, which are assigned to regions round-robin."""
    left, right = sorted((source % len(REGIONS), target % len(REGIONS)))
    round_trip_ms = LOCAL_ROUND_TRIP_MS if left == right else ROUND_TRIPS_MS[left][right - left - 1]
    return round_trip_ms * 1_000 // 2
