"""Put a devnet under load and check its guarantees through the JSON-RPC API.

Example:
    with Devnet() as devnet, Checker(devnet) as checker:
        devnet.kill("val3")
        checker.wait_for_commits()

The checker verifies five invariants on all honest nodes:

- Agreement: they have the same block and execution result at every height, and none raises a safety alarm.
- Durability: every bundle that an honest validator accepted is decided, although it is never sent again.
- Atomicity: a bundle takes effect on all of its rollups if it commits, and otherwise on none.
- Conservation: the supplies of all assets, of the fee token and of each EVM rollup's ether are constant.
- Progress: no node exits or stops signing, and after healing, all catch up and new bundles commit on all rollups.

Every block is compared, whereas the state is sampled about once a second and read from every node at the end. On an
anvil rollup, conservation covers only the checker's own accounts. A data rollup gets load but has no state to check. A
plug-in gets load only if it has the built-in `set` operation, and otherwise only agreement covers it.
"""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from collections import Counter
from collections.abc import Callable, Collection, Iterable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Self

from sequencer.protocol.ethereum.block import Header
from sequencer.testing.chaos.anvil_state import AnvilStateReader
from sequencer.testing.chaos.workload import Workload
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.invariants import (
    Chain,
    Invariant,
    Sample,
    State,
    Violation,
    check_atomicity,
    check_conservation,
)
from sequencer.testing.rpc import CallError, call

POLL_SECONDS = 0.2
SAMPLE_SECONDS = 1.0
BACKOFF_SECONDS = 0.5
MAX_VIOLATIONS_PER_INVARIANT = 10


class ViolationError(AssertionError):
    """The checker found violations, which the message lists."""


class Checker:
    """A context manager that sends and checks bundles in background threads.

    Enter it before injecting faults. Leaving the `with` block heals the devnet, completes the checks and raises
    `ViolationError` if any failed.

    Args:
        devnet: A running devnet. Nothing else may spend from the accounts that `Workload` uses.
        rate: Bundles per second.
        byzantine: The nodes that get no load and whose answers are not checked. Those of `devnet.byzantine` are always
            among them.
        recovery_seconds: The time that the network has for each step of its recovery.
    """

    def __init__(
        self, devnet: Devnet, *, rate: float = 10, byzantine: Collection[str] = (), recovery_seconds: float = 60
    ) -> None:
        self.violations: list[Violation] = []
        """The violations so far, up to ten for each invariant."""
        self.samples = 0
        """The number of times that the state was checked."""
        self.recovery_seconds = recovery_seconds
        self._devnet, self._rate = devnet, rate
        ready, byzantine = devnet.ready, {*byzantine, *devnet.byzantine}
        nodes = (*ready["validators"], *ready["executors"], *ready["full_nodes"])
        self._urls: dict[str, str] = {node["name"]: node["rpc"] for node in nodes if node["name"] not in byzantine}
        self._validators = [node["name"] for node in ready["validators"] if node["name"] in self._urls]
        self._executors: dict[str, list[str]] = {}
        for node in ready["executors"]:
            if node["name"] in self._urls:
                self._executors.setdefault(node["rollup"], []).append(node["name"])
        url = self._urls[self._validators[0]]
        self.workload = Workload(ready, url)
        self.chain = Chain(max(0, call(url, "seq_status")["height"] - 1))
        self._heights = dict.fromkeys(self._urls, self.chain.height)
        self._totals: dict[str, int] = {}
        self._burned_wei = {rollup.name: [0] for rollup in self.workload.evm_rollups}
        self._clients = {
            rollup.name: AnvilStateReader(self.workload.evm_senders) for rollup in self.workload.client_rollups
        }
        self._lock, self._sample_lock = threading.Lock(), threading.Lock()
        self._reported: set[str] = set()
        self._draining, self._stopped = threading.Event(), threading.Event()
        self._pool = ThreadPoolExecutor(len(self._urls) + len(self._validators) + 1, "checker")
        self._tasks: list[Future[None]] = []

    def __enter__(self) -> Self:
        self._tasks += [self._pool.submit(self._follow, node) for node in self._urls]
        try:
            if not self._wait(lambda: self._check_state(0)):  # This sample sets the expected totals.
                raise TimeoutError("the checker cannot read the state; enter it before injecting faults")
        except BaseException:
            self._stop()
            raise
        self._tasks += [self._pool.submit(self._send, node) for node in self._validators]
        self._tasks.append(self._pool.submit(self._sample))
        return self

    def __exit__(self, error_type: type[BaseException] | None, *exc_info: object) -> None:
        try:
            if error_type is None and not self.violations:
                self._check_recovery()
        finally:
            self._stop()
        if self.violations and (error_type is None or issubclass(error_type, TimeoutError)):
            raise ViolationError("\n".join(map(str, self.violations)))

    def heal(self) -> None:
        """Heal the devnet, and wait until all nodes have caught up and new bundles commit.

        Unlike `Devnet.heal`, this reports a node that has exited by itself or cannot restart as a violation.
        """
        self.inject(self._devnet.heal)
        self.wait_for_commits()
        self.wait_for_nodes()

    def inject(self, action: Callable[[], object]) -> None:
        """Call `action`, which may restart nodes, unless there has been a violation.

        A node that has exited by itself or cannot restart is recorded as a violation of progress.
        """
        self._check_processes()
        if self.violations:
            return
        try:
            action()
        except DevnetError as error:
            if error.reason != "node_failed":
                raise
            self._fail("progress", str(error))

    def wait_for_commits(self, rollups: Collection[str] | None = None) -> None:
        """Wait until bundles sent from now on have committed on the given rollups, by default on all.

        If that takes longer than `recovery_seconds`, the checker records a violation of progress. This and the other
        waits return at once after any violation.
        """
        first = len(self.workload.submissions)
        wanted = {rollup.name for group in self.workload.groups.values() for rollup in group}
        if rollups is not None and not wanted.issuperset(rollups):
            raise ValueError(f"rollups: expected some of {sorted(wanted)}, got {rollups!r}")

        def find_missing() -> list[str]:
            committed = (
                each for each in self.workload.submissions[first:] if each.decision and each.decision.is_committed
            )
            return sorted(set(rollups or wanted).difference(*(each.marker.rollups for each in committed)))

        self._require(find_missing, "no new bundle committed on")

    def wait_for_nodes(self) -> None:
        """Wait until every honest node has a block that does not exist yet, or record a violation of progress."""
        height = self.chain.height
        self._require(lambda: [node for node in self._urls if self._heights[node] <= height], "no new block on")

    def count_outcomes(self) -> Counter[str]:
        """Count the bundles as "committed", "pending" or by the cause of their abort, such as "TIMEOUT"."""
        decisions = [submission.decision for submission in self.workload.submissions]
        return Counter(
            "pending" if each is None else "committed" if each.is_committed else each.reason.split(":")[0]
            for each in decisions
        )

    def _check_processes(self) -> None:
        """Only the scenario's thread may call this, because a node is briefly dead without a fault during a restart."""
        listing = self._devnet.control("fault_list")
        stopped = [fault["nodes"][0] for fault in listing["faults"] if fault["kind"] in ("kill", "disk_errors")]
        for node in listing["nodes"]:
            if node["state"] == "dead" and node["name"] in self._urls and node["name"] not in stopped:
                self._fail("progress", f"a node exited by itself. {self._devnet.describe(node['name'])}")

    def _check_recovery(self) -> None:
        self.heal()
        self._draining.set()
        if not self._wait(lambda: not self.workload.pending) and not self.violations:
            for submission in self.workload.pending:
                bundle = f"bundle {submission.marker.bundle_id}"
                if submission.accepted_by:
                    self._fail("durability", f"{submission.accepted_by} accepted {bundle}, but it was never decided")
                else:
                    self._fail("progress", f"no validator accepts {bundle}")
        self.wait_for_nodes()
        # The turns rotate through the nodes, so these read the final state of every one.
        unread = list(range(max(map(len, [self._urls, *self._executors.values()]))))

        def find_unread() -> list[str]:
            unread[:] = [turn for turn in unread if not self._check_state(turn)]
            return [list(self._urls)[turn] for turn in unread]

        self._require(find_unread, "the state of some rollups was unreadable through")

    def _require(self, find_missing: Callable[[], list[str]], problem: str) -> None:
        if not self._wait(lambda: not find_missing()) and not self.violations and (missing := find_missing()):
            self._fail("progress", f"{problem} {', '.join(missing)} within {self.recovery_seconds:g} s")

    def _wait(self, condition: Callable[[], bool]) -> bool:
        deadline = time.monotonic() + self.recovery_seconds
        while not condition():
            for task in self._tasks:
                if task.done():
                    task.result()
            self._check_processes()
            if self.violations or time.monotonic() > deadline:
                return False
            time.sleep(POLL_SECONDS)
        return True

    def _stop(self) -> None:
        self._stopped.set()
        self._pool.shutdown()
        for task in self._tasks:
            task.result()

    def _fail(self, invariant: Invariant, detail: str) -> None:
        self._report([Violation(invariant, self.chain.height, detail)])

    def _report(self, violations: Iterable[Violation]) -> None:
        for violation in violations:
            with self._lock:
                count = sum(each.invariant == violation.invariant for each in self.violations)
                if count < MAX_VIOLATIONS_PER_INVARIANT and violation.detail not in self._reported:
                    self._reported.add(violation.detail)
                    self.violations.append(violation)

    def _send(self, validator: str) -> None:
        """Each validator has its own thread, so that one that hangs does not delay the load on the others."""
        url, interval = self._urls[validator], len(self._validators) / self._rate
        delay = interval * self._validators.index(validator) / len(self._validators)
        while not self._stopped.wait(delay):
            started = time.monotonic()
            try:
                if not self._draining.is_set():
                    self.workload.send_next(validator, url)
                self.workload.resend(validator, url)
                delay = started + interval - time.monotonic()
            except CallError:
                delay = max(interval, BACKOFF_SECONDS)

    def _follow(self, node: str) -> None:
        url = self._urls[node]
        while not self._stopped.wait(POLL_SECONDS):
            with contextlib.suppress(CallError):
                status = call(url, "seq_status")
                if status["alarm"]:
                    self._fail("agreement", f"{node} raised an alarm: {status['alarm']}")
                if status["observer_reason"]:  # The other validators would conceal this by making progress.
                    self._fail("progress", f"{node} has stopped signing: {status['observer_reason']}")
                # A node that has installed a snapshot lacks the blocks before it.
                first = max(self._heights[node] + 1, status["oldest_height"])
                if first > status["height"]:
                    continue
                for block in call(url, "seq_getBlocks", **{"from": first})["blocks"]:
                    with self._lock:
                        violations = self.chain.add(node, block)
                        self._heights[node] = min(block["height"], self.chain.height)
                    self._report(violations)
                self.workload.record(self.chain.decisions)

    def _sample(self) -> None:
        delay = SAMPLE_SECONDS
        for turn in itertools.count(1):
            if self._stopped.wait(delay):
                return
            started = time.monotonic()
            is_complete = self._check_state(turn)
            # The state grows, and scanning it must not become the dominant load in a long run.
            delay = max(SAMPLE_SECONDS, 5 * (time.monotonic() - started) * is_complete)

    def _check_state(self, turn: int) -> bool:
        """Check the state of the nodes whose turn it is, and return whether all rollups were readable."""
        with self._sample_lock:
            try:
                sample = self._read_sample(turn)
            except CallError:
                return False
            markers = [submission.marker for submission in self.workload.submissions]
            self._report(check_atomicity(sample, markers, self.chain.decisions))
            self._report(check_conservation(sample, self._totals))
            self.samples += 1
            return sample.is_complete

    def _read_sample(self, turn: int) -> Sample:
        node = list(self._urls)[turn % len(self._urls)]
        executors = {rollup: nodes[turn % len(nodes)] for rollup, nodes in self._executors.items()}
        height = self._heights[node]
        if not height:
            raise CallError(f"{node} has no block yet")
        sample = Sample(height, {}, self._read_state(node, "system", height))
        for rollup in self.workload.evm_rollups:
            state = sample.evm_rollups[rollup.name] = self._read_state(node, rollup.name, height)
            number = Header.from_bytes(bytes.fromhex(state["head"][2:])).number if "head" in state else 0
            sample.burned_wei[rollup.name] = self._read_burned_wei(node, rollup.name, number)
        for rollup in self.workload.native_rollups:
            try:
                sample.rollups[rollup.name] = self._read_state(executors.get(rollup.name, node), rollup.name, height)
            except CallError:
                sample.is_complete = False
        for name in self._clients:
            try:
                sample.client_rollups[name], sample.client_wei[name] = self._read_client(
                    executors.get(name, node), name, height
                )
            except CallError:
                sample.is_complete = False
        return sample

    def _read_client(self, executor: str, rollup: str, height: int) -> tuple[State, int]:
        """Read an anvil rollup at a block that includes every bundle that had committed at `height` (A39)."""
        if call(self._urls[executor], "seq_status")["height"] < height:
            raise CallError(f"{executor} has not reached height {height}")
        url = f"{self._urls[executor]}/evm/{rollup}"
        number = int(call(url, "eth_blockNumber"), 16)
        # The recipients are listed after the block is chosen, so that none who was paid in it is missing.
        return self._clients[rollup].read(url, number, list(self.workload.client_recipients))

    def _read_state(self, node: str, rollup: str, height: int) -> State:
        page = call(self._urls[node], "dev_getEntries", rollup=rollup, height=height)
        state = dict(page["entries"])
        while page["next"] is not None:
            page = call(self._urls[node], "dev_getEntries", rollup=rollup, height=height, after=page["next"])
            state.update(page["entries"])
        return state

    def _read_burned_wei(self, node: str, rollup: str, number: int) -> int:
        """Return the base fees of an EVM rollup's blocks up to `number`."""
        totals = self._burned_wei[rollup]
        while len(totals) <= number:
            block = call(f"{self._urls[node]}/evm/{rollup}", "eth_getBlockByNumber", hex(len(totals)), False)
            if block is None:
                raise CallError(f"{node} lacks block {len(totals)} of {rollup}")
            totals.append(totals[-1] + int(block["gasUsed"], 16) * int(block["baseFeePerGas"], 16))
        return totals[number]
