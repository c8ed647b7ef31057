"""Work out for what each pending item waits, and in which block each bundle has to time out (I18).

The graph derives the ancestors, the bystanders and the used ticks from the ordered items and their decisions. It shares
no code for those with the node or the specification. From the reference interpreter it takes only what other rules
define: the clock (A55), an item's keys (A7c), the verdicts that count (A8c, A9c) and the occupied slots (A54b).
"""

from collections import Counter
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.primitives import Digest, RollupId
from sequencer_spec.execution.access import Access, read_access
from sequencer_spec.execution.block import compute_clock
from sequencer_spec.execution.layout import make_balance_key
from sequencer_spec.execution.state import UNITS_PER_TICK, ChainState
from sequencer_spec.execution.vm import BlockPosition
from sequencer_spec.execution.waiting import are_slots_scarce
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.transfer import Transfer


class Decided(Protocol):
    """A decision of the node or of the reference interpreter."""

    @property
    def item_id(self) -> Digest: ...

    @property
    def reason(self) -> str: ...


class WrongWait(NamedTuple):
    """An item that has waited too long, too briefly or without a cause."""

    item_id: Digest
    problem: str

    def __str__(self) -> str:
        return f"item {self.item_id.hex()[:8]} {self.problem}"


@dataclass(slots=True, kw_only=True)
class _Wait:
    """What the graph knows about an item that has become pending."""

    tick: int
    access: dict[RollupId, Access]
    ancestors: dict[RollupId, set[Digest]]
    """The undecided direct and indirect ancestors on each rollup."""
    deps: set[Digest]
    """The undecided deps."""
    needs_verdict: bool
    no_wait: bool
    has_bystander: bool = False
    used_ticks: int = 0
    foreign_ticks: Counter[RollupId] = field(default_factory=Counter)
    """For each rollup that the item does not touch, the ticks in which it has awaited that rollup and no other."""

    @property
    def blockers(self) -> set[Digest]:
        """The undecided items that this one waits for."""
        return self.deps.union(*self.ancestors.values())


class WaitGraph:
    """The pending items of one log. For each block, call `begin_block`, then `add` and then `end_block`."""

    def __init__(self, reference: ChainState) -> None:
        self._reference = reference
        self._unresolved: dict[Digest, _Wait] = {}
        """The undecided items, and the aborted ones that still have an undecided ancestor."""
        self.undecided: dict[Digest, _Wait] = {}
        """In log order."""
        self.clock = 0
        """The deadline clock, in thousandths of a tick."""
        self._due: set[Digest] = set()
        """The bundles that time out in this block, unless something else decides them first."""

    @property
    def _tick(self) -> int:
        return -(-self.clock // UNITS_PER_TICK)

    def begin_block(self, header: BlockHeader) -> None:
        """Advance the clock and count a new tick. The reference interpreter must not have applied this block yet."""
        parent_tick = self._tick
        position = BlockPosition(header.height, header.time_ms, is_lagging=header.is_lagging)
        delay, _ = compute_clock(self._reference, position)
        self.clock = UNITS_PER_TICK * header.height - delay
        self._due = set()
        if self._tick == parent_tick:
            return
        self._count_tick()
        if self._tick % self._reference.amended_genesis.grace_ticks == 0:
            self._due = {item_id for item_id, wait in self.undecided.items() if self._is_overdue(wait)}

    def _count_tick(self) -> None:
        owed = {
            entry.item_id: entry.assumption_known_since.keys() - entry.verdicts.keys()
            for entry in self._reference.undecided
        }
        delaying = self._find_delaying()
        awaited: dict[Digest, set[RollupId]] = {}
        for item_id, wait in self.undecided.items():
            rollups = owed.get(item_id, set()).union(*(awaited[blocker] for blocker in wait.blockers))
            awaited[item_id] = rollups
            if rollups.isdisjoint(wait.access):
                if len(rollups) == 1:
                    wait.foreign_ticks.update(rollups)
            elif item_id in delaying:
                wait.used_ticks += 1

    def _find_delaying(self) -> set[Digest]:
        """Return the items that have a bystander, take scarce slots, or are a dep or the ancestor of one (A25)."""
        touched = {rollup for wait in self.undecided.values() for rollup in wait.access}
        scarce = {rollup for rollup in touched if are_slots_scarce(self._reference, rollup)}
        delaying = set()
        for item_id, wait in self.undecided.items():
            if wait.has_bystander or not scarce.isdisjoint(wait.access):
                delaying.add(item_id)
            for dep in wait.deps:
                delaying.update({dep}, *self.undecided[dep].ancestors.values())
        return delaying

    def _is_overdue(self, wait: _Wait) -> bool:
        genesis = self._reference.amended_genesis
        is_old = self._tick - wait.tick >= genesis.max_wait_ticks - genesis.grace_ticks
        return wait.needs_verdict and (is_old or wait.used_ticks >= genesis.timeout_ticks)

    def add(self, item_id: Digest, item: Bundle | Transfer) -> None:
        """Add the block's next item whose result is PENDING.

        The block's decisions are applied only afterwards. An item can therefore get an ancestor that was decided before
        its position, which `end_block` removes again.
        """
        external = self._reference.rollups.external
        access = self._read_access(item)
        ancestors: dict[RollupId, set[Digest]] = {rollup: set() for rollup in access}
        for other_id, other in self._unresolved.items():
            for rollup in access.keys() & other.access.keys():
                if conflicts(access[rollup], other.access[rollup]):
                    ancestors[rollup].update({other_id}, other.ancestors[rollup])
        for ancestor_id in set[Digest]().union(*ancestors.values()):
            ancestor = self._unresolved[ancestor_id]
            if not external.isdisjoint(ancestor.access.keys() - access.keys()):
                ancestor.has_bystander = True
        wait = _Wait(
            tick=self._tick,
            access=access,
            ancestors=ancestors,
            deps=set(item.deps) if isinstance(item, Bundle) else set(),
            needs_verdict=isinstance(item, Bundle) and not item.no_verdict and not external.isdisjoint(access),
            no_wait=isinstance(item, Bundle) and item.no_wait,
        )
        self._unresolved[item_id] = wait
        self.undecided[item_id] = wait

    def _read_access(self, item: Bundle | Transfer) -> dict[RollupId, Access]:
        if isinstance(item, Bundle):
            access = read_access(item, self._reference.rollups)
        else:
            access = {item.destination: {make_balance_key(item.asset, item.to): True}}
        # Every step of a secured rollup writes all keys (W2).
        return access | dict.fromkeys(self._reference.secured.keys() & access.keys())

    def end_block(self, decisions: Iterable[Decided]) -> list[WrongWait]:
        """Apply the block's decisions in their order, and return the violations of I18."""
        violations = []
        for decision in decisions:
            if self._is_timeout(decision) and decision.item_id not in self._due:
                violations.append(WrongWait(decision.item_id, f"timed out too early, at tick {self._tick}"))
            self.undecided.pop(decision.item_id, None)
        self._forget_decided()
        for item_id, wait in self.undecided.items():
            violations += [WrongWait(item_id, problem) for problem in self._list_problems(item_id, wait)]
        return violations

    def _is_timeout(self, decision: Decided) -> bool:
        """Return whether a bundle has aborted for a missing verdict, or for a dep that is still undecided (A8f)."""
        cause, _, detail = decision.reason.partition(":")
        if cause == "DEP" and decision.item_id in self.undecided:
            return bytes.fromhex(detail) in self.undecided
        return cause == "TIMEOUT"

    def _forget_decided(self) -> None:
        for item_id, wait in list(self._unresolved.items()):
            wait.deps.intersection_update(self.undecided)
            for ancestors in wait.ancestors.values():
                ancestors.intersection_update(self.undecided)
            if item_id not in self.undecided and not any(wait.ancestors.values()):
                del self._unresolved[item_id]

    def _list_problems(self, item_id: Digest, wait: _Wait) -> Iterator[str]:
        """Yield the reasons why an item should not be undecided after this block."""
        genesis = self._reference.amended_genesis
        if not wait.needs_verdict and not wait.blockers:
            yield "waits although no related bundle does"
        if not wait.needs_verdict and wait.no_wait:
            yield "waits despite no_wait"
        if item_id in self._due:
            yield f"has not timed out at tick {self._tick}, although it is overdue"
        # The timeouts of this tick are over, and the next tick would be too late.
        if self._tick - wait.tick >= genesis.max_wait_ticks - 1:
            yield f"is still undecided after {self._tick - wait.tick} ticks"
        for rollup, ticks in wait.foreign_ticks.items():
            if ticks >= genesis.timeout_ticks + genesis.grace_ticks:
                yield f"has awaited only rollup {rollup}, which it does not touch, for {ticks} ticks"


def conflicts(left: Access, right: Access) -> bool:
    """Return whether two items have a common key on a rollup, and at least one of them writes it (A9b)."""
    if left == {} or right == {}:
        return False  # Even an item that writes every key has none in common with an item without keys.
    if left is None or right is None:
        return True
    return any(left[key] or right[key] for key in left.keys() & right.keys())
