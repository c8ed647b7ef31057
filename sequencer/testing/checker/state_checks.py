"""Check samples of the nodes' state against the model, the supplies and the L1."""

import itertools
import threading
from collections.abc import Callable

from sequencer.testing.checker.application import Application
from sequencer.testing.checker.follower import ChainFollower
from sequencer.testing.checker.l1_audit import L1Audit
from sequencer.testing.checker.replay import Replay
from sequencer.testing.checker.roster import Roster
from sequencer.testing.checker.sampler import StateSampler
from sequencer.testing.checker.violations import ViolationLog
from sequencer.testing.checker.workload import ChaosWorkload
from sequencer.testing.invariants import Invariant, Sample, check_conservation
from sequencer.testing.rpc import CallError

SAMPLE_SECONDS = 1.0
SAMPLED_BUNDLES_PER_SECOND = 500
"""Each sample replays all bundles. Beyond this many, samples become rarer, so that a second's cost stays the same."""
ENTRIES_PER_BUNDLE = 20
"""Reading this many entries of a state costs as much as replaying one bundle."""


class StateChecks:
    """Reads the state from the nodes in turn, and checks atomicity and conservation on it."""

    def __init__(
        self,
        *,
        roster: Roster,
        follower: ChainFollower,
        workload: ChaosWorkload,
        application: Application,
        l1: L1Audit | None,
        log: ViolationLog,
        fail: Callable[[Invariant, str], None],
    ) -> None:
        self.samples = 0
        self.error = "an executor did not answer"
        """Why the latest incomplete sample was so."""
        self._roster = roster
        self._follower = follower
        self._workload = workload
        self._application = application
        self._l1 = l1
        self._log = log
        self._totals: dict[str, int] = {}
        self._sampled_entries = 0
        self._lock = threading.Lock()
        self._sampler = StateSampler(
            workload=workload,
            chain=follower.chain,
            urls=roster.urls,
            rollup_nodes=roster.rollup_nodes,
            untrusted=roster.untrusted,
            fail=fail,
        )

    def run(self, stopped: threading.Event) -> None:
        """Check one sample after another until the checker stops."""
        delay = SAMPLE_SECONDS
        for turn in itertools.count(1):
            if stopped.wait(delay):
                return
            is_complete = self.check(turn)
            # The pace follows the work and not its duration, which no clock shows in virtual time.
            work = len(self._workload.submissions) + self._sampled_entries / ENTRIES_PER_BUNDLE
            delay = max(SAMPLE_SECONDS, work / SAMPLED_BUNDLES_PER_SECOND * is_complete)

    def check(self, turn: int) -> bool:
        """Check the state of the nodes whose turn it is, and return whether all rollups were readable."""
        with self._lock:
            try:
                sample = self._read_sample(turn)
                if self._l1 is not None:
                    self._l1.add_deposits(sample)
            except CallError as error:
                self.error = str(error)
                return False
            self._log.add(self.replay(sample.height).check(sample))
            self._application.check_state(sample)
            self._log.add(check_conservation(sample, self._totals), sample.node)
            if self._l1 is not None:
                self._log.add(self._l1.check(sample), sample.node)
            self.samples += 1
            states = (sample.system, *sample.rollups.values(), *sample.evm_rollups.values())
            self._sampled_entries = sum(map(len, states))
            return sample.is_complete

    def replay(self, height: int) -> Replay:
        """Return the serial run of the workload's bundles up to a height."""
        bundles = [submission.bundle for submission in self._workload.submissions]
        return Replay(bundles, self._follower.chain, height, self._roster.untrusted)

    def check_outcomes(self) -> None:
        """Compare the outcomes so far with the serial run, which needs no state."""
        if (violation := self.replay(self._follower.chain.height).violation) is not None:
            self._log.add([violation])

    def _read_sample(self, turn: int) -> Sample:
        node = list(self._roster.urls)[turn % len(self._roster.urls)]
        executors = {rollup: nodes[turn % len(nodes)] for rollup, nodes in self._roster.rollup_nodes.items()}
        height = self._follower.heights[node]
        if not height:
            raise CallError(f"{node} has no block yet")
        return self._sampler.read(node, executors, height)
