"""Execute the ordered log the simplest way possible, as an oracle for the simulator's checkers.

After each item, the interpreter rescans all undecided bundles. A bundle commits when every rollup that it touches gives
a YES verdict, and aborts on a NO, a failed dependency or its deadline (A8). Verdicts of embedded rollups are computed
here. Verdicts of external rollups arrive in the log as executor certificates (A9). A bundle's writes apply once it is
resolved, which means that it and all earlier conflicting items are decided (A11).

Validation methods return a reason code, or an empty string on success.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from sequencer.simulation.reference.accounts import Accounts
from sequencer.simulation.reference.entry import Entry, find_parents, read_access
from sequencer.simulation.reference.legs import Rollups, Run, get_inputs, get_outputs, run_legs
from sequencer.simulation.reference.machine import Place, State
from sequencer.simulation.reference.mail import Mail
from sequencer.types.attestation import (
    ExecutorCertificate,
    HeartbeatAttestation,
    RootAttestation,
    Verdict,
    VerdictAttestation,
)
from sequencer.types.block import BlockHeader
from sequencer.types.bundle import Bundle, OutputReference
from sequencer.types.cross_rollup import MessageDelivery
from sequencer.types.genesis import Genesis
from sequencer.types.item import CheckedItem, SignedBundle, compute_item_id
from sequencer.types.outcome import ItemResult, Rejection, Status
from sequencer.types.primitives import Address, Digest, Height, RollupId

LOOK_BACK_HEIGHTS = 1_024
MAX_ASSUMPTIONS = 8
LINKS_PER_WAITING = 16
WORK_PER_WAITING = 16


class Ruling(NamedTuple):
    """The final outcome of an admitted item."""

    item_id: Digest
    ordered_height: Height
    ordered_index: int
    status: Status
    reason: str
    fee: int


class ReferenceInterpreter:
    """Applies whole blocks and exposes the resulting state as plain attributes."""

    def __init__(self, genesis: Genesis) -> None:
        self.parameters = genesis.parameters
        self.grace = genesis.item_rules.min_decide_within
        """A timeout suspends a rollup whose executors had all their inputs for this many heights (A13, A21)."""
        self.rollups = Rollups.of(genesis)
        self.accounts = Accounts(genesis)
        self.mail = Mail(self.rollups)
        self.height: Height = 0
        self.rulings: list[Ruling] = []
        """The decisions of the latest block, in the order in which they were made."""
        self.committed: dict[Digest, Height] = {}
        self.suspended: dict[RollupId, Height] = {}
        self.roots: dict[RollupId, RootAttestation] = {}
        """The latest certified roots of each external rollup."""
        self.frozen: dict[RollupId, Digest] = {}
        """Rollups whose executors certified a false YES, each with the first bundle that committed on one (A12)."""
        self.lies: list[tuple[Digest, RollupId]] = []
        """The (bundle id, rollup) of each certified verdict that differs from the result of running the legs."""
        self.entries: list[Entry] = []
        """The admitted items in log order, starting at the oldest unresolved one."""
        self.base: dict[RollupId, State] = {rollup.id: dict(rollup.state) for rollup in genesis.rollups}
        """Each rollup's state before the first of `entries`."""

    @property
    def deposits(self) -> dict[Address, int]:
        return self.accounts.deposits

    @property
    def sequences(self) -> dict[tuple[Address, int], int]:
        return self.accounts.sequences

    @property
    def burned(self) -> int:
        return self.accounts.burned

    @property
    def held(self) -> int:
        return self.accounts.held

    @property
    def states(self) -> dict[RollupId, State]:
        """The resolved state of every rollup (A11)."""
        return {rollup: self.get_state(rollup, None) for rollup in self.base}

    @property
    def undecided(self) -> list[Entry]:
        """The undecided items, in log order."""
        return [entry for entry in self.entries if entry.is_undecided]

    def get_state(self, rollup: RollupId, before: Entry | None) -> State:
        """Return the rollup's resolved state just before an item, or at the end of the log if `before` is None."""
        state = dict(self.base[rollup])
        for entry in self.entries:
            if entry is before:
                break
            if entry.writes is not None:
                write_all(state, entry.writes.get(rollup, {}))
        return state

    def get_resolved_height(self, rollup: RollupId) -> Height:
        """Return the highest height up to which all items on the rollup are decided."""
        waiting = [entry.place.height for entry in self.undecided if rollup in entry.access]
        return min(waiting) - 1 if waiting else self.height

    def apply(self, header: BlockHeader, items: Sequence[tuple[bytes, CheckedItem]]) -> tuple[ItemResult, ...]:
        """Apply a block's items and then its deadlines. Return each item's result at the time it was applied."""
        self.height, self.rulings = header.height, []
        block = Place(header.height, header.time_ms)
        results = tuple(self._apply_item(block, index, *item) for index, item in enumerate(items))
        self._expire()
        if self.rulings:  # Only a decision can change an outbox.
            self.mail.close(self.height, self.states)
        return results

    def _apply_item(self, block: Place, index: int, item: bytes, checked: CheckedItem) -> ItemResult:
        item_id = compute_item_id(item, checked)
        if isinstance(checked, Rejection):
            return ItemResult(index, item_id, Status.INADMISSIBLE, checked.reason.value, 0)
        if isinstance(checked, SignedBundle):
            return self._apply_bundle(block, index, checked.bundle)
        if isinstance(checked, MessageDelivery):
            return self._deliver(block, index, checked)
        refusal = self._apply_certificate(checked)
        self._advance()
        return ItemResult(index, item_id, Status.INADMISSIBLE if refusal else Status.COMMIT, refusal, 0)

    def _apply_bundle(self, block: Place, index: int, bundle: Bundle) -> ItemResult:
        entry = Entry(bundle.id, index, block, read_access(bundle), bundle)
        entry.hold = self.accounts.compute_hold(bundle)
        refusal = self.accounts.refuse(bundle, block.height, entry.hold)
        suspended = [rollup for rollup in bundle.rollups if rollup in self.suspended]
        if not refusal and not suspended:
            self._link(entry)
            refusal = self._check_limits(entry) or self.mail.refuse_full(bundle, _must_wait(entry))
        if refusal:
            return self._get_result(entry, refusal)
        self.accounts.admit(bundle, entry.hold)
        self.mail.reserve(bundle)
        if suspended:
            self._decide(entry, Status.ABORT, f"SUSPENDED:{self.rollups.names[suspended[0]]}")
        else:
            self.entries.append(entry)
            self._advance()
            if entry.status is Status.ABORT and entry in self.entries:
                self.entries.remove(entry)  # An item that aborts at admission never becomes a parent.
        return self._get_result(entry, "")

    def _get_result(self, entry: Entry, refusal: str) -> ItemResult:
        if refusal:
            return ItemResult(entry.index, entry.item_id, Status.INADMISSIBLE, refusal, 0)
        if entry.is_undecided:
            return ItemResult(entry.index, entry.item_id, Status.PENDING, "", entry.hold)
        decision = next(decision for decision in self.rulings if decision.item_id == entry.item_id)
        return ItemResult(entry.index, entry.item_id, decision.status, decision.reason, decision.fee)

    def _link(self, entry: Entry) -> None:
        """Find the item's conflicting parents and explicit dependencies (A9, A16)."""
        for rollup in entry.rollups:
            entry.parents[rollup] = find_parents(self.entries, rollup, entry.access[rollup])
        for dep in entry.bundle.deps if entry.bundle else ():
            pending = [other for other in self.undecided if other.item_id == dep]
            if pending:
                entry.waits.append((dep, pending[0]))
            elif entry.place.height - self.committed.get(dep, -LOOK_BACK_HEIGHTS - 1) > LOOK_BACK_HEIGHTS:
                entry.unmet = entry.unmet or dep

    def _check_limits(self, entry: Entry) -> str:
        """Enforce the per-rollup limits on unresolved items, work, dependency edges and joint bundles (A3)."""
        if not _must_wait(entry):
            return ""
        for rollup in entry.rollups:
            others = [other for other in self.entries if rollup in other.access and not other.is_settled(rollup)]
            joint = [other for other in others if is_crossing(other)]
            max_waiting = self.parameters.max_pending_items_per_rollup
            if len(others) >= max_waiting:
                return "PENDING_FULL"
            if _get_work(entry) > WORK_PER_WAITING and sum(map(_get_work, others)) >= WORK_PER_WAITING * max_waiting:
                return "PENDING_FULL"
            links = sum(len(other.parents[rollup]) for other in others)
            if entry.parents[rollup] and links >= LINKS_PER_WAITING * max_waiting:
                return "PENDING_FULL"
            if is_crossing(entry) and self._exceeds_joint_limit(entry, rollup, joint):
                return "PENDING_FULL"
        return ""

    def _exceeds_joint_limit(self, entry: Entry, rollup: RollupId, joint: Sequence[Entry]) -> bool:
        """Return whether the rollup has no slot for another joint bundle (A3).

        Joint bundles are grouped by the other external rollup that they touch, and those that touch several form one
        group. A group may not grow once its size reaches three times the number of free slots.
        """
        free_slots = self.parameters.max_joint_bundles_per_rollup - len(joint)
        partners = [self.rollups.split.intersection(each.access) - {rollup} for each in (entry, *joint)]
        group = [end for end in partners[1:] if end == partners[0] or min(len(end), len(partners[0])) > 1]
        return free_slots <= 0 or (bool(partners[0]) and len(group) >= 3 * free_slots)

    def _deliver(self, block: Place, index: int, delivery: MessageDelivery) -> ItemResult:
        """Admit a proven cross-rollup message. Like a bundle, it waits for conflicting earlier items (A19)."""
        message = delivery.message
        key = f"balance/{message.asset}/{message.to.hex()}"
        entry = Entry(message.id, index, block, {message.destination: {key: True}}, message=message)
        refusal = self.mail.refuse(delivery)
        if not refusal:
            self._link(entry)
            refusal = self._check_limits(entry)
        if not refusal:
            self.mail.take(message)
            self.entries.append(entry)
            self._advance()
        return self._get_result(entry, refusal)

    def _apply_certificate(self, certificate: ExecutorCertificate) -> str:
        """Apply a certified verdict, heartbeat or set of roots from a rollup's executors (A9, A13)."""
        statement = certificate.attestation
        if isinstance(statement, VerdictAttestation):
            return self._apply_verdict(statement)
        if isinstance(statement, HeartbeatAttestation):
            if not self.suspended.get(statement.rollup, self.height) < statement.height < self.height:
                return "STALE"
            del self.suspended[statement.rollup]
            return ""
        newest = self.roots[statement.rollup].height if statement.rollup in self.roots else 0
        if not newest < statement.height < self.height:
            return "STALE"
        self.roots[statement.rollup] = statement
        self.mail.record(statement.rollup, statement.height, statement.outbox_root)
        return ""

    def _apply_verdict(self, statement: VerdictAttestation) -> str:
        found = [entry for entry in self.undecided if entry.item_id == statement.bundle_id]
        if not found or found[0].bundle is None or statement.rollup not in found[0].access:
            return "STALE"
        if not is_read(statement, found[0].bundle):
            return "STALE"
        known = found[0].certificates
        if (statement.rollup, statement.assumption) in known:
            return "DUPLICATE"
        if statement.rollup in found[0].ready:
            if statement.assumption != found[0].compute_assumption(statement.rollup):
                return "STALE"
        elif sum(rollup == statement.rollup for rollup, _ in known) >= MAX_ASSUMPTIONS:
            return "PENDING_FULL"
        known[statement.rollup, statement.assumption] = statement
        return ""

    def _advance(self) -> None:
        """Decide and resolve as many items as possible. One pass suffices, as items depend only on earlier ones."""
        for entry in list(self.entries):
            if entry.is_undecided:
                self._collect_verdicts(entry)
                self._try_decide(entry)
            if entry.status is Status.COMMIT and entry.writes is None and entry.is_final:
                self._resolve(entry)
        while self.entries and self.entries[0].is_final:
            for rollup, writes in (self.entries.pop(0).writes or {}).items():
                write_all(self.base[rollup], writes)

    def _collect_verdicts(self, entry: Entry) -> None:
        """Collect verdicts up to a fixed point, since one rollup's outputs can be another's inputs (A8, A9, A15)."""
        if entry.bundle is None:
            entry.verdicts = {rollup: "" for rollup in entry.rollups if entry.is_ripe(rollup)}
            return
        before = -1
        while before != len(entry.verdicts) + len(entry.exports):
            before = len(entry.verdicts) + len(entry.exports)
            for rollup in entry.rollups:
                if rollup not in entry.verdicts and entry.is_ripe(rollup):
                    if rollup in self.rollups.split:
                        self._collect_external(entry, rollup)
                    else:
                        self._collect_embedded(entry, rollup)

    def _collect_embedded(self, entry: Entry, rollup: RollupId) -> None:
        run = self.run(entry, rollup)
        entry.exports.update(run.exports)
        if run.refusal or run.is_whole:
            entry.verdicts[rollup] = run.refusal
            entry.native_writes[rollup] = run.writes

    def _collect_external(self, entry: Entry, rollup: RollupId) -> None:
        assert entry.bundle is not None
        inputs = get_inputs(entry.bundle, rollup)
        if any(leg not in entry.exports for leg, _ in inputs):
            return
        entry.ready.setdefault(rollup, self.height)
        statement = entry.certificates.get((rollup, entry.compute_assumption(rollup)))
        if statement is not None:
            entry.verdicts[rollup] = statement.reason
            if statement.verdict is Verdict.YES:
                legs = [index for index, leg in enumerate(entry.bundle.legs) if leg.rollup == rollup]
                entry.exports.update({leg: {n: v for at, n, v in statement.outputs if at == leg} for leg in legs})
            self._audit_verdict(entry, rollup, statement)

    def _audit_verdict(self, entry: Entry, rollup: RollupId, statement: VerdictAttestation) -> None:
        """Record a certified verdict that is false, which requires more faulty executors than are tolerated (A9)."""
        assert entry.bundle is not None
        run = self.run(entry, rollup)
        expected = (run.refusal, () if run.refusal else get_outputs(entry.bundle, rollup, run.exports))
        if rollup not in self.frozen and (statement.reason, statement.outputs) != expected:
            self.lies.append((entry.item_id, rollup))

    def run(self, entry: Entry, rollup: RollupId) -> Run:
        """Run the item's legs on one rollup against the resolved state at the item's position (A8)."""
        assert entry.bundle is not None
        foreign = {i: x for i, x in entry.exports.items() if entry.bundle.legs[i].rollup != rollup}
        return run_legs(entry.bundle, rollup, self.get_state(rollup, entry), foreign, self.rollups, entry.place)

    def _try_decide(self, entry: Entry) -> None:
        """Abort on a NO or a failed dependency, and commit once all verdicts and dependencies are in (A8)."""
        names = self.rollups.names
        rejecting = [rollup for rollup in entry.rollups if entry.verdicts.get(rollup)]
        unmet = entry.unmet or next((dep for dep, other in entry.waits if other.status is Status.ABORT), None)
        if rejecting:
            self._decide(entry, Status.ABORT, f"NO:{names[rejecting[0]]}:{entry.verdicts[rejecting[0]]}")
        elif unmet:
            self._decide(entry, Status.ABORT, f"DEP:{unmet.hex()}")
        elif len(entry.verdicts) == len(entry.access) and not any(other.is_undecided for _, other in entry.waits):
            self._decide(entry, Status.COMMIT, "")

    def _decide(self, entry: Entry, status: Status, reason: str) -> None:
        entry.status = status
        fee = 0
        if entry.bundle is not None:
            fee = self.accounts.settle(entry.bundle, entry.hold, reason, self.height - entry.place.height)
            if status is Status.ABORT:
                self.mail.release(entry.bundle)
        if status is Status.COMMIT:
            self.committed[entry.item_id] = self.height
        self.rulings.append(Ruling(entry.item_id, entry.place.height, entry.index, status, reason, fee))

    def _resolve(self, entry: Entry) -> None:
        """Compute the writes of a committed, resolved item. Frozen rollups receive no writes (A11, A12)."""
        entry.writes = {}
        if entry.message is not None:
            entry.writes = self.mail.move(entry.message, self.get_state(entry.message.destination, entry))
        elif entry.bundle is not None:
            split = [rollup for rollup in entry.rollups if rollup in self.rollups.split]
            entry.writes = {**entry.native_writes, **{rollup: self._run_certified(entry, rollup) for rollup in split}}
        for rollup in self.frozen:
            entry.writes.pop(rollup, None)

    def _run_certified(self, entry: Entry, rollup: RollupId) -> State:
        """Return an external rollup's writes, and freeze it if the run contradicts the certified verdict (A12)."""
        assert entry.bundle is not None
        run = self.run(entry, rollup)
        outputs = get_outputs(entry.bundle, rollup, run.exports)
        if not run.is_whole or outputs != get_outputs(entry.bundle, rollup, entry.exports):
            self.frozen.setdefault(rollup, entry.item_id)
        return run.writes

    def _expire(self) -> None:
        """Abort overdue items one at a time, oldest first, because each abort may unblock later items (A8, A21)."""
        while True:
            due = [entry for entry in self.undecided if entry.deadline is not None and entry.deadline <= self.height]
            if not due:
                return
            self._time_out(due[0])
            self._advance()

    def _time_out(self, entry: Entry) -> None:
        missing = [rollup for rollup in entry.rollups if rollup not in entry.verdicts]
        for rollup in missing:
            if rollup in entry.ready and entry.ready[rollup] <= self.height - self.grace:
                self.suspended[rollup] = self.height
        if missing:
            self._decide(entry, Status.ABORT, "TIMEOUT:" + ",".join(self.rollups.names[rollup] for rollup in missing))
        else:
            waiting = next(dep for dep, other in entry.waits if other.is_undecided)
            self._decide(entry, Status.ABORT, f"DEP:{waiting.hex()}")


def is_read(statement: VerdictAttestation, bundle: Bundle) -> bool:
    """Return whether every output in the verdict is referenced by a leg on another rollup (A9)."""
    others = [rollup for rollup in bundle.rollups if rollup != statement.rollup]
    read = [found for rollup in others for found in get_inputs(bundle, rollup)]
    stated = [(leg, name) for leg, name, _ in statement.outputs]
    return all(each in read and bundle.legs[each[0]].rollup == statement.rollup for each in stated)


def is_crossing(entry: Entry) -> bool:
    """Return whether the item is a joint bundle, which touches an external rollup and at least one other (A3)."""
    return entry.deadline is not None and len(entry.access) > 1


def write_all(state: State, writes: State) -> None:
    """Apply writes in place. A zero or empty value deletes the key."""
    for key, value in writes.items():
        if value:
            state[key] = value
        else:
            state.pop(key, None)


def _must_wait(entry: Entry) -> bool:
    """Return whether the item has to wait for executors, dependencies or conflicting items (A3)."""
    return entry.deadline is not None or bool(entry.waits) or any(entry.parents.values())


def _get_work(entry: Entry) -> int:
    """Return the item's work: 1, plus 1/4 per operation or condition, plus 1/16 per reference or declared key (A3)."""
    legs = () if entry.bundle is None else entry.bundle.legs
    arguments = [argument for leg in legs for operation in leg.operations for argument in operation.arguments]
    sixteenths = sum(isinstance(argument, OutputReference) for argument in arguments)
    for leg in legs:
        sixteenths += 4 * len(leg.operations) + 4 * len(leg.conditions) + len(leg.access or ())
    return 1 + sixteenths // 16
