"""Check that a network serves its users while faults are active.

The monitor works in *rounds*. A round ends once the network has done all that `devnet.assumptions` derives from the
active faults, and the next one then begins. A change of the faults discards the round.

A round may take the checker's `recovery_seconds`. In virtual time it gets only `MAX_STALL_SECONDS`, unless a node is
short of CPU time or has just returned, because nothing else excuses a long stall there. While a validator waits for a
slow link, both limits grow in proportion to that link's delay. The network may then be slower than the workload, so
each node must keep getting bundles decided, but no single bundle has a time limit. A stopped rollup adds the time for
which its bundles may hold the keys of others.
"""

import math
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import msgspec

from sequencer.testing.checker.application import Application
from sequencer.testing.checker.committees import CommitteeHistory
from sequencer.testing.checker.workload import ChaosBundle, ChaosWorkload
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.devnet.assumptions import (
    MAX_TIMELY_DELAY_MS,
    Promises,
    find_promises,
    has_byzantine_third,
    list_untrusted_rollups,
)
from sequencer.testing.devnet.fault_types import Fault, describe_fault
from sequencer.testing.invariants import Invariant
from sequencer.testing.load.tracker import MISSED_DEADLINES
from sequencer.testing.rpc import CallError, call_batch

POLL_SECONDS = 0.5
PROBE_INTERVAL_SECONDS = 1.0
MAX_PROBE_SECONDS = 15.0
"""A node may need this long to pass a call from a silent executor to another one."""
MAX_REFUSALS = 3
"""An endpoint that has served a round's faults fails if it then refuses this many reads in a row."""
MAX_STALL_SECONDS = 15.0
"""This suffices for a bundle whose first validators are faulty, and whose blocks each wait for a faulty leader.

It holds on a nearby network. Every step takes longer with a delay, so it doubles up to `MAX_TIMELY_DELAY_MS`.
"""
MAX_FAULTS_NAMED = 4


@dataclass(slots=True)
class Endpoint:
    """An RPC endpoint of one node, and the results of the reads that probe it."""

    node: str
    url: str
    rollup: str | None = None
    """The Ethereum rollup that it serves, or None for the node's own methods."""
    answered_at: float = -math.inf
    """When the last successful read was sent, as a value of `time.monotonic`."""
    refusals: int = 0
    """The reads that have been answered with an error since."""
    last_error: str = "no answer"

    def probe(self) -> bool:
        """Send a cheap read, record its result, and return whether it has succeeded."""
        sent_at = time.monotonic()
        method = "seq_status" if self.rollup is None else "eth_blockNumber"
        try:
            (response,) = call_batch(self.url, method, [()], MAX_PROBE_SECONDS)
        except CallError as error:
            self.last_error = str(error)
            return False
        if "error" in response:
            self.refusals += 1
            self.last_error = response["error"]["message"]
            return False
        self.refusals = 0
        self.answered_at = sent_at
        return True

    def describe(self) -> str:
        subject = self.node if self.rollup is None else f"{self.rollup} on {self.node}"
        return f"{subject} ({self.last_error})"


class Situation(NamedTuple):
    """Everything that decides what a round requires."""

    faults: tuple[str, ...]
    """A description of each active fault and Byzantine node."""
    promises: Promises
    exceeded: tuple[str, ...]
    """A clause for each guarantee that does not apply."""
    interruptions: Mapping[str, int]
    """How often each node has been stopped. This reveals a restart between two polls."""
    timely_delay_ms: float
    """The longest delay of a node that still counts as correct."""
    has_slow_cpu: bool
    has_limited_links: bool
    is_upgrading: bool
    has_load: bool


@dataclass(slots=True)
class Round:
    """The point from which the network must prove that it works."""

    started_at: float
    first_submission: int
    heights: Mapping[str, int]
    is_recovery: bool
    """Whether a node has returned since the last complete round, so that it may have to catch up."""
    awaited: list[ChaosBundle] | None = None
    """The bundles that were undecided when the round had shown everything else. They must be decided too."""
    is_complete: bool = False


@dataclass(slots=True)
class TimelyPeriod:
    """A period in which every rollup had a quorum and its executors, so that no bundle may miss its deadline."""

    start: float
    end: float = math.inf


class ProgressMonitor:
    """Requires commits and answers while faults are active, and later that bundles have timed out only for a reason.

    `Checker` runs `run` and each node's `probe` in threads of their own.
    """

    def __init__(
        self,
        devnet: Devnet,
        *,
        workload: ChaosWorkload,
        application: Application,
        committees: CommitteeHistory,
        heights: Mapping[str, int],
        recipients: Collection[str],
        executors: Mapping[str, Sequence[str]],
        byzantine: Collection[str],
        unreadable: Collection[str],
        get_min_seconds: Callable[[], float],
        get_max_seconds: Callable[[], float],
        fail: Callable[[Invariant, str], None],
    ) -> None:
        """Take the checker's parts, whose contents change during the run.

        Args:
            heights: The last block that each checked node has served.
            recipients: The nodes that get the workload's bundles.
            executors: The current holders of the seats of each external rollup.
            byzantine: The nodes that misbehave for the whole run.
            unreadable: The correct validators that serve no RPC.
            get_min_seconds: Returns the time that the workload itself needs for a round.
            get_max_seconds: Returns the time that a round may take.
            fail: Records a violation.
        """
        self.attackers: set[str] = set()
        """The checked nodes that misbehave at present, which a scenario must name itself."""
        self.has_load = True
        """Whether the workload sends new bundles. Nothing can be required otherwise."""
        self._devnet = devnet
        self._workload = workload
        self._application = application
        self._committees = committees
        self._heights = heights
        self._recipients = recipients
        self._byzantine = byzantine
        self._unreadable = unreadable
        self._get_min_seconds = get_min_seconds
        self._get_max_seconds = get_max_seconds
        self._fail = fail
        self._executors = executors
        self._endpoints: list[Endpoint] = []
        self._situation: Situation | None = None
        self._changed_at = 0.0
        self._round = self._start_round(is_recovery=False)
        self._timely_periods = [TimelyPeriod(start=-math.inf)]
        self._is_checked: dict[str, bool] = {}
        """Whether a round was completed under each fault that has been active while commits were owed."""
        self._isolated_rollups: set[str] = set()
        """The rollups that were stopped during a completed round."""
        self._exceeded: set[str] = set()
        """A clause for each guarantee that has not applied at some time."""
        self._lock = threading.Lock()

    @property
    def has_slow_cpu(self) -> bool:
        """Whether some node had a `cpu_cost` at the latest update."""
        return self._situation is not None and self._situation.has_slow_cpu

    def add_node(self, node: str, url: str) -> list[Endpoint]:
        """Return the endpoints that a node serves before any fault, which it must keep serving."""
        rollups = (*self._workload.evm_rollups, *self._workload.external_chains)
        candidates = [Endpoint(node, f"{url}/evm/{rollup.name}", rollup.name) for rollup in rollups]
        endpoints = [Endpoint(node, url), *filter(Endpoint.probe, candidates)]
        self._endpoints += endpoints
        return endpoints

    def probe(self, endpoint: Endpoint, stopped: threading.Event) -> None:
        """Read from an endpoint whenever it must answer despite a fault, until `stopped` is set."""
        while not stopped.wait(PROBE_INTERVAL_SECONDS):
            if self._situation is not None and _must_answer(endpoint, self._situation):
                endpoint.probe()

    def run(self, stopped: threading.Event) -> None:
        """Call `update` and `check_deadlines` regularly until `stopped` is set."""
        while not stopped.wait(POLL_SECONDS):
            # A fault that a later update finds can still excuse the decisions after this time.
            settled_at = time.monotonic() - POLL_SECONDS
            self.update()
            self.check_deadlines(decided_before=settled_at)

    def make_condition(self) -> Callable[[], bool]:
        """Return a function that says whether the network has since proven that it works under the active faults."""
        self.update()
        awaited = self._round

        def is_proven() -> bool:
            nonlocal awaited
            with self._lock:
                assert self._situation is not None
                if awaited.is_complete or not self._situation.faults or not self._situation.has_load:
                    return True
                awaited = self._round
                return False

        return is_proven

    def update(self) -> None:
        """Read the active faults, and complete the round, discard it or record that it has failed."""
        with self._lock:
            # These are read first, so that a fault that explains them is already part of the situation.
            refusing = [endpoint for endpoint in self._endpoints if endpoint.refusals >= MAX_REFUSALS]
            situation = self._read_situation()
            if situation != self._situation:
                self._change_situation(situation)
            elif situation.has_load:
                self._check_refusals(refusing, situation)
                self._check_round(situation)

    def check_deadlines(self, decided_before: float = math.inf) -> None:
        """Record a violation for each of the workload's bundles that has missed its deadline without an excuse."""
        missed = list(filter(_has_missed_deadline, self._workload.submissions))
        for submission in self._select_timely(missed):
            assert submission.decided_at is not None
            if submission.decided_at >= decided_before:
                continue
            assert submission.decision is not None
            outcome = f"bundle {submission.bundle.id} aborted with {submission.decision.reason}"
            self._fail("progress", f"{outcome}, although a quorum and most executors were correct and connected")

    def list_unserved_bundles(self) -> list[ChaosBundle]:
        """Return the bundles that have timed out without an excuse, or to which the current round owes a decision."""
        if self._situation is None:
            return []
        timely = self._select_timely(self._workload.submissions)
        candidates = (*timely, *self._list_owed_bundles(self._situation.promises))
        return [sent for sent in candidates if sent.decision is None or _has_missed_deadline(sent)]

    def _list_owed_bundles(self, promises: Promises) -> list[ChaosBundle]:
        return [
            submission
            for submission in self._workload.submissions[self._round.first_submission :]
            if submission.accepted_by in promises.connected
            and promises.stopped_rollups.isdisjoint(submission.bundle.rollups)
            and not submission.has_gap
        ]

    def _select_timely(self, submissions: Collection[ChaosBundle]) -> list[ChaosBundle]:
        """Return the bundles on external rollups that were both sent and decided within one timely period."""
        if self._devnet.seed is None:
            return []  # A busy machine can starve a real process.
        timely = []
        for submission in submissions:
            if submission.decided_at is None or self._executors.keys().isdisjoint(submission.bundle.rollups):
                continue
            for period in self._timely_periods:
                if period.start <= submission.sent_at and submission.decided_at <= period.end:
                    timely.append(submission)
        return timely

    def summarize(self) -> None:
        """Add what the monitor has checked, and what it could not check, to the devnet's summary."""
        checked = [fault for fault, is_checked in self._is_checked.items() if is_checked]
        unchecked = [fault for fault, is_checked in self._is_checked.items() if not is_checked]
        if checked:
            self._devnet.checked.append(f"commits and RPC answers during {_list_faults(checked)}")
        if self._isolated_rollups:
            self._devnet.checked.append(
                f"the isolation of the other rollups from {', '.join(sorted(self._isolated_rollups))}"
            )
        self._devnet.exceptions += sorted(self._exceeded)
        if unchecked:
            self._devnet.unchecked.append(f"progress during {_list_faults(unchecked)}, which ended too soon")
        if self._executors:
            timely = self._select_timely(self._workload.submissions)
            summary = self._devnet.checked if timely else self._devnet.unchecked
            summary.append("that no bundle times out while its executors are correct")

    def _read_situation(self) -> Situation:
        listing = self._devnet.control("fault_list")
        # A hold or a drop that has met no message neither excuses nor proves anything.
        faults = [fault for fault in listing["faults"] if fault.get("has_matched", True)]
        byzantine = sorted({*self._byzantine, *self.attackers})
        running = {node["name"] for node in listing["nodes"] if node["state"] == "running"}
        promises = find_promises(
            nodes=running.intersection([*self._heights, *self._unreadable]).difference(byzantine),
            faults=msgspec.convert(faults, list[Fault]),
            powers=self._committees.get_latest_powers(),
            executors=self._executors,
        )
        # A validator without RPC counts towards the quorum, but only the other nodes can show service.
        promises = replace(promises, connected=promises.connected.difference(self._unreadable))
        delays = [fault["milliseconds"] for fault in faults if fault["kind"] == "delay"]
        return Situation(
            faults=(*map(describe_fault, faults), *(f"misbehaviour of {node}" for node in byzantine)),
            promises=promises,
            exceeded=tuple(self._list_exceeded_assumptions(promises, set(byzantine))),
            interruptions={node["name"]: node["interruptions"] for node in listing["nodes"]},
            timely_delay_ms=max((delay for delay in delays if delay <= MAX_TIMELY_DELAY_MS), default=0),
            has_slow_cpu=any(fault["kind"] == "cpu_cost" for fault in faults),
            has_limited_links=any(fault["kind"] in ("bandwidth", "loss") for fault in faults),
            is_upgrading=self._devnet.is_upgrading,
            has_load=self.has_load,
        )

    def _list_exceeded_assumptions(self, promises: Promises, byzantine: set[str]) -> list[str]:
        """Return a clause for each guarantee that does not apply, but none for what another clause implies."""
        powers = self._committees.get_latest_powers()
        untrusted = list_untrusted_rollups(byzantine, self._executors)
        exceeded = [
            f"atomicity and progress were not guaranteed on {rollup}, which lacked a majority of honest executors"
            for rollup in untrusted
        ]
        if has_byzantine_third(byzantine, powers):
            names = ", ".join(sorted(byzantine & powers.keys()))
            exceeded.append(
                f"no guarantee applied while Byzantine validators ({names}) held at least a third of the power"
            )
            return exceeded
        return [*exceeded, *promises.list_exceeded_assumptions(ignored=untrusted)]

    def _change_situation(self, situation: Situation) -> None:
        self._changed_at = time.monotonic()
        if not _is_timely(situation) or self._has_changed_executors(situation):
            period = self._timely_periods[-1]
            period.end = min(period.end, self._changed_at - POLL_SECONDS)
        for node in self._list_unnoticed_restarts(situation):
            self._is_checked.setdefault(f"the restart of {node}", False)
        self._round = self._start_round(is_recovery=self._must_recover(situation))
        self._situation = situation
        promises = situation.promises
        self._workload.set_promises(promises)
        self._workload.has_limited_links = situation.has_limited_links
        if situation.faults:
            self._exceeded.update(situation.exceeded)
        if self._owes_commits(promises):
            for fault in situation.faults:
                self._is_checked.setdefault(fault, False)

    def _must_recover(self, situation: Situation) -> bool:
        """Return whether the network may have a backlog from before a change of the faults."""
        if (previous := self._situation) is None:
            return False
        has_returned = not situation.promises.connected <= previous.promises.connected
        was_slow = previous.has_slow_cpu or previous.promises.slow_link_ms > 0
        was_busy = was_slow or previous.is_upgrading or not previous.has_load
        return self._round.is_recovery or has_returned or was_busy or bool(self._list_unnoticed_restarts(situation))

    def _owes_commits(self, promises: Promises) -> bool:
        return promises.has_quorum and not self._workload.rollups <= promises.stopped_rollups

    def _list_unnoticed_restarts(self, situation: Situation) -> list[str]:
        """Return the nodes that were stopped and have returned since the previous poll."""
        if (previous := self._situation) is None:
            return []
        correct = sorted(situation.promises.correct & previous.promises.correct)
        return [node for node in correct if situation.interruptions[node] != previous.interruptions[node]]

    def _has_changed_executors(self, situation: Situation) -> bool:
        """Return whether an executor has returned or restarted, so that it may be behind although it is correct."""
        if (previous := self._situation) is None:
            return False
        executors = {name for names in self._executors.values() for name in names}
        for executor in executors.intersection(previous.interruptions):
            was_interrupted = situation.interruptions[executor] != previous.interruptions[executor]
            was_absent = was_interrupted or executor not in previous.promises.connected
            if was_absent and executor in situation.promises.connected:
                return True
        return False

    def _start_round(self, *, is_recovery: bool) -> Round:
        return Round(
            started_at=time.monotonic(),
            first_submission=len(self._workload.submissions),
            heights=dict(self._heights),
            is_recovery=is_recovery,
        )

    def _check_refusals(self, endpoints: Sequence[Endpoint], situation: Situation) -> None:
        for endpoint in endpoints:
            has_served = endpoint.answered_at >= self._changed_at  # A node that has just started may refuse at first.
            if has_served and _must_answer(endpoint, situation) and not situation.is_upgrading:
                self._report(situation, f"{MAX_REFUSALS} reads in a row were refused by {endpoint.describe()}")

    def _check_round(self, situation: Situation) -> None:
        problems = list(self._list_problems(situation))
        if not problems and not situation.promises.slow_link_ms:
            problems = [
                f"bundle {submission.bundle.id}, which {submission.accepted_by} accepted, was not decided"
                for submission in self._list_awaited_bundles(situation.promises)
            ]
        max_seconds = max(self._get_min_seconds(), self._get_round_seconds(situation))
        max_seconds += self._get_holding_seconds(situation.promises)
        if not problems:
            self._complete_round(situation)
        elif situation.faults and time.monotonic() > self._round.started_at + max_seconds:
            self._report(situation, f"{problems[0]} within {max_seconds:g} s")

    def _get_round_seconds(self, situation: Situation) -> float:
        """Return the time that the current round may take. A busy machine can starve a real process."""
        may_stall = self._devnet.seed is None or self._round.is_recovery or situation.has_slow_cpu
        slowdown = max(1, situation.promises.slow_link_ms / MAX_TIMELY_DELAY_MS)
        if may_stall or situation.is_upgrading:
            return slowdown * self._get_max_seconds()
        stall_seconds = MAX_STALL_SECONDS * (1 + situation.timely_delay_ms / MAX_TIMELY_DELAY_MS)
        return slowdown * min(self._get_max_seconds(), stall_seconds)

    def _get_holding_seconds(self, promises: Promises) -> float:
        """Return how long the bundles of the stopped rollups may keep others waiting until they time out (A8e)."""
        genesis = self._workload.genesis
        rules = genesis.deadline_rules
        ticks = len(promises.stopped_rollups) * (rules.timeout_ticks + rules.grace_ticks)
        return min(ticks, rules.max_wait_ticks) * genesis.parameters.idle_ms / 1_000

    def _list_awaited_bundles(self, promises: Promises) -> list[ChaosBundle]:
        """Return the undecided bundles of the round's first part, so that a fault cannot harm only some users."""
        if self._round.awaited is None:
            self._round.awaited = self._list_owed_bundles(promises)
        return [submission for submission in self._round.awaited if submission.decision is None]

    def _complete_round(self, situation: Situation) -> None:
        self._round.is_complete = True
        self._round = self._start_round(is_recovery=False)
        if self._owes_commits(situation.promises):
            self._is_checked.update(dict.fromkeys(situation.faults, True))
            self._isolated_rollups |= situation.promises.stopped_rollups
        if _is_timely(situation) and self._timely_periods[-1].end < math.inf:
            self._timely_periods.append(TimelyPeriod(start=self._round.started_at))

    def _list_problems(self, situation: Situation) -> Iterator[str]:
        """Describe each kind of service that the network has not yet given in this round."""
        if situation.promises.has_quorum:
            yield from self._list_problems_with_progress(situation.promises)
        for endpoint in self._endpoints:
            if _must_answer(endpoint, situation) and endpoint.answered_at < self._round.started_at:
                yield f"no read was answered by {endpoint.describe()}"

    def _list_problems_with_progress(self, promises: Promises) -> Iterator[str]:
        submissions = self._workload.submissions
        if promises.slow_link_ms:
            decided = [sent for sent in submissions if (sent.decided_at or 0) > self._round.started_at]
            ignored = frozenset(self._executors)  # All bundles on external rollups may time out.
        else:
            decided = [sent for sent in submissions[self._round.first_submission :] if sent.decision]
            ignored = promises.stopped_rollups
        if rollups := self._workload.list_rollups_without_commit(decided, ignored=ignored):
            yield f"no new bundle committed on {', '.join(rollups)}"
        for node in sorted(promises.connected):
            if self._heights[node] <= self._round.heights[node]:
                yield f"{node} got no block after height {self._heights[node]}"
            # With all rollups stopped, a bundle that blocks no other may wait for its whole deadline.
            if node in self._recipients and self._owes_commits(promises) and not self._has_served(node, decided):
                yield f"no bundle that was sent to {node} was decided{self._describe_last_error(node)}"
        if self._application.rollups and self._application.last_commit_sent_at < self._round.started_at:
            yield f"the SDK got no bundle committed (last error: {self._application.last_error})"

    def _describe_last_error(self, node: str) -> str:
        """Return a remark on the round's latest bundle that a node did not take, or nothing if it took them all."""
        for submission in reversed(self._workload.submissions[self._round.first_submission :]):
            if submission.recipients[:1] == [node] and submission.last_error:
                return f" (last error: {submission.last_error})"
        return ""

    def _has_served(self, node: str, decided: Sequence[ChaosBundle]) -> bool:
        return self._workload.is_exhausted or any(submission.accepted_by == node for submission in decided)

    def _report(self, situation: Situation, problem: str) -> None:
        invariant: Invariant = "isolation" if situation.promises.stopped_rollups else "progress"
        self._fail(invariant, f"{problem}, during {' and '.join(situation.faults)}")


def _has_missed_deadline(submission: ChaosBundle) -> bool:
    return submission.decision is not None and submission.decision.reason.startswith(MISSED_DEADLINES)


def _must_answer(endpoint: Endpoint, situation: Situation) -> bool:
    """Return whether an endpoint is probed, which happens only during faults.

    A node's own endpoint must answer if the node is correct. That of a rollup may depend on other nodes, so its node
    must be connected and the rollup must not be stopped.
    """
    promises = situation.promises
    if not situation.faults:
        return False
    if endpoint.rollup is None:
        return endpoint.node in promises.correct
    return endpoint.node in promises.connected and endpoint.rollup not in promises.stopped_rollups


def _is_timely(situation: Situation) -> bool:
    """Return whether no bundle may time out. One that waits behind a bundle of a stopped rollup could do so."""
    return not situation.promises.list_exceeded_assumptions() and not situation.is_upgrading


def _list_faults(faults: Sequence[str]) -> str:
    return " and during ".join(faults) if len(faults) <= MAX_FAULTS_NAMED else f"{len(faults)} faults"
