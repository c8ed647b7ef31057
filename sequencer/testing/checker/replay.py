"""Replay the checker's bundles in log order against the model, and compare each outcome and the resulting state.

Atomicity means that the network behaves as if it had run each bundle whole at its position in the log (A8, A11). A
bundle that is undecided has no effect yet, and no later bundle can have been decided from its keys.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import TypeAlias

from sequencer.testing.checker.dependencies import DependencyState, find_dependency_state
from sequencer.testing.checker.model import BundleRun, Key, ModelBundle, OpaqueLeg, Value, format_value
from sequencer.testing.invariants import ObservedChain, ObservedDecision, Sample, Violation

UNMODELLED_CAUSES = ("TIMEOUT", "SUSPENDED", "UNDERPRICED", "STATE_FULL", "STATE_UNFUNDED", "DEPOSIT_UNFUNDED", "BUSY")
"""The aborts that depend on timing, prices or quotas. `ProgressMonitor` judges the first two."""
MAX_EARLIER_BUNDLES = 3
"""The earlier users of the same keys that a violation shows."""

_Dependencies: TypeAlias = dict[str, DependencyState]
"""The state of each dependency of a bundle by its id, in the order of the bundle's list."""


@dataclass(slots=True)
class Coverage:
    """What the outcomes that the model has confirmed depended on."""

    bundles: list[ModelBundle] = field(default_factory=list)
    refusals: int = 0
    conditions: Counter[tuple[str, bool]] = field(default_factory=Counter)
    """How often each kind of condition was true, and how often false."""
    conflicts: int = 0
    """The bundles that shared a written key with an earlier one which no previous block had decided."""
    outputs: int = 0
    """The values that a committed leg has taken from another."""
    dependencies: list[tuple[ModelBundle, str, DependencyState]] = field(default_factory=list)
    """Each dependency that has determined an outcome, after its bundle and before its state."""


class Replay:
    """The result of the model after one block.

    Args:
        bundles: The bundles that have been sent, whether or not a block has ordered them.
        chain: The blocks, at least up to `height`.
        height: The last block whose decisions count.
        untrusted: The rollups whose executors may give any verdict.
    """

    def __init__(
        self, bundles: Sequence[ModelBundle], chain: ObservedChain, height: int, untrusted: Collection[str] = ()
    ) -> None:
        self.violation: Violation | None = None
        """The first wrong outcome. The replay ends there, because the later ones may only be its consequences."""
        self.coverage = Coverage()
        self._bundles = bundles
        self._chain = chain
        self._height = height
        self._untrusted = set(untrusted)
        self._state: dict[Key, Value] = {}
        self._users: defaultdict[Key, list[ModelBundle]] = defaultdict(list)
        """The bundles that name each key, in log order."""
        self._unknown_keys: set[Key] = set()
        """The keys of the bundles from the first wrong outcome on."""
        ordered = [bundle for bundle in bundles if bundle.id in chain.positions]
        for bundle in sorted(ordered, key=lambda bundle: chain.positions[bundle.id]):
            if chain.positions[bundle.id].height > height:
                break
            if self.violation is None:
                self._replay(bundle)
            for key in bundle.keys:
                self._users[key].append(bundle)
            if self.violation is not None:
                self._unknown_keys.update(bundle.keys)

    def _get_decision(self, bundle_id: str) -> ObservedDecision | None:
        decision = self._chain.decisions.get(bundle_id)
        return decision if decision is not None and decision.height <= self._height else None

    def _replay(self, bundle: ModelBundle) -> None:
        decision = self._get_decision(bundle.id)
        if decision is None:
            return
        dependencies = {
            dependency: find_dependency_state(self._chain, bundle_id=bundle.id, dependency=dependency)
            for dependency in bundle.dependencies
        }
        if not self._can_judge(bundle, decision, dependencies):
            return
        run = BundleRun(self._state, self._chain.positions[bundle.id], bundle.payer)
        for leg in bundle.legs:
            if leg.rollup not in self._untrusted:
                run.run(leg)
        if problem := self._find_contradiction(bundle, run, decision, dependencies):
            rollups = {*run.failures, decision.refusing_rollup}
            earlier = self._list_users([key for key in bundle.keys if key.rollup in rollups])
            required = [other.id for other in self._bundles if other.id in dependencies]
            shown = tuple(dict.fromkeys((*required, *earlier, bundle.id)))
            self.violation = Violation("atomicity", decision.height, f"bundle {bundle.id} {problem}", bundles=shown)
            return
        self._count(bundle, run, decision, dependencies)
        if decision.is_committed:
            self._state.update(run.writes)

    def _can_judge(self, bundle: ModelBundle, decision: ObservedDecision, dependencies: _Dependencies) -> bool:
        """Return whether an outcome follows from the log's order alone."""
        cause, _, subject = decision.reason.partition(":")
        if cause == "DEP" and dependencies.get(f"0x{subject}") is DependencyState.UNDECIDED:
            # The bundle may have reached its deadline, unless both items are new (A8f).
            return self._chain.positions[f"0x{subject}"].height == decision.height
        if cause == "CONTENDED":  # The bundle may have met an item of which the model knows nothing.
            return not bundle.no_wait or _is_contended(bundle, dependencies)
        if cause in ("NO", "RESERVE"):
            rollup, _, code = subject.partition(":")
            return rollup not in self._untrusted and not code.startswith(UNMODELLED_CAUSES)
        return cause not in UNMODELLED_CAUSES

    def _find_contradiction(
        self, bundle: ModelBundle, run: BundleRun, decision: ObservedDecision, dependencies: _Dependencies
    ) -> str | None:
        """Describe how an outcome differs from the model's. Any one of several failures may abort a bundle (A41)."""
        if _is_contended(bundle, dependencies):
            if decision.reason == "CONTENDED":
                return None
            return "did not abort with CONTENDED, although it has no_wait and its dependency was undecided"
        objections = [failure.explanation for failure in run.failures.values()]
        for dependency, state in dependencies.items():
            if not state.is_satisfied:
                objections.append(f"its dependency {dependency} {state.value}")
        if decision.is_committed:
            return f"committed, although {objections[0]}" if objections else None
        if (named := decision.reason.replace("DEP:", "0x")) in dependencies:
            objection = _find_objection_to_abort(named, dependencies)
            return objection and f"aborted with {decision.reason}, although {objection}"
        if failure := run.failures.get(decision.refusing_rollup):
            if failure.reason is None or decision.reason == f"NO:{decision.refusing_rollup}:{failure.reason}":
                return None
            return f"aborted with {decision.reason}, although the reason should be that {failure.explanation}"
        if decision.refusing_rollup:
            return f"aborted with {decision.reason}, although no leg fails there at its position in the log"
        return f"aborted with {decision.reason}, for which the log gives no cause"

    def _count(
        self, bundle: ModelBundle, run: BundleRun, decision: ObservedDecision, dependencies: _Dependencies
    ) -> None:
        coverage = self.coverage
        coverage.bundles.append(bundle)
        if decision.is_committed:
            coverage.outputs += run.passed_outputs
        else:
            coverage.refusals += 1
        for rollup, condition, holds in run.conditions:
            if decision.is_committed or rollup == decision.refusing_rollup:  # An abort reveals only one verdict.
                coverage.conditions[type(condition).__name__, holds] += 1
        for dependency, state in dependencies.items():
            if decision.is_committed or decision.reason in ("CONTENDED", f"DEP:{dependency[2:]}"):
                coverage.dependencies.append((bundle, dependency, state))
        if self._has_conflict(bundle):
            coverage.conflicts += 1

    def _has_conflict(self, bundle: ModelBundle) -> bool:
        height = self._chain.positions[bundle.id].height
        for key, is_written in bundle.keys.items():
            for earlier in self._users[key]:
                decision = self._get_decision(earlier.id)
                if (is_written or earlier.keys[key]) and (decision is None or decision.height >= height):
                    return True
        return False

    def _list_users(self, keys: Collection[Key]) -> list[str]:
        """Return the ids of the last few bundles that have named one of these keys, in log order."""
        ids = {bundle.id for key in keys for bundle in self._users[key]}
        return sorted(ids, key=self._chain.positions.__getitem__)[-MAX_EARLIER_BUNDLES:]

    def check(self, sample: Sample) -> Iterator[Violation]:
        """Yield each key in which a sample of the same height differs, and then the first wrong outcome.

        Such a key belongs to a bundle before that outcome, which it may have caused.
        """
        differences: dict[Key, Violation] = {}
        for bundle in self._bundles:
            for key, expected, actual in self._compare(bundle, sample):
                if expected != actual and key not in self._unknown_keys:
                    differences[key] = self._describe_difference(bundle, key, sample, expected=expected, actual=actual)
        yield from sorted(differences.values(), key=lambda violation: len(violation.bundles))  # The simplest is first.
        if self.violation is not None:
            yield self.violation

    def _compare(self, bundle: ModelBundle, sample: Sample) -> Iterator[tuple[Key, str, str]]:
        """Yield each key of a bundle that the sample shows, with its expected and its actual value."""
        for key in bundle.keys:
            if key.rollup in sample.rollups:
                yield key, format_value(self._state.get(key)), sample.rollups[key.rollup].get(key.name, "absent")
        states = sample.evm_rollups
        if self._get_decision(bundle.id) is not None:  # Otherwise an external chain may already show a later commit.
            states = states | sample.external_chains
        for leg in bundle.legs:
            if isinstance(leg, OpaqueLeg) and leg.action == "mark" and leg.rollup in states:
                key = Key(leg.rollup, leg.key)
                expected = "present" if key in self._state else "absent"
                actual = "present" if leg.key in states[leg.rollup] else "absent"
                yield key, expected, actual

    def _describe_difference(
        self, bundle: ModelBundle, key: Key, sample: Sample, *, expected: str, actual: str
    ) -> Violation:
        users = self._list_users([key]) or [bundle.id]
        decision = self._get_decision(users[0])
        if len(users) > 1:
            detail = f"{key.name} on {key.rollup} is not what the committed bundles have written"
        elif decision is None or not decision.is_committed:
            detail = f"bundle {users[0]} did not commit, but took effect on {key.rollup}"
        else:
            detail = f"bundle {users[0]} committed, but its effect on {key.rollup} is missing or wrong"
        return Violation(
            invariant="atomicity",
            height=sample.height,
            detail=detail,
            node=sample.executors.get(key.rollup, sample.node),
            values=((f"{key.name} on {key.rollup}", expected, actual),),
            bundles=tuple(users),
        )


def _is_contended(bundle: ModelBundle, dependencies: _Dependencies) -> bool:
    """Return whether a bundle must abort because it may not wait for a dependency (A26)."""
    return bundle.no_wait and any(state.was_undecided_at_position for state in dependencies.values())


def _find_objection_to_abort(named: str, dependencies: _Dependencies) -> str | None:
    """Say why an abort must not name this dependency, or return None if it may be the first that has failed (A8)."""
    if dependencies[named].is_satisfied or dependencies[named] is DependencyState.UNDECIDED:
        return f"that dependency {dependencies[named].value}"
    for dependency, state in dependencies.items():
        if dependency == named:
            break
        if state.has_failed_at_position:
            return f"it first lists the dependency {dependency}, which {state.value}"
    return None
