"""Follow each honest node's blocks, committees and accusations, and compare them with those of the others."""

import threading
import time
from collections.abc import Callable
from pathlib import Path

from sequencer.testing.checker.accusations import list_bans, list_evidence
from sequencer.testing.checker.committees import CommitteeHistory
from sequencer.testing.checker.roster import Roster
from sequencer.testing.checker.sampler import PAGE_BLOCKS, POLL_SECONDS
from sequencer.testing.checker.violations import ViolationLog
from sequencer.testing.checker.workload import ChaosWorkload
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.invariants import Invariant, ObservedChain, Violation
from sequencer.testing.rpc import CallError, call

ACCUSATION_SECONDS = 3.0


class ChainFollower:
    """The chain as the nodes report it, and how far each node has come."""

    def __init__(
        self,
        devnet: Devnet,
        roster: Roster,
        workload: ChaosWorkload,
        log: ViolationLog,
        fail: Callable[[Invariant, str], None],
    ) -> None:
        self.chain = ObservedChain(max(0, call(roster.first_url, "seq_status")["height"] - 1))
        self.committees = CommitteeHistory(roster.urls)
        self.heights = dict.fromkeys(roster.urls, self.chain.height)
        self.epoch = 0
        self.errors: dict[str, str] = {}
        """Why the blocks of a node could not be read, which explains a lack of progress."""
        self.is_pruned = False
        """Whether a node has lacked some of the run's blocks."""
        self._first_height = self.chain.height
        self._devnet = devnet
        self._roster = roster
        self._workload = workload
        self._log = log
        self._fail = fail
        self._lock = threading.Lock()

    def add_node(self, node: str) -> None:
        """Expect a new node to report all blocks of the run."""
        self.heights[node] = self._first_height

    def count_changes(self) -> dict[str, int]:
        """Count the epochs crossed and the changes of the committee."""
        with self._lock:
            return self.committees.count_changes()

    def follow(self, node: str, stopped: threading.Event, get_patience: Callable[[], float]) -> None:
        """Read the status and the new blocks of a node until the checker stops. `get_patience` limits each call."""
        url = self._roster.urls[node]
        epoch = None
        heard_at = time.monotonic()
        while not stopped.wait(POLL_SECONDS):
            max_seconds = get_patience()
            try:
                status = call(url, "seq_status", max_seconds=max_seconds)
                self._roster.seats.on_status(node, status)
                if status["alarm"]:
                    self._fail("agreement", f"{node} raised an alarm: {status['alarm']}")
                if status["observer_reason"]:  # The other validators would conceal this by making progress.
                    self._fail("progress", f"{node} has stopped signing: {status['observer_reason']}")
                if status["epoch"] != epoch:
                    self.check_committee(node, status["height"])
                    epoch = status["epoch"]
                # A ban explains a stall before that is reported, and a node can lose its evidence with its store.
                if time.monotonic() >= heard_at + ACCUSATION_SECONDS:
                    heard_at = time.monotonic()
                    self.check_accusations(node)
                self.is_pruned |= status["oldest_height"] > self._first_height + 1
                # A node that has installed a snapshot lacks the blocks before it.
                first = max(self.heights[node] + 1, status["oldest_height"])
                if first > status["height"]:
                    self.errors.pop(node, None)
                    continue
                page = {"from": first, "until": first + PAGE_BLOCKS}
                for block in call(url, "seq_getBlocks", max_seconds=max_seconds, **page)["blocks"]:
                    with self._lock:
                        violations = self.chain.add(node, block)
                        self.epoch = max(self.epoch, block["epoch"])
                        self.heights[node] = min(block["height"], self.chain.height)
                    self._log.add(violations)
                self._workload.record(self.chain)
                self.errors.pop(node, None)
            except CallError as error:
                self.errors[node] = str(error)

    def check_committee(self, node: str, height: int) -> None:
        """Compare a node's committee and stakes with those that the others have reported."""
        committee = call(self._roster.urls[node], "seq_validators")
        stakes = call(self._roster.urls[node], "seq_getStakes")
        with self._lock:
            violations = [*self.committees.add_committee(node, height, committee), *self.committees.add_stakes(stakes)]
        self._log.add(violations)

    def check_accusations(self, witness: str) -> None:
        """Record a node's evidence and bans, except against attackers. Raise `CallError` if it does not answer."""
        if witness in self._roster.programs or witness in self._roster.attackers:
            return
        homes = Path(self._devnet.ready["genesis"]).parent
        for accusation in (*list_evidence(witness, self._roster.urls[witness]), *list_bans(witness, homes)):
            if accusation.accused not in self._roster.attackers:
                self._log.add([Violation(accusation.invariant, self.chain.height, accusation.detail)])
