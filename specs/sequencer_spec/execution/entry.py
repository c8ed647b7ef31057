"""Track an admitted item and its dependencies (A7, A9).

An item's parents on a rollup are the earlier unresolved items whose access sets conflict with its own. The item is
resolved on that rollup once it and all its ancestors there are decided. An assumption is a digest of the parents'
outcomes and the item's inputs, which identifies the state on which a verdict was computed.

A verdict is one rollup's YES or NO on a bundle. Inputs are the values that the bundle's legs on that rollup read from
its legs on other rollups. Validators execute embedded rollups, and dedicated executors certify external ones. A bundle
is an atomic group of legs, each a transaction on one rollup. An access set lists the keys that an item may read or
write.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from sequencer_spec.execution.access import Access
from sequencer_spec.execution.legs import get_inputs, select_outputs
from sequencer_spec.execution.vm import BlockPosition, Outputs
from sequencer_spec.types.attestation import BundleVerdict, ExecutorCertificate, compute_assumption
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import Digest, RollupId, StateValue
from sequencer_spec.types.transfer import Transfer


@dataclass(eq=False)
class LogEntry:
    """An admitted bundle or delivery (A8, A19)."""

    item_id: Digest
    index: int
    block: BlockPosition
    """The block that ordered the item, against which height and time conditions are evaluated (A10)."""
    access: dict[RollupId, Access]
    bundle: Bundle | None = None
    transfer: Transfer | None = None
    status: Status = Status.PENDING
    tick: int = 0
    """The tick of its block, which is set when it becomes pending (A55)."""
    deadline: int = 0
    """The tick in whose first block the item is decided at the latest (A8)."""
    horizons: dict[RollupId, int] = field(default_factory=dict)
    """Per rollup: an upper bound on the deadlines of the item and its ancestors."""
    is_forced: bool = False
    """Whether the item came from the L1 inbox, so that it pays no fee and ignores the limits on capacity (B8)."""
    is_decrypted: bool = False
    """Whether the item is a plaintext, whose sequence number its encrypted bundle has consumed (H8)."""
    evm_rollups: frozenset[RollupId] = frozenset()
    """The embedded EVM rollups of a mixed bundle, which give their verdicts last (A48)."""
    is_deferred: bool = False
    """Whether the item was still undecided after its own position."""
    fee: int = 0
    """What the bundle has paid so far (A17)."""
    deposit: int = 0
    """What is withheld from the payer until the bundle is decided (A17)."""
    state_fee: int = 0
    """The fee for state growth, which is set when the bundle commits (A28)."""
    parents: dict[RollupId, list[LogEntry]] = field(default_factory=dict)
    """Per rollup: the conflicting items that were unresolved when this one was admitted."""
    pending_deps: list[tuple[Digest, LogEntry]] = field(default_factory=list)
    """Explicit dependencies that were undecided when this item was admitted (A16)."""
    failed_dep: Digest | None = None
    """The first explicit dependency that was neither committed nor pending at admission."""
    certificates: dict[tuple[RollupId, Digest], BundleVerdict] = field(default_factory=dict)
    """Certified verdicts, keyed by rollup and assumption (A9)."""
    evidence: dict[BundleVerdict, ExecutorCertificate] = field(default_factory=dict)
    """The certificate from which each verdict was stored. Only executors keep it (A12)."""
    has_expired: bool = False
    """Whether the item was still undecided at its deadline."""
    verdicts: dict[RollupId, str] = field(default_factory=dict)
    """The verdicts that count so far. An empty string means YES, and any other string is the reason for a NO."""
    outputs: dict[int, Outputs] = field(default_factory=dict)
    """The known outputs, by leg index (A15)."""
    local_outputs: dict[int, Outputs] = field(default_factory=dict)
    """All outputs of the committed legs on external rollups, which only their executors know."""
    ready: dict[RollupId, int] = field(default_factory=dict)
    """Per external rollup: the tick since which its executors have had all inputs for a verdict (A13)."""
    embedded_writes: dict[RollupId, dict[str, StateValue]] = field(default_factory=dict)
    """Writes on the embedded rollups that have given a verdict. They apply only if the item commits (A8)."""
    writes: dict[RollupId, dict[str, StateValue]] | None = None
    """The writes on each rollup, set once the item is committed and resolved (A11)."""
    _resolved: set[RollupId] = field(default_factory=set)
    _assumptions: dict[RollupId, Digest] = field(default_factory=dict)

    @property
    def rollups(self) -> Sequence[RollupId]:
        """The rollups that the item touches, in ascending order."""
        return sorted(self.access)

    @property
    def is_undecided(self) -> bool:
        return self.status is Status.PENDING

    @property
    def is_fully_resolved(self) -> bool:
        """Whether the item is resolved on all its rollups."""
        return all(self.is_resolved(rollup) for rollup in self.parents)

    def is_resolved(self, rollup: RollupId) -> bool:
        """Return whether the item and all its ancestors on the rollup are decided (A11)."""
        if rollup not in self._resolved and not self.is_undecided and self.has_resolved_parents(rollup):
            self._resolved.add(rollup)
        return rollup in self._resolved

    def has_resolved_parents(self, rollup: RollupId) -> bool:
        """Return whether all parents on the rollup are resolved, so that the item's pre-state is known."""
        return all(parent.is_resolved(rollup) for parent in self.parents[rollup])

    def compute_own_assumption(self, rollup: RollupId) -> Digest:
        """Return the digest that this resolved item contributes to its children. Inputs count only if it committed."""
        if rollup not in self._assumptions:
            inputs = get_inputs(self.bundle, rollup) if self.bundle and self.status is Status.COMMIT else []
            self._assumptions[rollup] = self._compute_assumption(rollup, inputs)
        return self._assumptions[rollup]

    def compute_assumption(self, rollup: RollupId) -> Digest:
        """Return the assumption that a verdict must carry. The parents must be resolved and the inputs known (A9)."""
        return self._compute_assumption(rollup, get_inputs(self.bundle, rollup) if self.bundle else [])

    def _compute_assumption(self, rollup: RollupId, inputs: list[tuple[int, str]]) -> Digest:
        parents = self.parents[rollup]
        links = [(parent.item_id, parent.status, parent.compute_own_assumption(rollup)) for parent in parents]
        return compute_assumption(links, select_outputs(inputs, self.outputs))

    @property
    def needs_executors(self) -> bool:
        """Whether the item is a bundle that waits for the verdict of an external rollup (A21)."""
        return self.bundle is not None and self.bundle.decide_within > 0

    @property
    def is_reversed(self) -> bool:
        """Whether the log stores the opposite of one of the verdicts that count (A25)."""
        return any(
            bool(stored.reason) != bool(reason)
            for rollup, reason in self.verdicts.items()
            for stored in self.list_stored_verdicts(rollup)
        )

    def list_stored_verdicts(self, rollup: RollupId) -> list[BundleVerdict]:
        """Return a rollup's certified verdicts, oldest first (A9)."""
        return [verdict for verdict in self.certificates.values() if verdict.rollup == rollup]

    @property
    def is_contended(self) -> bool:
        """Whether the item had an ancestor or an undecided dep at its position (A26)."""
        return len(self.pending_deps) > 0 or any(self.parents.values())

    @property
    def would_wait(self) -> bool:
        """Whether the item needs executors, is mixed or is contended (A3)."""
        return self.needs_executors or len(self.evm_rollups) > 0 or self.is_contended

    def limit_deadline(self, tick: int) -> None:
        """Make an undecided item time out in `tick` at the latest (A25)."""
        if self.is_undecided:
            self.deadline = min(self.deadline, tick)

    def set_deadline(self, external: Collection[RollupId], limit: int) -> None:
        """Set the deadline and horizons of a new pending item. `limit` is its tick plus the blocking limit (A8)."""
        inherited = {}
        for rollup, parents in self.parents.items():
            horizon = max((parent.horizons[rollup] for parent in parents), default=0)
            inherited[rollup] = horizon if rollup in external else min(horizon, limit)
        if self.bundle is not None and self.needs_executors:
            self.deadline = self.tick + self.bundle.decide_within
        else:
            self.deadline = max(self.tick, *inherited.values(), *(dep.deadline for _, dep in self.pending_deps))
        self.horizons = {rollup: max(self.deadline, horizon) for rollup, horizon in inherited.items()}


def find_parents(entries: Sequence[LogEntry], rollup: RollupId, access: Access) -> list[LogEntry]:
    """Return the unresolved items that a new item with `access` must wait for.

    For each key, these are the last writer and, if the new item writes the key, all later readers. `entries` must be in
    log order. An item without an access set writes every key, including keys that no other item declares.
    """
    unresolved = [entry for entry in entries if rollup in entry.access and not entry.is_resolved(rollup)]
    declared_keys = {key for entry in unresolved for key in entry.access[rollup] or ()}
    keys = {*declared_keys, "any other key"} if access is None else set(access)
    found: list[LogEntry] = []
    for key in keys:
        is_written = access is None or access[key]
        for entry in reversed(unresolved):
            declared = entry.access[rollup]
            is_writer = declared is None or declared.get(key, False)
            is_reader = declared is None or key in declared
            if is_writer or (is_reader and is_written):
                found.append(entry)
            if is_writer:
                break
    return [entry for entry in unresolved if entry in found]
