"""Run the audits that use a devnet as its clients do, and the background clients that they observe."""

from __future__ import annotations

import random
import threading
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Self

import trio

from sequencer.api.keys import read_key
from sequencer.protocol.errors import SequencerError
from sequencer.sdk.builder import DEFAULT_DECIDE_WITHIN, Account
from sequencer.testing.chaos.block_audit import check_block, check_trace
from sequencer.testing.chaos.checker import POLL_SECONDS, Checker
from sequencer.testing.chaos.filter_audit import FilterAudit
from sequencer.testing.chaos.log_workload import LogWorkload
from sequencer.testing.chaos.node_reader import NodeReader
from sequencer.testing.chaos.outcome_audit import OutcomeAudit
from sequencer.testing.chaos.state_audit import StateAudit
from sequencer.testing.chaos.stream_audit import StreamAudit
from sequencer.testing.chaos.submission_audit import SubmissionAudit
from sequencer.testing.devnet.accounts import HOT_ACCOUNT
from sequencer.testing.devnet.api import Devnet


class ClientAudits:
    """A context manager for use inside a `Checker`. Call `run` after each `Checker.heal`. It spends from `dave`."""

    def __init__(
        self, devnet: Devnet, checker: Checker, seed: int, *, archive: str | None = None, has_upgrades: bool = False
    ) -> None:
        """Prepare the audits. `archive` names a node that has every state of the run."""
        self._devnet = devnet
        self._checker = checker
        self._archive = None if archive is None else NodeReader(checker, archive, devnet.get_url(archive))
        self._runs = 0
        self._checked_blocks = 0
        generator = random.Random(f"{seed} clients")
        urls = devnet.list_urls()
        keys = {entry["name"]: Path(entry["key_file"]) for entry in devnet.ready["accounts"]}
        payer, recipient, busy = (Account(read_key(keys[name])) for name in ("dave", "carol", HOT_ACCOUNT))
        self.has_bounded_delays = devnet.seed is not None and not has_upgrades
        """Whether delays can be violations. A slow machine can starve a real process, and an upgrade stops nodes."""
        has_long_deadlines = checker.workload.genesis.blocking_ticks >= DEFAULT_DECIDE_WITHIN
        self._forbids_timeouts = self.has_bounded_delays and has_long_deadlines
        self._outcomes = OutcomeAudit(checker, generator, self._forbids_timeouts)
        self._states = StateAudit(checker, Path(devnet.ready["genesis"]), busy.address, generator)
        self._stream = StreamAudit(checker, urls, random.Random(f"{seed} stream"), has_upgrades)
        self._submissions = SubmissionAudit(checker, urls, payer, recipient)
        self._evm_rollup = next((rollup.name for rollup in checker.workload.evm_rollups), "")
        self._logs = LogWorkload(checker.workload.genesis, urls, self._evm_rollup)
        self._filters = FilterAudit(self._evm_rollup)
        self._stopped = threading.Event()
        self._pool = ThreadPoolExecutor(1, "clients")
        self._clients: Future[None] = Future()

    def __enter__(self) -> Self:
        self._clients = self._pool.submit(trio.run, self._run_clients)
        return self

    def __exit__(self, error_type: type[BaseException] | None, error: BaseException | None, traceback: object) -> None:
        self._stopped.set()
        self._filters.close()
        self._pool.shutdown()
        if error is None:
            self._clients.result()
            self._summarize()

    async def _run_clients(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._stream.follow)
            nursery.start_soon(self._submissions.submit)
            if self._evm_rollup:
                nursery.start_soon(self._logs.send)
            while not self._stopped.is_set():  # noqa: ASYNC110
                await trio.sleep(POLL_SECONDS)
            nursery.cancel_scope.cancel()

    def run(self) -> None:
        """Audit what the clients have seen, and the answers of the node whose turn it is."""
        if self._clients.done():
            self._clients.result()
        nodes = self._devnet.control("fault_list")["nodes"]
        self._runs += 1
        entry = nodes[-self._runs % len(nodes)]  # `ServiceAudit` goes through the nodes in the other direction.
        node = NodeReader(self._checker, entry["name"], entry["rpc"])
        self._submissions.run()
        try:
            self._outcomes.run(node)
            self._states.run(node, self._archive)
            if self._evm_rollup:
                self._check_block(node)
                self._filters.run(node)
        except (OSError, SequencerError) as error:
            self._checker.fail("progress", f"a query failed during the audit of {node.name}: {error}")
        self._stream.run()

    def _check_block(self, node: NodeReader) -> None:
        if recent := self._list_commits(node):
            check_block(node, self._evm_rollup, recent[-1])
            self._checked_blocks += 1
        if self._archive is not None and (archived := self._list_commits(self._archive)):
            check_trace(self._archive, self._evm_rollup, archived[len(archived) // 2])

    def _list_commits(self, node: NodeReader) -> list[str]:
        """Return the hashes of the log workload's transactions whose blocks a node has."""
        status = node.ask("seq_status")
        return [digest for height, digest in self._logs.commits if status["oldest_height"] < height <= status["height"]]

    def _summarize(self) -> None:
        events = self._filters.checked_events
        counts = {
            "audits of states, proofs and receipts": self._runs,
            "earlier states on an archive node": self._states.archived_states,
            "blocks of the SDK's stream": self._stream.checked_blocks,
            "failovers of that stream": self._stream.broken_connections,
            "reports of the SDK after a lost response": self._submissions.lost_responses,
            "Ethereum blocks with their receipts and logs": self._checked_blocks,
            "events of Ethereum filters": events["filter"],
            "events of Ethereum subscriptions": events["subscription"],
        }
        self._devnet.checked += [f"{subject} ({count})" for subject, count in counts.items() if count]
        self._devnet.unchecked += [subject for subject, count in counts.items() if not count]
        summary = self._devnet.checked if self._forbids_timeouts else self._devnet.unchecked
        summary.append("that no bundle times out while its executors run")
