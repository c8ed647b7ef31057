"""Monitor the node processes of a devnet from startup to shutdown.

The supervisor waits for the first block, writes the ready file that describes the network, and passes blocks and node
exits to a `Reporter` supplied by the CLI. It never restarts a node, so that users can observe failures.
"""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Protocol

import trio

from sequencer.devnet import ready
from sequencer.devnet.blocks import BlockSummarizer, BlockSummary
from sequencer.devnet.process import NodeProcess, stop_nodes, wait_until_ready
from sequencer.errors import SequencerError
from sequencer.node.home import Home
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.transport import Endpoint

POLL_SECONDS = 0.1
BLOCKS_PER_REQUEST = 50


@dataclass(slots=True)
class Totals:
    """The latest height, and the transaction outcomes observed since the supervisor started."""

    height: int = 0
    committed: int = 0
    aborted: int = 0
    inadmissible: int = 0

    def add(self, summary: BlockSummary) -> None:
        self.height = summary.height
        self.committed += summary.committed
        self.aborted += summary.aborted
        self.inadmissible += summary.inadmissible


class Reporter(Protocol):
    """Presents devnet events to the user."""

    def on_ready(self, ready: Mapping[str, Any], seconds: float) -> None:
        """Report the contents of the ready file and the startup time."""

    def on_block(self, summary: BlockSummary) -> None: ...

    def on_node_exited(self, name: str, message: str, has_quorum: bool) -> None:
        """Report an unexpected exit, and whether enough validators (or executors of its rollup) remain."""

    def on_stopped(self, totals: Totals) -> None: ...


@dataclass(slots=True)
class Supervisor:
    """Owns the forked nodes of one devnet."""

    directory: Path
    homes: Sequence[Home]
    children: Sequence[NodeProcess]
    """One process per home, with the validators first."""
    reporter: Reporter
    ready_file: Path | None
    started_at: float
    """The value of `time.monotonic()` when the command started."""
    is_resumed: bool
    """Whether the devnet has run before, in which case its existing blocks are not reported."""
    _ready: dict[str, Any] = field(default_factory=dict)
    """Contents of the ready file, once it has been written."""
    _totals: Totals = field(default_factory=Totals)
    _summarizer: BlockSummarizer = field(default_factory=BlockSummarizer)
    _height: int = 0
    """Height of the last reported block."""

    async def run(self) -> None:
        """Run until cancelled, then stop every node. Raise `DevnetError` if the network fails to start."""
        try:
            height = await wait_until_ready(self.children)
            self._height = height if self.is_resumed else 0
            self._announce()
            async with trio.open_nursery() as nursery:
                for child in self.children:
                    nursery.start_soon(self._watch, child)
                nursery.start_soon(self._follow)
        finally:
            with trio.CancelScope(shield=True):
                await self._stop()

    def kill(self) -> None:
        """Kill every node immediately."""
        for child in self.children:
            child.kill()

    def _announce(self) -> None:
        self._ready = ready.make_ready(self.directory, self.homes, self.children)
        ready.publish(self._ready)
        if self.ready_file is not None:
            ready.write_ready(self.ready_file, self._ready)
        self.reporter.on_ready(self._ready, time.monotonic() - self.started_at)

    async def _watch(self, child: NodeProcess) -> None:
        """Report the node's exit. A normal shutdown cancels this task first."""
        await child.wait()
        rollup = self.homes[self.children.index(child)].settings.executes
        remaining, has_quorum = self._check_executors(rollup) if rollup else self._check_validators()
        message = f"{child.describe_exit()}; {remaining} running, quorum {'intact' if has_quorum else 'lost'}"
        self.reporter.on_node_exited(child.name, message, has_quorum)

    def _check_validators(self) -> tuple[str, bool]:
        genesis = self.homes[0].genesis
        committee = genesis.get_committee(genesis.header.epoch)
        running = [index for index, other in enumerate(self.children[: committee.size]) if other.is_running]
        return f"{len(running)} of {committee.size} validators", committee.is_quorum(running)

    def _check_executors(self, name: str) -> tuple[str, bool]:
        rollup = self.homes[0].genesis.get_rollup_by_name(name)
        nodes = zip(self.homes, self.children, strict=True)
        count = sum(child.is_running for home, child in nodes if home.settings.executes == name)
        return f"{count} of {len(rollup.executors)} {name} executors", count >= rollup.executor_threshold

    async def _follow(self) -> None:
        """Report each block once, switching to another node when a request fails."""
        while True:
            for child in self.children:
                if child.is_running:
                    await self._follow_one(child)
            await trio.sleep(POLL_SECONDS)

    async def _follow_one(self, child: NodeProcess) -> None:
        """Poll one node for blocks until it exits or a request fails."""
        try:
            async with Endpoint(child.rpc) as node:
                while child.is_running:
                    request = {"from": self._height + 1, "until": self._height + 1 + BLOCKS_PER_REQUEST}
                    response: Any = await node.call("seq_getBlocks", request)
                    for block in response["blocks"]:
                        self._report_block(self._summarizer.summarize(block))
                    await trio.sleep(POLL_SECONDS)
        except ResponseError as error:
            oldest = error.data.get("oldest_height")  # Present if the requested block was pruned.
            self._height = max(self._height, oldest - 1) if isinstance(oldest, int) else self._height
        except SequencerError:
            return

    def _report_block(self, summary: BlockSummary) -> None:
        self._height = summary.height
        self._totals.add(summary)
        self.reporter.on_block(summary)

    async def _stop(self) -> None:
        await stop_nodes(self.children)
        if self._ready:
            ready.unpublish(self._ready)
            self.reporter.on_stopped(self._totals)
