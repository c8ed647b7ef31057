"""Helpers for tests that run a real anvil."""

from __future__ import annotations

from contextlib import suppress

import psutil

GUARDED_COUNTER = bytes.fromhex("60128060095f395ff3" + "34600e575f546001015f550000005b5f5ffd")
"""Initcode of a contract that increments slot 0, but reverts if it receives ether."""


def find_anvils(parent: psutil.Process) -> list[psutil.Process]:
    """Return the live anvil processes below a process."""
    anvils = []
    for child in parent.children(recursive=True):
        with suppress(psutil.NoSuchProcess):
            if child.name() == "anvil" and child.status() != psutil.STATUS_ZOMBIE:
                anvils.append(child)
    return anvils
