"""Record what each block has decided: in the event log, in the file of aborts and in the metrics.

A restart executes the latest blocks again, and some of them for the first time if the node has crashed. A small file
therefore has the height of the last recorded block, so that each block is recorded once. The blocks that a snapshot
lets the node skip are not recorded.
"""

import logging
import os
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Literal, get_args

import msgspec
import trio
from prometheus_client.core import CounterMetricFamily, Metric
from prometheus_client.registry import Collector
from structlog.typing import FilteringBoundLogger

from sequencer.api.timestamps import format_time
from sequencer.execution.atomicity.system_state import make_suspended_key
from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.node.monitoring.logs import ABORT_LOG_FILE, LOGGED_HEIGHT_FILE, open_rotating_file
from sequencer.node.store.disk import wrap_os_errors
from sequencer.protocol.items.attestation import AttestationKind
from sequencer.protocol.items.item import SYSTEM_ITEM_KIND, ItemKind
from sequencer.protocol.items.leaves import get_envelope_kind
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Digest, Height
from sequencer.protocol.results.executed import Decision, ExecutedBlock, VerdictPath
from sequencer.vm.plugin import VM_ERROR

TransactionKind = Literal["bundle", "delivery", "system"]

MAX_WARNINGS_PER_MINUTE = 10
"""The limit for each warning about one bundle. Any client can cause those, and standard error is not rotated."""
_COMMIT = "COMMIT"
_TIMEOUT = "TIMEOUT"
_INITIAL_OUTCOMES = (_COMMIT, "NO", "DEP", "CONTENDED", _TIMEOUT, "SUSPENDED")
"""These series exist from the start, because Prometheus sees no increase in the first sample of a series."""
_CERTIFICATE_KINDS = frozenset((*AttestationKind, ItemKind.INBOX, ItemKind.ACCUSATION))
_HEIGHT_DIGITS = 20
_ENCODER = msgspec.json.Encoder()


class _Abort(msgspec.Struct, gc=False):
    """A line of the file of aborts."""

    timestamp: str
    """The time of the block that has decided it."""
    height: Height
    kind: TransactionKind
    id: str
    reason: str
    ordered_height: Height


@contextmanager
def open_outcome_log(
    home: Path, genesis_hash: Digest, log: FilteringBoundLogger, get_state: Callable[[], ExecutedState]
) -> Iterator[OutcomeLog]:
    """Open the files in a node's home. `get_state` returns the engine's state, which must have been recovered."""
    path = home / LOGGED_HEIGHT_FILE
    with open_rotating_file(home / ABORT_LOG_FILE) as aborts:
        with wrap_os_errors("open", path):
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        try:
            yield OutcomeLog(log, aborts, descriptor, genesis_hash, get_state)
        finally:
            os.close(descriptor)


class OutcomeLog(Collector):
    """Records the outcomes of each stored block, and exports their counts since the node's start."""

    def __init__(
        self,
        log: FilteringBoundLogger,
        aborts: logging.Logger,
        height_descriptor: int,
        genesis_hash: Digest,
        get_state: Callable[[], ExecutedState],
    ) -> None:
        self._log = log
        self._aborts = aborts
        self._height_descriptor = height_descriptor
        self._get_state = get_state
        self._genesis_hash = genesis_hash.hex().encode()
        self._height = self._read_height()
        with suppress(OSError):
            os.ftruncate(height_descriptor, 0)  # A damaged file may be longer than a correct one.
        self._write_height()
        self._outcomes = Counter({("bundle", outcome): 0 for outcome in _INITIAL_OUTCOMES})
        self._outcomes.update({(kind, _COMMIT): 0 for kind in get_args(TransactionKind)})
        self._paths = Counter(dict.fromkeys(VerdictPath, 0))
        self._suspended: set[str] = set()
        self._suspensions_height: Height | None = None
        """The height after which the rollups in `_suspended` were suspended."""
        self._minute = 0
        self._warning_counts: Counter[str] = Counter()

    def _read_height(self) -> Height:
        """Return the last recorded height, or else that of the state. A new genesis can use a height again."""
        with suppress(OSError, ValueError):
            genesis_hash, height = os.pread(self._height_descriptor, 256, 0).split()
            if genesis_hash == self._genesis_hash:
                return int(height)
        return self._get_state().height

    def _write_height(self) -> None:
        with suppress(OSError):  # If the disk is full, the store reports it and stops the node.
            os.pwrite(self._height_descriptor, b"%s %0*d\n" % (self._genesis_hash, _HEIGHT_DIGITS, self._height), 0)

    def add_block(self, block: ExecutedBlock) -> None:
        """Record a stored block, unless this or an earlier run of the node has done so."""
        if block.header.height <= self._height:
            return
        self._height = block.header.height
        kinds = [_classify(block, decision) for decision in block.decisions]
        outcomes = Counter(zip(kinds, map(_name_outcome, block.decisions), strict=True))
        self._outcomes.update(outcomes)
        self._paths.update(block.verdict_paths)
        self._log_block(block, outcomes)
        if any(outcome != _COMMIT for _, outcome in outcomes):
            self._record_aborts(block, kinds)
        self._log_vm_errors(block)
        self._log_suspensions(block)
        self._write_height()

    def _log_block(self, block: ExecutedBlock, outcomes: Counter[tuple[TransactionKind, str]]) -> None:
        decided: Counter[TransactionKind] = Counter()
        for (kind, _), count in outcomes.items():
            decided[kind] += count
        undecided = _count_undecided(block)
        log = self._log.bind(height=block.header.height)
        log.info(
            "block_executed",
            epoch=block.header.epoch,
            view=block.header.view,
            digest=block.header.digest.hex(),
            commitment=block.commitment.digest.hex(),
            committed=outcomes["bundle", _COMMIT],
            aborted=decided["bundle"] - outcomes["bundle", _COMMIT],
            pending=undecided[Status.PENDING],
            inadmissible=undecided[Status.INADMISSIBLE],
            deliveries=decided["delivery"],
            system=decided["system"],
        )
        if log.is_enabled_for(logging.DEBUG):
            for decision in block.decisions:
                log.debug(
                    "item_executed", id=decision.item_id.hex(), status=decision.status.name, reason=decision.reason
                )

    def _record_aborts(self, block: ExecutedBlock, kinds: Sequence[TransactionKind]) -> None:
        height = block.header.height
        timestamp = format_time(block.header.time_ms)
        lines = []
        for kind, decision in zip(kinds, block.decisions, strict=True):
            if decision.status is Status.COMMIT:
                continue
            item_id = f"0x{decision.item_id.hex()}"
            lines.append(_Abort(timestamp, height, kind, item_id, decision.reason, decision.ordered_height))
            if decision.reason.startswith(_TIMEOUT) and self._may_warn("bundle_timed_out"):
                self._log.warning("bundle_timed_out", height=height, id=item_id, reason=decision.reason)
        # A write for each line would cost a tenth of the time that its bundle takes.
        self._aborts.info(_ENCODER.encode_lines(lines).decode().removesuffix("\n"))

    def _log_vm_errors(self, block: ExecutedBlock) -> None:
        explanations = self._get_state().items.explanations
        for decision in block.decisions:
            for failure in explanations.get_failures(decision.item_id):
                if failure.code == VM_ERROR and self._may_warn("vm_error"):
                    self._log.warning(
                        "vm_error",
                        height=block.header.height,
                        id=decision.item_id.hex(),
                        rollup=failure.rollup,
                        path=failure.path,
                        error=failure.actual,
                    )

    def _may_warn(self, event: str) -> bool:
        """Count a warning, and return whether it is within the limit."""
        minute = int(trio.current_time() // 60)
        if minute != self._minute:
            self._minute = minute
            self._warning_counts.clear()
        self._warning_counts[event] += 1
        return self._warning_counts[event] <= MAX_WARNINGS_PER_MINUTE

    def _log_suspensions(self, block: ExecutedBlock) -> None:
        height = block.header.height
        is_known = self._suspensions_height == height - 1
        self._suspensions_height = height
        # Only the abort of a waiting bundle suspends a rollup, so most blocks need no lookup for each rollup.
        if (
            is_known
            and not self._suspended
            and not any(
                decision.status is Status.ABORT and decision.ordered_height < height for decision in block.decisions
            )
        ):
            return
        state = self._get_state()
        version = next(state.history.iterate_back(height), state.latest)  # Execution can be ahead of the store.
        suspended = {
            rollup.name: since
            for rollup in state.amended_genesis.rollups
            if rollup.is_external and (since := version.system.get(make_suspended_key(rollup.id)))
        }
        for name in sorted(suspended.keys() - self._suspended):
            self._log.warning("rollup_suspended", height=suspended[name], rollup=name)
        for name in sorted(self._suspended - suspended.keys()):
            self._log.info("rollup_resumed", height=height, rollup=name)
        self._suspended = set(suspended)

    def collect(self) -> Iterator[Metric]:
        description = "Decided transactions. The outcome is COMMIT, or the cause of an abort, such as NO or TIMEOUT."
        outcomes = CounterMetricFamily("sequencer_outcomes", description, labels=["kind", "outcome"])
        for labels, count in sorted(self._outcomes.items()):
            outcomes.add_metric(labels, count)
        yield outcomes
        description = "Bundles that executors' verdicts have decided: early ones, or else why not."
        paths = CounterMetricFamily("sequencer_verdict_paths", description, labels=["path"])
        for path, count in self._paths.items():
            paths.add_metric([path.value], count)
        yield paths


def _classify(block: ExecutedBlock, decision: Decision) -> TransactionKind:
    if decision.verdicts:
        return "system" if decision.verdicts[0].rollup == SYSTEM_NAMESPACE else "bundle"
    # Of the other items, only deliveries can wait. Encrypted bundles and the L1's other entries are system items.
    if decision.ordered_height < block.header.height:
        return "delivery"
    envelope = block.namespaces[0].leaves[decision.ordered_index]
    return "system" if get_envelope_kind(envelope) == SYSTEM_ITEM_KIND else "delivery"


def _name_outcome(decision: Decision) -> str:
    return _COMMIT if decision.status is Status.COMMIT else decision.reason.partition(":")[0]


def _count_undecided(block: ExecutedBlock) -> Counter[Status]:
    """Count the block's transactions that it has not admitted, and those that it has left pending."""
    decided = {decision.item_id for decision in block.decisions}
    return Counter(
        result.status
        for result in block.results
        if (result.status is Status.INADMISSIBLE or result.item_id not in decided)
        and get_envelope_kind(block.namespaces[0].leaves[result.index]) not in _CERTIFICATE_KINDS
    )
