"""Show the time of a block, in the form that logs and traces share."""

from datetime import datetime, timedelta


def format_time(time_ms: int) -> str:
    """Return a block's timestamp in UTC, as in `2030-01-31T23:59:59.250Z`."""
    try:
        return f"{(datetime(1970, 1, 1) + timedelta(milliseconds=time_ms)).isoformat(timespec='milliseconds')}Z"
    except OverflowError:
        return f"{time_ms} ms after 1970"
