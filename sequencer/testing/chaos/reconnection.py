"""Require that validators reconnect, and bound the time in which executors and full nodes reconnect to them.

A validator that returns dials the other validators itself. Only its followers depend on their own redialing, and they
would conceal a late connection by following another validator.
"""

import time
from collections.abc import Collection

from sequencer.testing.checker.checker import Checker
from sequencer.testing.checker.sampler import POLL_SECONDS
from sequencer.testing.devnet.api import Devnet

MAX_RECONNECTION_SECONDS = 6.0
"""The four seconds after which a silent connection is closed, the longest pause between two dials, and a margin."""
MAX_REDIAL_SECONDS = 2.0
"""The limit after a kill, which closes the connections at once."""


def list_links(devnet: Devnet, checker: Checker) -> set[tuple[str, str]]:
    """Return each follower with each genesis validator to which it is connected."""
    links = set()
    for follower in (*devnet.executors, *devnet.full_nodes):
        connected = devnet.call(follower, "seq_status", checker.recovery_seconds)["connected"]
        links |= {(follower, validator) for validator in devnet.validators if validator in connected}
    return links


def check_reconnection(devnet: Devnet, checker: Checker, links: set[tuple[str, str]]) -> None:
    """Heal a devnet in virtual time, and wait until each of the links has been restored."""
    killed = {fault["nodes"][0] for fault in devnet.faults if fault["kind"] == "kill"}
    devnet.heal(wait=False)
    healed_at = time.monotonic()
    while links := links - list_links(devnet, checker):
        for follower, validator in sorted(links):
            seconds = MAX_REDIAL_SECONDS if validator in killed else MAX_RECONNECTION_SECONDS
            if validator not in _list_recent_members(devnet, follower):
                links.remove((follower, validator))
            elif time.monotonic() > healed_at + seconds:
                checker.fail("progress", f"{follower} did not reconnect to {validator} within {seconds:g} s")
                return
        time.sleep(POLL_SECONDS)


def check_mesh(devnet: Devnet, checker: Checker, attackers: Collection[str]) -> None:
    """Wait until all validators of the committee are connected to each other. A quorum would conceal a missing link."""

    def list_missing_links() -> list[str]:
        missing = []
        members = [name for name in devnet.get_committee() if name not in attackers]  # An attacker may be banned.
        for member in members:
            peers = devnet.call(member, "seq_status", checker.recovery_seconds)["connected"]
            reached = {member, *(peer.partition("#")[0] for peer in peers)}
            missing += [f"{member} to {other}" for other in members if other not in reached]
        return missing

    checker.require(list_missing_links, "there was no connection from")


def _list_recent_members(devnet: Devnet, follower: str) -> set[str]:
    """Return the validators of a follower's current and previous epoch. It disconnects from earlier ones (E6d)."""
    current = devnet.call(follower, "seq_validators")
    previous = devnet.call(follower, "seq_validators", epoch=max(0, current["epoch"] - 1))
    return {validator["name"] for validator in (*current["validators"], *previous["validators"])}
