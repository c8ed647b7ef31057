"""Execution stays total, atomic and deterministic on logs with arbitrary executor certificates.

The generator mixes conflicting bundles with valid, stale, duplicate and false attestations in any order.
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field, replace
from random import Random

import pytest

from sequencer.execution.atomicity import payment
from sequencer.execution.atomicity.coordinator import Coordinator
from sequencer.execution.atomicity.pending_record import ParticipantRecord, PendingRecord
from sequencer.execution.atomicity.pending_table import PendingTable
from sequencer.execution.atomicity.runner import TentativeRun
from sequencer.protocol.errors import StoreError
from sequencer.protocol.items.attestation import (
    Attestation,
    BundleVerdict,
    HeartbeatAttestation,
    LegOutput,
    RootAttestation,
    Verdict,
    VerdictList,
    compute_assumption,
)
from sequencer.protocol.items.bundle import Bundle, Leg, Operation, OutputReference
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import RollupId
from tests.support.core.execution import ACCOUNTS, ALPHA, BETA, BOB, FEE_BALANCE, GAMMA, make_leg, set_key, transfer
from tests.support.core.external_rollups import DELTA, EPSILON, EXTERNAL_GENESIS, ExternalHarness, declare

pytestmark = pytest.mark.slow

ROLLUPS = (ALPHA, BETA, GAMMA, DELTA, EPSILON)
EXTERNAL = (DELTA, EPSILON)
KEYS = ("kv/a", "kv/b", "kv/c")
MAX_ITEMS_PER_BLOCK = 9
MAX_WITHIN = 9


@dataclass
class AdversarialLog:
    """Generates random blocks that target the engine's current pending items."""

    random: Random
    bundles: list[Bundle] = field(default_factory=list)
    """All bundles so far, as candidates for deps, replays and stale certificates."""

    def write(self, chain: ExternalHarness) -> list[Bundle | Attestation]:
        """Return the items of the next block."""
        return [self._draw(chain) for _ in range(self.random.randrange(MAX_ITEMS_PER_BLOCK))]

    def _draw(self, chain: ExternalHarness) -> Bundle | Attestation:
        chance = self.random.random()
        if chance < 0.45 or not self.bundles:
            self.bundles.append(self._draw_bundle(chain))
            return self.bundles[-1]
        if chance < 0.9:
            return self._draw_list(chain)
        if chance < 0.93:
            return self.random.choice(self.bundles)
        height = chain.engine.height + self.random.randint(-3, 1)
        rollup = self.random.choice(EXTERNAL)
        if chance < 0.97:
            return HeartbeatAttestation(rollup, max(0, height))
        return RootAttestation(rollup, max(0, height), 0, *(self.random.randbytes(32) for _ in range(2)))

    def _draw_bundle(self, chain: ExternalHarness) -> Bundle:
        random = self.random
        number = len(self.bundles)
        legs = tuple(self._draw_leg(index, number) for index in range(random.choice((1, 1, 2, 2, 3))))
        is_external = any(leg.rollup in EXTERNAL for leg in legs)
        bundle = chain.bundle(
            *legs,
            within=random.randint(1, MAX_WITHIN) if is_external else 0,
            payer=random.choice(ACCOUNTS[:3]),
            nonce_key=random.randrange(3),
            deps=(random.choice(self.bundles).id,) if self.bundles and random.random() < 0.2 else (),
        )
        is_gap = random.random() < 0.02
        return replace(bundle, sequence=bundle.sequence + 1) if is_gap else bundle

    def _draw_leg(self, index: int, number: int) -> Leg:
        random = self.random
        key = random.choice(KEYS)
        marker = make_marker(number)
        operations = [set_key(marker), Operation("add", (key, random.randrange(3)))]
        if index and random.random() < 0.4:
            operations.append(Operation("set", (key, OutputReference(random.randrange(index), "value"))))
        if random.random() < 0.2:
            operations.append(transfer(BOB, 2**62))
        others = [other for other in KEYS if other != key]
        access = declare(read=random.sample(others, 1), write=[key, marker])
        return make_leg(random.choice(ROLLUPS), *operations, access=None if random.random() < 0.15 else access)

    def _draw_list(self, chain: ExternalHarness) -> VerdictList:
        drawn = [self._draw_verdict(chain) for _ in range(self.random.choice((1, 1, 4)))]
        rollup = drawn[0].rollup
        verdicts = {verdict.bundle_id: verdict for verdict in drawn if verdict.rollup == rollup}
        return VerdictList(rollup, chain.engine.height, part=0, revision=0, verdicts=tuple(verdicts.values()))

    def _draw_verdict(self, chain: ExternalHarness) -> BundleVerdict:
        """Return a verdict that usually targets a pending bundle with a plausible assumption."""
        random = self.random
        if not chain.engine.pending or random.random() < 0.1:
            bundle = random.choice(self.bundles)
            return BundleVerdict(random.choice(EXTERNAL), bundle.id, Verdict.YES, "", (), random.randbytes(32))
        record = random.choice(chain.engine.pending)
        participant = random.choice(record.participants)
        is_yes = random.random() < 0.8
        reason = "" if is_yes else "TOO_LOW@legs[0].conditions[0]"
        verdict = Verdict.YES if is_yes else Verdict.NO
        # The stateless checks, which this log skips, refuse a certificate for an embedded rollup.
        rollup = (
            participant.rollup if participant.rollup in EXTERNAL and random.random() < 0.95 else random.choice(EXTERNAL)
        )
        outputs = self._draw_outputs(record, rollup) if is_yes else ()
        return BundleVerdict(rollup, record.id, verdict, reason, outputs, self._draw_assumption(record, participant))

    def _draw_outputs(self, record: PendingRecord, rollup: RollupId) -> tuple[LegOutput, ...]:
        """Return the referenced outputs, or occasionally none or unreferenced ones."""
        chance = self.random.random()
        if chance < 0.1 or record.bundle is None:
            return ()
        names = record.bundle.public_outputs.get(rollup, ()) if chance < 0.95 else [(leg, "value") for leg in range(3)]
        return tuple((leg, name, 1) for leg, name in names)

    def _draw_assumption(self, record: PendingRecord, participant: ParticipantRecord) -> bytes:
        links = [(a.id, a.status, a.assumption) for a in participant.ancestors if a.status and a.assumption is not None]
        inputs: list[LegOutput] = []
        if record.bundle is not None and self.random.random() < 0.5:
            inputs = [(leg, "value", 1) for leg in range(len(record.bundle.legs) - 1)]
        return compute_assumption(links, inputs[: self.random.randrange(3)])


def make_marker(number: int) -> str:
    """Return the key that the bundle of this number sets on every rollup it touches."""
    return f"kv/m{number}"


BLOCKS = 24


def test_A4_A8_validator_executor_and_restarting_node_agree_on_adversarial_logs_with_every_kind_of_outcome() -> None:
    wanted = {"COMMIT", "PENDING", "NO", "DEP", "TIMEOUT", "SUSPENDED", "STALE", "DUPLICATE", "SEQUENCE_USED"}
    often = ("COMMIT", "NO", "TIMEOUT", "STALE", "late COMMIT", "late embedded", "frozen")
    missing = Counter(wanted) | Counter(dict.fromkeys(often, 10))
    for seed in range(45):
        missing -= check_log(seed)
        if not missing:
            break
    assert missing == Counter()


MUTANTS: dict[str, tuple[object, str, object]] = {
    "deposits are never released (A17)": (payment, "release_deposit", lambda *_: None),
    "an undecided bundle leaves its writes (A11)": (TentativeRun, "revert", lambda self: None),
    "deadlines are ignored (A21)": (PendingTable, "find_due", lambda self, height: None),
    "pending items are not re-evaluated (A8)": (Coordinator, "enqueue", lambda self, entry: None),
    "a restart loses certificates (A9)": (ParticipantRecord, "certificates", ()),
}


@pytest.mark.parametrize("name", MUTANTS)
def test_adversarial_logs_detect_the_mutant(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    target, attribute, mutant = MUTANTS[name]
    monkeypatch.setattr(target, attribute, mutant)
    with pytest.raises((AssertionError, StoreError)):
        sum(map(check_log, range(10)), Counter())


def check_log(seed: int) -> Counter[str]:
    """Run one log on three nodes, check the invariants and count the results by kind."""
    validator = ExternalHarness()
    executor = ExternalHarness(runs=frozenset(EXTERNAL[:1]))
    restarted = ExternalHarness(runs=frozenset(EXTERNAL[:1]))
    generator = AdversarialLog(Random(seed))
    seen = Counter[str]()
    for _ in range(BLOCKS):
        items = [validator.make_item(item) for item in generator.write(validator)]
        restarted.restart()
        blocks = [chain.execute_items(items, step_work=3) for chain in (validator, executor, restarted)]
        assert blocks[0] == blocks[1] == blocks[2], f"nodes differ at height {blocks[0].header.height}, seed {seed}"
        assert executor.engine.get_local_entry(EXTERNAL[0]) == restarted.engine.get_local_entry(EXTERNAL[0])
        assert_conserved(validator)
        assert_in_time(validator)
        seen.update(result.reason.split(":")[0] or result.status.name for result in blocks[0].results)
        seen.update(describe_late(validator))
    validator.execute_empty(MAX_WITHIN)
    assert_nothing_is_left(validator)
    assert_all_or_nothing(validator, generator)
    seen["frozen"] += executor.engine.is_frozen(EXTERNAL[0])
    return seen


def describe_late(chain: ExternalHarness) -> list[str]:
    """Classify the latest block's decisions on items from earlier blocks."""
    block = chain.blocks[-1]
    late = [decision for decision in block.decisions if decision.ordered_height < block.header.height]
    kinds = [f"late {decision.status.name}" for decision in late]
    embedded = [not any(verdict.rollup in EXTERNAL for verdict in decision.verdicts) for decision in late]
    return kinds + ["late embedded"] * sum(embedded) + [d.reason.split(":")[0] for d in late if d.reason]


def assert_conserved(chain: ExternalHarness) -> None:
    """Assert that fee balances, held fees and burned fees add up to the genesis total (A17)."""
    balances = sum(chain.engine.get_fee_balance(account) for account, _ in EXTERNAL_GENESIS.fee_balances)
    totals = [chain.get(0, key) or 0 for key in ("held", "burned")]
    assert balances + sum(int(str(amount)) for amount in totals) == FEE_BALANCE * len(EXTERNAL_GENESIS.fee_balances)


def assert_in_time(chain: ExternalHarness) -> None:
    """Assert that no undecided item is past its deadline (A21)."""
    undecided = [record for record in chain.engine.pending if record.status is Status.PENDING]
    assert all(record.deadline > chain.engine.height for record in undecided)


def assert_nothing_is_left(chain: ExternalHarness) -> None:
    """Assert that the pending table and all its indexes are empty."""
    assert not chain.engine.pending
    assert chain.get(0, "held") is None
    chain.engine.check_pending_table()


def assert_all_or_nothing(chain: ExternalHarness, generator: AdversarialLog) -> None:
    """Assert that a bundle's marker is on its embedded rollups exactly if it committed (A8)."""
    committed = {d.item_id for block in chain.blocks for d in block.decisions if d.status is Status.COMMIT}
    for number, bundle in enumerate(generator.bundles):
        for rollup in bundle.rollups:
            if rollup in ROLLUPS[:3]:
                assert chain.get(rollup, make_marker(number)) == (1 if bundle.id in committed else None)
