"""Hostile logs over split rollups: nothing raises, nothing is left over, and a restart changes nothing. # A4 A8

Write logs over native and split rollups that nobody sensible would write: every kind of item, in any order.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from random import Random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sequencer.errors import StoreError
from sequencer.execution.atomicity import pending_record, system_state
from sequencer.execution.atomicity.coordinator import Coordinator
from sequencer.execution.atomicity.pending_record import ParticipantRecord, PendingRecord
from sequencer.execution.atomicity.pending_table import PendingTable
from sequencer.execution.atomicity.runner import TentativeRun
from sequencer.types.attestation import (
    Attestation,
    HeartbeatAttestation,
    LegOutput,
    RootAttestation,
    Verdict,
    VerdictAttestation,
    compute_assumption,
)
from sequencer.types.bundle import Bundle, Leg, Operation, OutputReference
from sequencer.types.outcome import Status
from sequencer.types.primitives import RollupId
from tests.support.execution import ACCOUNTS, ALPHA, BETA, BOB, FEE_BALANCE, GAMMA, make_leg, set_key, transfer
from tests.support.external_rollups import DELTA, EPSILON, EXTERNAL_GENESIS, ExternalHarness, declare

ROLLUPS = (ALPHA, BETA, GAMMA, DELTA, EPSILON)
EXTERNAL = (DELTA, EPSILON)
KEYS = ("kv/a", "kv/b", "kv/c")
MAX_ITEMS_PER_BLOCK = 9
MAX_WITHIN = 9


@dataclass
class LogGenerator:
    """Writes the next block from what the chain says is undecided; all draws come from one seed."""

    random: Random
    bundles: list[Bundle] = field(default_factory=list)
    """Every bundle written, so that deps, replays and stray certificates find one."""

    def write(self, chain: ExternalHarness) -> list[Bundle | Attestation]:
        """Return the items of the next block."""
        return [self._draw(chain) for _ in range(self.random.randrange(MAX_ITEMS_PER_BLOCK))]

    def _draw(self, chain: ExternalHarness) -> Bundle | Attestation:
        chance = self.random.random()
        if chance < 0.45 or not self.bundles:
            self.bundles.append(self._draw_bundle(chain))
            return self.bundles[-1]
        if chance < 0.9:
            return self._draw_verdict(chain)
        if chance < 0.93:
            return self.random.choice(self.bundles)
        height = chain.engine.height + self.random.randint(-3, 1)
        rollup = self.random.choice(EXTERNAL)
        if chance < 0.97:
            return HeartbeatAttestation(rollup, max(0, height))
        return RootAttestation(rollup, max(0, height), 0, *(self.random.randbytes(32) for _ in range(3)))

    def _draw_bundle(self, chain: ExternalHarness) -> Bundle:
        random, number = self.random, len(self.bundles)
        legs = tuple(self._draw_leg(place, number) for place in range(random.choice((1, 1, 2, 2, 3))))
        is_external = any(leg.rollup in EXTERNAL for leg in legs)
        bundle = chain.bundle(
            *legs,
            within=random.randint(1, MAX_WITHIN) if is_external else 0,
            payer=random.choice(ACCOUNTS[:3]),
            channel=random.randrange(3),
            deps=(random.choice(self.bundles).id,) if self.bundles and random.random() < 0.2 else (),
        )
        is_gap = random.random() < 0.02
        return replace(bundle, sequence=bundle.sequence + 1) if is_gap else bundle

    def _draw_leg(self, place: int, number: int) -> Leg:
        random = self.random
        key, marker = random.choice(KEYS), make_marker(number)
        operations = [set_key(marker), Operation("add", (key, random.randrange(3)))]
        if place and random.random() < 0.4:
            operations.append(Operation("set", (key, OutputReference(random.randrange(place), "value"))))
        if random.random() < 0.2:
            operations.append(transfer(BOB, 2**62))
        others = [other for other in KEYS if other != key]
        access = declare(read=random.sample(others, 1), write=[key, marker])
        return make_leg(random.choice(ROLLUPS), *operations, access=None if random.random() < 0.15 else access)

    def _draw_verdict(self, chain: ExternalHarness) -> VerdictAttestation:
        """Mostly about what is undecided, under an assumption that came true or still may."""
        random = self.random
        if not chain.engine.pending or random.random() < 0.1:
            bundle = random.choice(self.bundles)
            return VerdictAttestation(random.choice(EXTERNAL), bundle.id, Verdict.YES, "", (), random.randbytes(32))
        entry = random.choice(chain.engine.pending)
        place = random.choice(entry.participants)
        is_yes = random.random() < 0.8
        reason = "" if is_yes else "TOO_LOW@legs[0].conditions[0]"
        verdict = Verdict.YES if is_yes else Verdict.NO
        rollup = place.rollup if random.random() < 0.95 else random.choice(EXTERNAL)
        outputs = self._draw_outputs(entry, rollup) if is_yes else ()
        return VerdictAttestation(rollup, entry.id, verdict, reason, outputs, self._draw_assumption(entry, place))

    def _draw_outputs(self, entry: PendingRecord, rollup: RollupId) -> tuple[LegOutput, ...]:
        """State what others refer to, now and then nothing, or what nobody asked for. # A9"""
        chance = self.random.random()
        if chance < 0.1 or entry.bundle is None:
            return ()
        asked = entry.bundle.exports.get(rollup, ()) if chance < 0.95 else [(leg, "value") for leg in range(3)]
        return tuple((leg, name, 1) for leg, name in asked)

    def _draw_assumption(self, entry: PendingRecord, place: ParticipantRecord) -> bytes:
        links = [(a.id, a.status, a.assumption) for a in place.ancestors if a.status and a.assumption is not None]
        inputs: list[LegOutput] = []
        if entry.bundle is not None and self.random.random() < 0.5:
            inputs = [(leg, "value", 1) for leg in range(len(entry.bundle.legs) - 1)]
        return compute_assumption(links, inputs[: self.random.randrange(3)])


def make_marker(number: int) -> str:
    """Return the key that the bundle of this number sets on every rollup it touches."""
    return f"kv/m{number}"


SEEDS = st.integers(0, 2**32 - 1)
BLOCKS = 24


@settings(max_examples=40, derandomize=True, deadline=None)
@given(SEEDS)
def test_hostile_log_is_decided_in_time_alike_by_whom_and_how_often_it_is_restarted(seed: int) -> None:
    """Three nodes agree: one without delta, one that runs it, and one that restarts before every block."""
    check_log(seed)


def test_hostile_logs_reach_every_kind_of_outcome() -> None:
    """Control of the workload: what never happens is not tested."""
    seen: Counter[str] = Counter()
    for seed in range(30):
        seen += check_log(seed)
    wanted = {"COMMIT", "PENDING", "NO", "DEP", "TIMEOUT", "SUSPENDED", "STALE", "DUPLICATE", "SEQUENCE_USED"}
    assert wanted - set(seen) == set()
    often = ("COMMIT", "NO", "TIMEOUT", "STALE", "late COMMIT", "late native", "frozen")
    assert min(seen[kind] for kind in often) >= 10


_OTHER = VerdictAttestation(EXTERNAL[0], bytes(32), Verdict.YES, "", (), bytes(32))
MUTANTS: dict[str, tuple[object, str, Callable[..., object]]] = {
    "what was held is kept (A17)": (system_state, "burn", lambda system, payer, fee, held: None),
    "an undecided bundle shows its writes (A11)": (TentativeRun, "revert", lambda self: None),
    "deadlines are forgotten (A21)": (PendingTable, "find_due", lambda self, height: None),
    "who waits is not woken (A8)": (Coordinator, "_wake", lambda self, entry: None),
    "a restart forgets what is certified (A9)": (pending_record, "_read_certificate", lambda value, path: _OTHER),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_planted_fault_is_noticed(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Control: the logs that pass on the real automaton fail on each mutant."""
    target, attribute, mutant = MUTANTS[name]
    monkeypatch.setattr(target, attribute, mutant)
    with pytest.raises((AssertionError, StoreError)):
        sum(map(check_log, range(10)), Counter())


def check_log(seed: int) -> Counter[str]:
    """Run one log on three nodes; returns how often each kind of result occurred."""
    plain, runner, restarted = (
        ExternalHarness(),
        ExternalHarness(runs=frozenset(EXTERNAL[:1])),
        ExternalHarness(runs=frozenset(EXTERNAL[:1])),
    )
    writer, seen = LogGenerator(Random(seed)), Counter[str]()
    for _ in range(BLOCKS):
        items = [plain.make_item(item) for item in writer.write(plain)]
        restarted.restart()
        blocks = [chain.execute_items(items, slice_size=3) for chain in (plain, runner, restarted)]
        assert blocks[0] == blocks[1] == blocks[2], f"nodes differ at height {blocks[0].header.height}, seed {seed}"
        assert runner.engine.get_local_entry(EXTERNAL[0]) == restarted.engine.get_local_entry(EXTERNAL[0])
        assert_conserved(plain)
        assert_in_time(plain)
        seen.update(result.reason.split(":")[0] or result.status.name for result in blocks[0].results)
        seen.update(describe_late(plain))
    plain.execute_empty(MAX_WITHIN)
    assert_nothing_is_left(plain)
    assert_all_or_nothing(plain, writer)
    seen["frozen"] += runner.engine.is_frozen(EXTERNAL[0])
    return seen


def describe_late(chain: ExternalHarness) -> list[str]:
    """Name the decisions of the newest block on what was ordered before."""
    block = chain.blocks[-1]
    late = [decision for decision in block.decisions if decision.ordered_height < block.header.height]
    kinds = [f"late {decision.status.name}" for decision in late]
    natives = [not any(verdict.rollup in EXTERNAL for verdict in decision.verdicts) for decision in late]
    return kinds + ["late native"] * sum(natives) + [d.reason.split(":")[0] for d in late if d.reason]


def assert_conserved(chain: ExternalHarness) -> None:
    """Deposits, what is held and what is burned add up to what the genesis gave. # A17"""
    deposits = sum(chain.engine.get_fee_balance(account) for account, _ in EXTERNAL_GENESIS.fee_balances)
    purse = [chain.get(0, key) or 0 for key in ("held", "burned")]
    assert deposits + sum(int(str(amount)) for amount in purse) == FEE_BALANCE * len(EXTERNAL_GENESIS.fee_balances)


def assert_in_time(chain: ExternalHarness) -> None:
    """Whatever is undecided has its deadline ahead. # A21"""
    undecided = [entry for entry in chain.engine.pending if entry.status is Status.PENDING]
    assert all(entry.deadline > chain.engine.height for entry in undecided)


def assert_nothing_is_left(chain: ExternalHarness) -> None:
    """After the last deadline no table holds anything: not an entry, a key, a deadline or a dep."""
    table = chain.engine._coordinator._table
    assert (table.items, dict(table._due), dict(table._dependents), chain.get(0, "held")) == ({}, {}, {}, None)
    for listed in table.rollups.values():
        counts = (listed.item_count, listed.joint_count, listed.index.key_count, len(listed.undecided))
        assert counts == (0, 0, 0, 0)


def assert_all_or_nothing(chain: ExternalHarness, writer: LogGenerator) -> None:
    """A marker stands on each native rollup of a bundle iff it committed. # A8"""
    committed = {d.item_id for block in chain.blocks for d in block.decisions if d.status is Status.COMMIT}
    for number, bundle in enumerate(writer.bundles):
        for rollup in bundle.rollups:
            if rollup in ROLLUPS[:3]:
                assert chain.get(rollup, make_marker(number)) == (1 if bundle.id in committed else None)
