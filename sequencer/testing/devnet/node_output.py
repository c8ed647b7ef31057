"""Read the standard error of a node, which mixes plain lines with its warnings and errors as JSON.

The file lasts across restarts, so it also tells of a node that is dead or that has been started again. Events below
the level of a warning are only in the node's event log.
"""

import json
from pathlib import Path
from typing import Any, Literal, NamedTuple

LOG_FILE = "node.log"
LIMITS_PREFIX = "The limits of this run are "
LAST_LINES = 3


class SafetyFailure(NamedTuple):
    """A broken safety rule that a node has reported."""

    invariant: Literal["agreement", "atomicity"]
    detail: str


def find_safety_failure(name: str, home: Path) -> SafetyFailure | None:
    """Return a node's first alarm or stop for a broken safety rule, or None if it has had neither."""
    for line in _read_lines(home):
        match _parse_event(line):
            case {"event": "alarm", "reason": reason}:
                return SafetyFailure("agreement", f"{name} raised an alarm: {reason}")
            case {"event": "stopped", "check": "agreement" | "atomicity" as invariant, "reason": reason}:
                return SafetyFailure(invariant, f"{name} stopped for a broken safety rule: {reason}")
            case _:
                pass
    return None


def read_bans(home: Path) -> dict[str, str]:
    """Return each peer that a node has ever banned, with the latest reason."""
    events = (_parse_event(line) for line in _read_lines(home) if "peer_banned" in line)
    return {event["peer"]: event["reason"] for event in events if event.get("event") == "peer_banned"}


def read_disconnections(home: Path, peer: str) -> dict[str, str]:
    """Return why a validator's votes and data connections to a peer have last ended, by the name of the host."""
    from sequencer.node.monitoring.logs import EVENT_LOG_FILE  # Importing the logger would slow the start of a devnet.

    reasons = {}
    for line in _read_lines(home, EVENT_LOG_FILE):
        event = _parse_event(line)
        if event.get("event") == "connection_ended" and event["peer"] == peer and event["host"] != "open":
            reasons[event["host"]] = event["reason"]
    return reasons


def has_installed_snapshot(home: Path) -> bool:
    """Return whether a node's log says that it has skipped blocks, or has downloaded its rollup's state."""
    from sequencer.node.monitoring.logs import EVENT_LOG_FILE

    lines = (*_read_lines(home, f"{EVENT_LOG_FILE}.1"), *_read_lines(home, EVENT_LOG_FILE))
    return any('"snapshot_installed"' in line or '"rollup_state_downloaded"' in line for line in lines)


def read_last_output(home: Path) -> str:
    """Return a node's last plain lines as one. They include the error with which it has exited."""
    lines = [line for line in _read_lines(home) if not _parse_event(line) and not line.startswith(LIMITS_PREFIX)]
    return " | ".join(lines[-LAST_LINES:]) or "it printed no error"


def read_small_limits(home: Path) -> str | None:
    """Return the limits that a node in virtual time has drawn at its latest start, or None if it has drawn none."""
    for line in reversed(_read_lines(home)):
        if line.startswith(LIMITS_PREFIX):
            return line.removeprefix(LIMITS_PREFIX).removesuffix(".")
    return None


def _read_lines(home: Path, name: str = LOG_FILE) -> list[str]:
    try:
        return (home / name).read_text(errors="replace").strip().splitlines()
    except FileNotFoundError:
        return []


def _parse_event(line: str) -> dict[str, Any]:
    try:
        event = json.loads(line)
    except ValueError:
        return {}
    return event if isinstance(event, dict) else {}
