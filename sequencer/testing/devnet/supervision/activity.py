"""Record what has happened on a devnet, so that a script that has tested nothing does not pass."""

import json
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import trio

from sequencer.api.encoding import to_json
from sequencer.node.home.home import Home
from sequencer.node.http.jsonrpc import Params
from sequencer.node.lifecycle.stop_record import STOP_FILE, StopCause
from sequencer.node.monitoring.logs import EVENT_LOG_FILE
from sequencer.protocol.errors import SequencerError
from sequencer.sdk.connection.transport import Endpoint
from sequencer.testing.devnet.process import NodeHandle, read_log_tail
from sequencer.testing.devnet.supervision.blocks import BlockSummary
from sequencer.testing.devnet.tool_calls import mark_url
from sequencer.testing.rpc import CALL_SECONDS

CRASH_LOG_LINES = 25
VOTES_POLL_SECONDS = 1.0
"""A node reports the voters of its latest views, which span several seconds."""


@dataclass(slots=True)
class Activity:
    """The faults, attacks, transactions and crashes since the supervisor started."""

    homes: Sequence[Home]
    children: Sequence[NodeHandle]
    """The supervisor's own lists, which it keeps up to date."""
    _faults: Counter[str] = field(default_factory=Counter)
    _scheduled_power_cuts: list[NodeHandle] = field(default_factory=list)
    """The runs of nodes that were to lose their power at a later sync."""
    _disturbed_clients: set[str] = field(default_factory=set)
    """The executors on which a fault explains a failed call to the execution client."""
    _actions: set[tuple[str, str]] = field(default_factory=set)
    """The behaviours that have acted, each after the name of its node."""
    _outcomes: set[str] = field(default_factory=set)
    """The outcomes that the application's calls have met."""
    _voters: set[str] = field(default_factory=set)
    """Validators from which the first node has had a vote."""
    _legs: Counter[str] = field(default_factory=Counter)
    _blocks: int = 0
    _crashes: dict[str, str] = field(default_factory=dict)
    """The first crash of each node."""
    _last_exits: dict[str, NodeHandle] = field(default_factory=dict)

    def on_fault(self, event: Mapping[str, Any]) -> None:
        kind = event["kind"]
        # An amount of 0, such as a delay of 0 ms, ends a fault instead of injecting one.
        is_removal = any(type(amount) in (int, float) and amount == 0 for amount in event.values())
        if kind == "power_cut":  # It counts as a fault once it has happened.
            if event.get("at_sync") is not None:
                self._scheduled_power_cuts += [child for child in self.children if child.name in event["nodes"]]
        elif kind not in ("heal", "resume", "release", "l1_outage_ended") and not is_removal:
            self._faults[kind] += 1
        if kind in ("kill_client", "pause", "stall_writes"):
            self._disturbed_clients.update(event["nodes"])

    def on_action(self, node: str, behaviour: str) -> None:
        self._actions.add((node, behaviour))

    def on_outcome(self, outcome: str) -> None:
        self._outcomes.add(outcome)

    def on_block(self, summary: BlockSummary) -> None:
        self._blocks += 1
        self._legs.update(dict(summary.items_by_rollup))

    def on_exit(self, child: NodeHandle) -> None:
        """Note why a node has exited, before a restart hides it."""
        if self._last_exits.get(child.name) is child:
            return
        self._last_exits[child.name] = child
        if child.has_lost_power:
            self._faults["power_cut"] += 1
        has_crashed = child.is_user_node and child.exit_code is not None and child.exit_code >= 0
        with suppress(OSError):
            has_crashed |= (child.home / STOP_FILE).read_text(errors="replace").strip() == StopCause.CRASH
        if has_crashed:
            self._crashes.setdefault(child.name, f"{child.name} crashed; {read_log_tail(child.home, CRASH_LOG_LINES)}")

    async def watch_programs(self) -> None:
        """Return once each of the user's programs has voted."""
        while self._list_silent_programs():
            await trio.sleep(VOTES_POLL_SECONDS)
            await self._read_voters()

    def _list_silent_programs(self) -> list[str]:
        return [child.name for child in self.children if child.is_user_node and child.name not in self._voters]

    async def _read_voters(self) -> None:
        with suppress(SequencerError), trio.move_on_after(CALL_SECONDS):
            async with aclosing(Endpoint(mark_url(self.children[0].rpc))) as endpoint:
                views = await endpoint.call("seq_votes", {})
                committee = await endpoint.call("seq_validators", {})
            for view in views:
                if view["epoch"] == committee["epoch"]:
                    indices = (*view["notarize"], *view["nullify"], *view["finalize"])
                    self._voters.update(committee["validators"][index]["name"] for index in indices)

    async def serve(self, method: str, params: Params) -> object:
        """Return lists of phrases: what was `exercised` or `unused`, the `crashes` and the `missed_power_cuts`.

        `plugins` has the names of the VM plug-ins in the genesis, and `unused_rollups` those of the rollups with a
        plug-in or a client that got no transaction. `outcomes` has those that the application's calls have met.
        """
        if self._list_silent_programs():
            await self._read_voters()
        for child in self.children:
            if not child.is_running:
                self.on_exit(child)
        legs = ", ".join(f"{count} on {rollup}" for rollup, count in sorted(self._legs.items()))
        faults = ", ".join(f"{count} {kind}" for kind, count in sorted(self._faults.items()))
        actions = [f"{behaviour} on {node}" for node, behaviour in sorted(self._actions)]
        programs = [f"your program on {child.name}" for child in self.children if child.is_user_node]
        spared = [child.name for child in self._scheduled_power_cuts if not child.has_lost_power]
        result = {
            "exercised": [
                f"{self._blocks} blocks",
                f"legs: {legs or 0}",
                f"faults: {faults or 0}",
                *actions,
                *programs,
            ],
            "missed_power_cuts": [f"a power_cut of {name} whose sync never came" for name in spared],
            "crashes": [*self._crashes.values(), *self._list_vm_errors()[:1]],
            "outcomes": sorted(self._outcomes),
            "unused": list(self._list_unused()),
            "unused_rollups": list(self._list_unused_rollups()),
            "plugins": [rollup.vm for rollup in self.homes[0].genesis.rollups if rollup.plugin is not None],
        }
        return to_json(result)

    def _list_vm_errors(self) -> list[str]:
        """Describe the exceptions of plug-ins and the failures of clients, which their nodes survive."""
        errors = []
        for home in self.homes:
            name = home.config.name
            has_plugin = any(rollup.plugin is not None for rollup in home.genesis.rollups)
            for entry in _read_log(home.path / EVENT_LOG_FILE, "vm_error") if has_plugin else ():
                errors.append(f"a plug-in raised an exception on {name}, in block {entry['height']}: {entry['error']}")
            rollup = home.config.executor.rollup
            if rollup and home.genesis.get_rollup_by_name(rollup).is_client and name not in self._disturbed_clients:
                for entry in _read_log(home.path / EVENT_LOG_FILE, "execution_client_failed"):
                    errors.append(f"the client of {name} failed: {entry['reason']}")
        return errors

    def _list_unused(self) -> Iterator[str]:
        for home, child in zip(self.homes, self.children, strict=True):
            for behaviour in home.config.devnet.behaviours:
                if (child.name, behaviour) not in self._actions:
                    yield f"the behaviour {behaviour} of {child.name} never acted; run longer, or create its occasion"
        for name in self._list_silent_programs():
            yield f"your program on {name} never sent a vote to {self.children[0].name}"

    def _list_unused_rollups(self) -> Iterator[str]:
        for rollup in self.homes[0].genesis.rollups:
            if (rollup.plugin is not None or rollup.is_client) and not self._legs[rollup.name]:
                yield rollup.name


def _read_log(path: Path, value: str) -> Iterator[dict[str, Any]]:
    """Yield the entries of a log of JSON lines that have a field with this value."""
    for part in (path.with_name(f"{path.name}.1"), path):
        with suppress(FileNotFoundError), part.open(errors="replace") as lines:
            for line in lines:
                if f'"{value}"' in line:
                    with suppress(ValueError):  # A crash can tear a line.
                        yield json.loads(line)
