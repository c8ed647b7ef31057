"""Decide which nodes of a devnet a checker trusts, reads and sends to."""

from collections.abc import Collection
from pathlib import Path

from sequencer.node.home.home import read_home
from sequencer.testing.checker.seats import SeatHolders
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.devnet.assumptions import list_untrusted_rollups
from sequencer.testing.devnet.errors import DevnetError


class Roster:
    """The roles of a devnet's nodes in a check. Other parts of the checker share its collections, which only grow."""

    def __init__(self, devnet: Devnet, byzantine: Collection[str]) -> None:
        self._devnet = devnet
        self.byzantine = frozenset({*byzantine, *devnet.byzantine})
        self.attackers = set(self.byzantine)
        """The nodes that have been declared Byzantine at some time."""
        self.programs = set(devnet.programs)
        self.unreadable = {name for name in sorted(self.programs - self.byzantine) if not devnet.is_responding(name)}
        """The user's programs that count as correct, but serve no RPC."""
        self.ignored = self.unreadable | self.byzantine
        """The nodes that get neither bundles nor queries."""
        if self.ignored.issuperset(devnet.validators):
            raise DevnetError("byzantine: the checker needs an honest validator to read from; leave one out", "usage")

        executors = devnet.list_executors_by_rollup()
        self.seats = SeatHolders(executors)
        self.untrusted = list_untrusted_rollups(self.byzantine, executors)
        for name in self.untrusted:
            self.ignored.update(executors[name])  # An honest executor stops once the others have certified a lie (A12).

        ready = devnet.ready
        nodes = (*ready["validators"], *ready["executors"], *ready["full_nodes"])
        self.urls: dict[str, str] = {node["name"]: node["rpc"] for node in nodes if node["name"] not in self.ignored}
        self.validators = [node["name"] for node in ready["validators"] if node["name"] in self.urls]
        self.rollup_nodes = {
            rollup: [name for name in names if name in self.urls]
            for rollup, names in executors.items()
            if rollup not in self.untrusted
        }
        self.recipients = [node for node in self.urls if node in self.validators or self._has_gossip(node)]
        """The nodes that get the workload's bundles."""

    @property
    def first_url(self) -> str:
        """The URL of an honest validator."""
        return self.urls[self.validators[0]]

    def assign_roles(self, node: str, *, is_validator: bool, rollup: str | None) -> None:
        """Give its roles to an honest node that has joined during the run, and is already among `urls`."""
        if is_validator:
            self.validators.append(node)
        if is_validator or self._has_gossip(node):
            self.recipients.append(node)
        if rollup in self.rollup_nodes:
            self.rollup_nodes[rollup].append(node)

    def _has_gossip(self, node: str) -> bool:
        # The checker learns of a new node while it starts, which is before `Devnet.get_home` knows it.
        home = Path(self._devnet.ready["genesis"]).with_name(node)
        return read_home(home).config.p2p.gossip
