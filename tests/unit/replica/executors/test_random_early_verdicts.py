"""On random logs, every early verdict that counts is that of the serial run (A9f, A14n).

Executors sign on several bundles at once, on old states and in the middle of a block. Their certificates enter the log
at any later time, while keys are written, deleted and created again. The executor's own audit (A12b) is the oracle.
"""

import random
from collections import Counter, deque
from dataclasses import replace

import pytest

from sequencer.execution.engine.capture import take_snapshot
from sequencer.execution.engine.startup import restore_engine, start_engine
from sequencer.protocol.items.attestation import BundleVerdict, Verdict, make_executor_certificate
from sequencer.protocol.items.bundle import Equals, Operation
from sequencer.protocol.items.item import check_item
from sequencer.replica.executors.early_signer import EarlySigner
from sequencer.vm.evaluation import evaluate, make_rollup_result
from tests.support.core.committee import VERIFY
from tests.support.core.executors import (
    ALPHA,
    DELTA,
    GAMMA,
    GENESIS,
    LogHarness,
    make_child,
    make_leg,
    make_list,
    put,
    sign_votes,
)

KEYS = [f"kv/{number}" for number in range(4)]
BLOCKS = 60


def draw_leg(rng):
    key = rng.choice(KEYS)
    operations = rng.choice([[], [Operation("delete", (key,))], [Operation("set", (key, 1))]])
    condition_count = rng.randint(not operations, 1)
    conditions = tuple(Equals(rng.choice(KEYS), rng.choice([None, 1])) for _ in range(condition_count))
    leg = make_leg(GAMMA, *operations, conditions=conditions)
    return replace(leg, access=None) if rng.random() < 0.08 else leg


def draw_legs(rng):
    others = rng.choice([[], [], [], [put(ALPHA, "a")], [put(DELTA, rng.choice("abc"))]])
    return [draw_leg(rng) for _ in range(rng.choice([1, 1, 2]))] + others


def certify(listed):
    threshold = GENESIS.item_rules.executor_sets[listed.rollup].threshold
    return make_executor_certificate(sign_votes(listed, range(threshold), GENESIS))


class RandomLog:
    """A log with two executors of gamma, of which one lags, and a validator that keeps restarting from snapshots."""

    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.executor = start_engine(GENESIS, frozenset({GAMMA}))
        self.lagging = start_engine(GENESIS, frozenset({GAMMA}))
        self.validator = start_engine(GENESIS)
        self.users = LogHarness()
        self.unordered = deque()
        self.missed_blocks = deque()
        self.early_certificates = deque(maxlen=12)

    def sign_early(self, engine):
        heard = self.rng.sample([signed.bundle for signed in self.unordered], min(len(self.unordered), 3))
        if verdicts := EarlySigner(GAMMA).compute_verdicts(engine, heard):
            self.early_certificates.append(certify(make_list(*verdicts, height=0)))

    def draw_owed_verdicts(self):
        """Yield some ordinary verdicts. Those of gamma are true, and those of delta are random."""
        for item in self.executor.working.table.items.values():
            for rollup, participant in item.participants.items():
                if participant.final_assumption is None or participant.verdict is not None or self.rng.random() < 0.4:
                    continue
                verdict, reason = self.rng.choice([(Verdict.YES, ""), (Verdict.NO, "TOO_LOW@legs[0].conditions[0]")])
                if rollup == GAMMA:
                    run = evaluate(item.bundle, {GAMMA: self.executor.state.create_vms()[GAMMA]}, item.context)
                    verdict, reason, _, _ = make_rollup_result(item.bundle, GAMMA, run)
                yield BundleVerdict(rollup, item.id, verdict, reason, (), participant.final_assumption)

    def draw_block(self):
        """Return the header and the checked items of a block with up to two bundles and some certificates."""
        while len(self.unordered) < 3:
            self.unordered.append(self.users.sign(*draw_legs(self.rng)))
        self.sign_early(self.rng.choice([self.executor, self.lagging]))
        items = [self.unordered.popleft().item_bytes for _ in range(self.rng.choice([0, 1, 1, 2]))]
        certificates = [certify(make_list(verdict)) for verdict in self.draw_owed_verdicts()]
        certificates += self.rng.sample(self.early_certificates, min(len(self.early_certificates), 4))
        for certificate in certificates:
            items.insert(self.rng.randint(0, len(items)), certificate.item_bytes)
        checked = [(item, check_item(item, GENESIS.item_rules, VERIFY)) for item in items]
        return make_child(self.executor.state.header, 40), checked

    def execute_and_sign(self, block):
        self.executor.begin(*block)
        while not self.executor.step(1):
            if self.rng.random() < 0.7:
                self.sign_early(self.executor)
        return self.executor.finish()

    def execute_as_validator(self, block):
        if self.rng.random() < 0.3:
            self.validator = restore_engine(GENESIS, take_snapshot(self.validator.state), self.validator.state.header)
        self.validator.begin(*block)
        return self.validator.complete()

    def execute_later(self, block):
        self.missed_blocks.append(block)
        while len(self.missed_blocks) > self.rng.randint(0, 4):
            self.lagging.begin(*self.missed_blocks.popleft())
            self.lagging.complete()


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.release) for seed in range(2, 6))])
def test_A14n_no_false_early_verdict_counts_in_a_random_log(seed):
    log = RandomLog(seed)
    paths = Counter()
    for _ in range(BLOCKS):
        block = log.draw_block()
        executed = log.execute_and_sign(block)
        assert [dispute.describe(GENESIS) for dispute in log.executor.state.audits.disputes] == []
        assert log.execute_as_validator(block).commitment == executed.commitment
        log.execute_later(block)
        paths.update(path.value for path in executed.verdict_paths)
    assert paths["early"] > 0
