"""Run a range of seeds (a campaign) in worker processes and aggregate the results.

Results are aggregated in seed order, so the totals and the combined trace hash do not depend on the number of workers.
"""

import gc
import multiprocessing
import os
import signal
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ProcessPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from hashlib import sha256
from itertools import combinations
from statistics import median

from sequencer.testing.interrupts import describe_error
from sequencer.testing.simulation.behaviour_registry import BEHAVIOURS
from sequencer.testing.simulation.checkers.history import RuleViolation
from sequencer.testing.simulation.features import FEATURES
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.refusals import count_refusals, list_refusals
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.testing.simulation.runtime.scratch import remove_new_directories
from sequencer.testing.simulation.simulator import SeedResult, Simulation

Mutate = Callable[[], AbstractContextManager[object]]
"""A function that returns a context manager in which a mutant is applied."""


MIN_SEEDS_ENABLED = 200
"""A fault must be enabled in this many seeds before it can be reported as ineffective."""


@dataclass(frozen=True, slots=True)
class Campaign:
    """Which seeds to run, and how."""

    first_seed: int
    end_seed: int
    """The first seed that is not run."""
    options: SimulationOptions
    workers: int = 1
    """The number of worker processes. With 1, the seeds run in the calling process."""
    stops_at_failure: bool = False


@dataclass(slots=True)
class CampaignResult:
    """The sum over all seeds of a campaign."""

    seeds: int = 0
    simulated_seconds: float = 0.0
    heights: list[int] = field(default_factory=list)
    epoch_changes: int = 0
    transactions_final: int = 0
    bundles_committed: int = 0
    bundles_aborted: int = 0
    verdicts: int = 0
    early_verdicts: int = 0
    restarts: int = 0
    evidence: int = 0
    """The number of offences for which correct validators stored evidence."""
    seeds_with_evidence: int = 0
    event_count: int = 0
    cpu_seconds: float = 0.0
    """CPU time of the seeds themselves, over all workers."""
    violations: list[tuple[int, RuleViolation]] = field(default_factory=list)
    fired: Counter[str] = field(default_factory=Counter)
    behaviour_actions: Counter[str] = field(default_factory=Counter)
    """How often each behaviour of a Byzantine validator acted."""
    features: set[str] = field(default_factory=set)
    """The features that some seed had."""
    external: Counter[str] = field(default_factory=Counter)
    """What the seeds with external rollups exercised."""
    encrypted: Counter[str] = field(default_factory=Counter)
    """The encrypted bundles by outcome."""
    evm: Counter[str] = field(default_factory=Counter)
    """What the seeds with EVM rollups exercised."""
    optimistic: Counter[str] = field(default_factory=Counter)
    """What the seeds with an optimistic rollup exercised."""
    validity: Counter[str] = field(default_factory=Counter)
    """What the seeds with validity rollups exercised."""
    seeds_enabled: Counter[str] = field(default_factory=Counter)
    """For each fault and behaviour, the number of seeds that enabled it."""
    seeds_fired: Counter[str] = field(default_factory=Counter)
    """For each fault and behaviour, the number of seeds in which it affected a correct validator."""
    seeds_refusing: Counter[str] = field(default_factory=Counter)
    """For each refusal of `voting_rules.py`, the number of seeds in which it ran."""
    pairs: set[tuple[str, str]] = field(default_factory=set)
    """The pairs of features that some seed had."""
    failures: list[SeedResult] = field(default_factory=list)
    """The results of the seeds with violations."""
    error: BaseException | None = None
    """The signal or the error that ended the campaign after a seed had failed, if any."""
    _hashes: list[str] = field(default_factory=list)

    def add(self, result: SeedResult, cpu_seconds: float) -> None:
        """Add one seed's result. Results must be added in seed order."""
        self.seeds += 1
        self.simulated_seconds += result.simulated_seconds
        self.heights.append(result.heights)
        self.epoch_changes += result.epoch_changes
        self.transactions_final += result.transactions_final
        self.bundles_committed += result.bundles_committed
        self.bundles_aborted += result.bundles_aborted
        self.verdicts += result.verdicts
        self.early_verdicts += result.early_verdicts
        self.restarts += result.restarts
        self.evidence += result.evidence
        self.seeds_with_evidence += result.evidence > 0
        self.event_count += result.event_count
        self.cpu_seconds += cpu_seconds
        self.violations.extend((result.seed, violation) for violation in result.violations)
        self.fired.update(result.fired)
        self.behaviour_actions.update(result.behaviour_actions)
        self.features.update(result.features)
        self.external.update(result.external)
        self.encrypted.update(result.encrypted)
        self.evm.update(result.evm)
        self.optimistic.update(result.optimistic)
        self.validity.update(result.validity)
        self.seeds_enabled.update(result.enabled)
        # A user's behaviour need not report when it fires.
        acted = {name for name in result.behaviour_actions if name not in BEHAVIOURS}
        self.seeds_fired.update(kind for kind in result.enabled if result.fired.get(kind) or kind in acted)
        self.seeds_refusing.update(result.refusals.keys())
        self.pairs.update(combinations(result.features, 2))
        self._hashes.append(result.trace_hash)
        if result.violations:
            self.failures.append(result)

    def get_trace_hash(self) -> str:
        """Return the hash over all seeds' trace hashes, in the order of seeds."""
        return sha256("".join(self._hashes).encode()).hexdigest()

    def get_ineffective(self) -> list[str]:
        """Return the faults and behaviours that affected a correct validator in fewer than half of their seeds."""
        return [
            kind
            for kind, count in sorted(self.seeds_enabled.items())
            if count >= MIN_SEEDS_ENABLED and 2 * self.seeds_fired[kind] < count
        ]

    def to_json(self) -> dict[str, object]:
        """Return the fields of `simulate --json`; seeds_per_minute counts CPU minutes."""
        return {
            "seeds": self.seeds,
            "simulated_seconds": round(self.simulated_seconds, 3),
            "heights": sum(self.heights),
            "median_heights": median(self.heights) if self.heights else 0,
            "epoch_changes": self.epoch_changes,
            "transactions_final": self.transactions_final,
            "bundles_committed": self.bundles_committed,
            "bundles_aborted": self.bundles_aborted,
            "verdicts": self.verdicts,
            "early_verdicts": self.early_verdicts,
            "restarts": self.restarts,
            "evidence": self.evidence,
            "seeds_with_evidence": self.seeds_with_evidence,
            "cpu_seconds": round(self.cpu_seconds, 3),
            "seeds_per_minute": round(60 * self.seeds / self.cpu_seconds, 1) if self.cpu_seconds else 0,
            "violations": [
                {"seed": seed, "rule": violation.rule, "height": violation.number}
                for seed, violation in self.violations
            ],
            "external": dict(sorted(self.external.items())),
            "encrypted": dict(sorted(self.encrypted.items())),
            "evm": dict(sorted(self.evm.items())),
            "optimistic": dict(sorted(self.optimistic.items())),
            "validity": dict(sorted(self.validity.items())),
            "fired": dict(sorted(self.fired.items())),
            "behaviour_actions": dict(sorted(self.behaviour_actions.items())),
            "seeds_enabled": dict(sorted(self.seeds_enabled.items())),
            "seeds_fired": dict(sorted(self.seeds_fired.items())),
            "ineffective": self.get_ineffective(),
            "unreached_pairs": [
                "+".join(combination) for combination in combinations(FEATURES, 2) if combination not in self.pairs
            ],
            "unreached_refusals": [name for name in list_refusals().values() if name not in self.seeds_refusing],
            "trace_hash": self.get_trace_hash(),
        }


def run_seed(
    seed: int, options: SimulationOptions, mutate: Mutate | None = None, *, end_us: int | None = None
) -> SeedResult:
    """Run one seed, optionally with a mutant applied. An exception is reported as a violation of rule `RAISED`.

    With `end_us`, only the beginning is run (see `Simulation.run_beginning`).
    """
    result = None
    try:
        with deferred_gc(), remove_new_directories(), mutate() if mutate is not None else nullcontext():
            result = run_simulation(Simulation(seed, options), end_us)
    except (Exception, KeyboardInterrupt) as error:
        if result is None or not result.violations:
            raise
        detail = f"its cleanup was ended by {describe_error(error)}"
        later = RuleViolation("RAISED", number=0, node=-1, time_ms=result.violations[-1].time_ms, detail=detail)
        return replace(result, violations=(*result.violations, later))
    return result


def run_simulation(simulation: Simulation, end_us: int | None = None) -> SeedResult:
    """Run a simulation that has not started, and report an exception as a violation in its result."""
    try:
        with count_refusals(simulation.refusals):
            return simulation.run() if end_us is None else simulation.run_beginning(end_us)
    except Exception as error:  # noqa: BLE001 - any exception must fail this seed and not the campaign
        frames = (frame.f_locals.get("self") for frame, _ in traceback.walk_tb(error.__traceback__))
        nodes = [f"node {frame.index} raised " for frame in frames if isinstance(frame, SimulatedNode)]
        last = traceback.extract_tb(error.__traceback__)[-1]
        detail = f"{type(error).__name__}: {error} at {last.name}, line {last.lineno} of {last.filename}"
        return simulation.stop("RAISED", "".join(nodes[-1:]) + detail)


@contextmanager
def deferred_gc() -> Iterator[None]:
    """Disable garbage collection inside the context, and collect only the new objects on exit.

    A run frees little memory before it ends, so periodic collections would be wasted. Its event limit bounds its
    memory.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    gc.freeze()
    try:
        yield
    finally:
        gc.collect()
        gc.unfreeze()
        if was_enabled:
            gc.enable()


def simulate(campaign: Campaign, on_seed: Callable[[SeedResult], None] | None = None) -> CampaignResult:
    """Run all seeds of `campaign`, passing each result to `on_seed` in seed order.

    An error or Ctrl-C ends the campaign. It is raised only if no seed has failed, and is otherwise part of the result.
    That result includes the failures that workers had found ahead of their turn, which `on_seed` does not get.
    """
    total = CampaignResult()
    seeds = range(campaign.first_seed, campaign.end_seed)
    futures: dict[int, Future[tuple[SeedResult, float]]] = {}
    try:
        with ExitStack() as stack:
            if campaign.workers > 1 and len(seeds) > 1:
                pool = stack.enter_context(_open_pool(campaign.workers))
                futures = {seed: pool.submit(_run_in_worker, seed, campaign.options) for seed in seeds}
            for seed in seeds:
                result, cpu_seconds = futures[seed].result() if futures else _run_timed(seed, campaign.options)
                total.add(result, cpu_seconds)
                futures.pop(seed, None)
                if on_seed is not None:
                    on_seed(result)
                if result.violations and campaign.stops_at_failure:
                    break
    except (Exception, KeyboardInterrupt) as error:
        for future in futures.values():
            if future.done() and not future.cancelled() and future.exception() is None:
                total.add(*future.result())
        if not total.failures:
            raise
        total.error = error
    return total


@contextmanager
def _open_pool(workers: int) -> Iterator[ProcessPoolExecutor]:
    """Provide worker processes, and end them on exit without waiting for their seeds."""
    others = set(multiprocessing.active_children())
    # Only a forked worker inherits the parent's mutant, without which its seeds would pass.
    with ProcessPoolExecutor(workers, multiprocessing.get_context("fork"), _leave_signals_to_parent) as pool:
        try:
            yield pool
        finally:
            for process in set(multiprocessing.active_children()) - others:
                process.terminate()


def _leave_signals_to_parent() -> None:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    signal.signal(signal.SIGTERM, signal.SIG_DFL)


def _run_in_worker(seed: int, options: SimulationOptions) -> tuple[SeedResult, float]:
    """Run a seed in a worker process, and return its result and its CPU seconds.

    On SIGTERM, unwind the stack so that its disks are removed, and then end the process.
    """

    def unwind(*_: object) -> None:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        raise SystemExit

    try:
        signal.signal(signal.SIGTERM, unwind)
        return _run_timed(seed, options)
    finally:
        if signal.signal(signal.SIGTERM, signal.SIG_DFL) == signal.SIG_IGN:
            os._exit(1)  # The pool would catch any exception, and start the next seed.


def _run_timed(seed: int, options: SimulationOptions) -> tuple[SeedResult, float]:
    start = time.process_time()
    result = run_seed(seed, options)
    return result, time.process_time() - start
