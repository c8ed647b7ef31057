"""The steps that an executor keeps until a correct assertion or a validity proof covers them (W13, Z9).

The log is local, like a dispute (A12b). It survives a restart because the executor's snapshots include it. A correct
assertion can be dropped only together with an earlier false one, so the log normally holds a few seconds of steps.
"""

from typing import NamedTuple

from sequencer.protocol.codec import U64, WireStruct
from sequencer.protocol.items.attestation import Assertion
from sequencer.protocol.items.extensions.steps import Step, StepResult
from sequencer.protocol.primitives import Digest, Height, ReadState, RollupId, StateKey, StoredValue
from sequencer.protocol.secured_rollups.records import read_assertion
from sequencer.protocol.secured_rollups.uploads import Challenge
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.extensions.secured_rollups import StepVM, make_witness


class LoggedStep(WireStruct, frozen=True):
    """A step as this executor has run it."""

    step: Step
    result: StepResult
    undo: tuple[tuple[StateKey, StoredValue | None], ...]
    """The previous values of the keys that it wrote."""
    previous_root: Digest


class _LoggedSegment(NamedTuple):
    number: U64
    steps: tuple[LoggedStep, ...]


class StepLogRecord(WireStruct, frozen=True):
    """The state of a `StepLog`, as stored in a snapshot."""

    segments: tuple[_LoggedSegment, ...] = ()
    fraud: Assertion | None = None
    unchecked_end: U64 = 0


class StepLog:
    """The recent steps of one secured rollup by segment. The oldest segment is incomplete after state sync (A49)."""

    def __init__(self, record: StepLogRecord) -> None:
        self.segments = {number: list(steps) for number, steps in record.segments}
        self.fraud = record.fraud
        """The oldest standing assertion that starts from this executor's root and contradicts its results."""
        self.unchecked_end = record.unchecked_end
        """The segment after the last one whose assertion this executor could not check."""

    def make_record(self) -> StepLogRecord:
        """Return an immutable copy of the current state."""
        segments = (_LoggedSegment(number, tuple(steps)) for number, steps in self.segments.items())
        return StepLogRecord(tuple(segments), self.fraud, self.unchecked_end)

    def add(self, segment: int, step: LoggedStep) -> None:
        self.segments.setdefault(segment, []).append(step)

    def make_assertion(self, rollup: RollupId, height: Height, segment: int, step_count: int) -> Assertion | None:
        """Return the true assertion on a closed segment, or None if the log lacks some of its steps."""
        steps = self.segments.get(segment, [])
        if len(steps) != step_count:
            return None
        return Assertion(rollup, height, segment, steps[0].previous_root, tuple(step.result for step in steps))

    def on_asserted(self, assertion: Assertion) -> None:
        """Compare an admitted assertion with this executor's own results.

        An assertion that follows a false one is dropped with it, and so needs no check.
        """
        if self.fraud is None:
            own = self.make_assertion(assertion.rollup, assertion.height, assertion.segment, len(assertion.results))
            if own is None or own.start_root != assertion.start_root:
                self.unchecked_end = assertion.segment + 1
            else:  # Any earlier assertion on this segment or a later one has been dropped.
                self.unchecked_end = min(self.unchecked_end, assertion.segment)
            if own is not None and own.start_root == assertion.start_root and own != assertion:
                self.fraud = assertion
            else:
                self.discard(assertion.segment + 1)

    def check_fraud_stands(self, read: ReadState) -> None:
        """Forget the false assertion in `fraud` if it is final or dropped, perhaps during state sync."""
        if self.fraud is not None:
            record = read_assertion(read, self.fraud.rollup, self.fraud.segment)
            if record is None or record.digest != self.fraud.digest:
                self.fraud = None

    def discard(self, end: int) -> None:
        """Forget the segments below `end`, which this executor can no longer assert or challenge."""
        while self.segments and (oldest := next(iter(self.segments))) < end:
            del self.segments[oldest]

    def rewind(self, state: StateTree, segment: int, index: int = 0) -> StateTree:
        """Return the state before a step of a segment, given a later one. The log must have all steps in between."""
        steps = [step for number, logged in self.segments.items() if number >= segment for step in logged][index:]
        return state.update({key: value for step in reversed(steps) for key, value in step.undo})

    def make_challenge(self, vm: StepVM, state: StateTree) -> Challenge:
        """Return the challenge of the first false result in `fraud`. `state` is that after the last logged step."""
        assert self.fraud is not None
        steps = self.segments[self.fraud.segment]
        index = next(i for i, step in enumerate(steps) if step.result != self.fraud.results[i])
        witness = make_witness(vm, self.rewind(state, self.fraud.segment, index), steps[index].step)
        return Challenge(self.fraud, tuple(step.step.digest for step in steps), index, steps[index].step, witness)
