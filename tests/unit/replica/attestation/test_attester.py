"""An executor signs verdicts, roots and heartbeats when they are due and republishes lost votes."""

from __future__ import annotations

from collections.abc import Sequence

import pytest
from sequencer.replica.attestation.attestation_pool import MAX_VOTES_PER_BUNDLE, AttestationPool

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.history import PROOF_HEIGHTS
from sequencer.protocol.items.attestation import (
    BundleVerdict,
    ExecutorVote,
    HeartbeatAttestation,
    RootAttestation,
    Verdict,
)
from sequencer.protocol.items.bundle import AtLeast
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.replica.attestation import attester
from sequencer.replica.attestation.attester import (
    HEARTBEAT_HEIGHTS,
    Attester,
    ExecutorIdentity,
    pack_votes,
)
from sequencer.replica.attestation.root_schedule import REFRESH_SECONDS
from sequencer.replica.attestation.speculation import CertifiedVerdicts, Speculation
from tests.support.core.committee import VERIFY
from tests.support.core.executors import (
    ALPHA,
    DELTA,
    GAMMA,
    GENESIS,
    LogHarness,
    make_executor_signer,
    put,
    sign_votes,
)

NEVER = AtLeast("kv/never", 1)


class AttesterHarness:
    """Executor 1 of the external rollup gamma, with a log that the test appends to."""

    def __init__(self) -> None:
        self.engine = ExecutionEngine(GENESIS, frozenset({GAMMA}))
        identity = ExecutorIdentity(GAMMA, 1, make_executor_signer(GAMMA, 1))
        self.attester = Attester(identity, GENESIS, self.engine)
        self.pool = AttestationPool(GENESIS, VERIFY, self.engine, GAMMA, has_lane=False)
        self.chain = LogHarness(self.engine)

    def on_block(self, block: ExecutedBlock) -> list[ExecutorVote]:
        """Report an executed block and return the resulting votes."""
        self.pool.on_executed([decision.item_id for decision in block.decisions])
        self.attester.on_executed(block)
        return self.poll()

    def poll(self) -> list[ExecutorVote]:
        return self.attester.sign_due_votes(self.pool, self.pool.pop_prediction_changed())

    def run_empty(self, count: int, step_ms: int = 1) -> list[list[ExecutorVote]]:
        """Execute `count` empty blocks and return the votes after each."""
        return [self.on_block(self.chain.add(step_ms=step_ms)) for _ in range(count)]


@pytest.fixture
def gamma() -> AttesterHarness:
    return AttesterHarness()


def decide_bundle(gamma: AttesterHarness, *conditions: AtLeast) -> list[ExecutorVote]:
    """Order a gamma bundle, certify its verdict and return the votes that follow the decision."""
    (vote,) = gamma.on_block(gamma.chain.order(gamma.chain.sign(put(GAMMA, "x", *conditions))))
    return gamma.on_block(gamma.chain.certify(vote.attestation))


def get_roots(votes: Sequence[ExecutorVote]) -> list[RootAttestation]:
    return [vote.attestation for vote in votes if isinstance(vote.attestation, RootAttestation)]


def get_verdicts(votes: Sequence[ExecutorVote]) -> list[tuple[Digest, Verdict]]:
    attestations = [vote.attestation for vote in votes if isinstance(vote.attestation, BundleVerdict)]
    return [(attestation.bundle_id, attestation.verdict) for attestation in attestations]


@pytest.mark.parametrize(("max_visits", "expected"), [(attester.MAX_VISITS_PER_BLOCK, 32), (6, 3)])
def test_A14_speculation_triggered_by_other_rollups_is_limited_per_block(
    gamma: AttesterHarness, monkeypatch: pytest.MonkeyPatch, max_visits: int, expected: int
) -> None:
    monkeypatch.setattr(attester, "MAX_VISITS_PER_BLOCK", max_visits)
    passes: list[None] = []
    predict = Speculation.predict

    def count(self: Speculation, certified: CertifiedVerdicts) -> list[BundleVerdict]:
        passes.append(None)
        return predict(self, certified)

    monkeypatch.setattr(Speculation, "predict", count)
    gamma.on_block(gamma.chain.order(gamma.chain.sign(put(GAMMA, "x")), gamma.chain.sign(put(GAMMA, "y"))))
    for _ in range(100):
        gamma.attester.sign_due_votes(gamma.pool, verdicts_changed=True)
    assert len(passes) == expected
    gamma.run_empty(1)
    assert len(passes) == expected + 1


def test_A9_executor_signs_one_valid_vote_per_bundle_on_its_rollup(gamma: AttesterHarness) -> None:
    mine, other = gamma.chain.sign(put(GAMMA, "x")), gamma.chain.sign(put(DELTA, "x"))
    votes = gamma.on_block(gamma.chain.order(mine, other))
    assert get_verdicts(votes) == [(mine.id, Verdict.YES)]
    votes[0].verify(GENESIS, VERIFY)
    assert gamma.poll() == []


def test_A14_vote_is_republished_until_it_reaches_the_log(gamma: AttesterHarness) -> None:
    (vote,) = gamma.on_block(gamma.chain.order(gamma.chain.sign(put(GAMMA, "x"), put(DELTA, "x"))))
    assert gamma.run_empty(20) == [[]] * 20  # Frequent blocks do not shorten the wait.
    first, second = gamma.run_empty(2, step_ms=GENESIS.parameters.idle_ms)
    assert vote not in first
    assert vote in second
    gamma.on_block(gamma.chain.certify(vote.attestation))
    assert gamma.run_empty(2) == [[], []]


def test_A14_new_connection_republishes_outstanding_votes(gamma: AttesterHarness) -> None:
    (vote,) = gamma.on_block(gamma.chain.order(gamma.chain.sign(put(GAMMA, "x"))))
    gamma.attester.on_connected()
    assert gamma.run_empty(1) == [[vote]]


def test_A14_no_verdict_from_another_rollup_triggers_a_new_vote_on_dependents(gamma: AttesterHarness) -> None:
    first, second = gamma.chain.sign(put(GAMMA, "x"), put(DELTA, "z")), gamma.chain.sign(put(GAMMA, "x"))
    votes = gamma.on_block(gamma.chain.order(first, second))
    assumption = votes[0].attestation.assumption if isinstance(votes[0].attestation, BundleVerdict) else b""
    no_verdict = BundleVerdict(DELTA, first.id, Verdict.NO, "TOO_LOW@legs[1].conditions[0]", (), assumption)
    gamma.pool.on_votes(sign_votes(no_verdict, (0,)))
    assert get_verdicts(gamma.poll()) == [(second.id, Verdict.YES)]


def test_A14_changing_predictions_produce_a_limited_number_of_votes_per_block(gamma: AttesterHarness) -> None:
    signer, verdicts = gamma.attester, []
    gamma.on_block(gamma.chain.order(gamma.chain.sign(put(GAMMA, "x"))))
    for number in range(MAX_VOTES_PER_BUNDLE + 3):
        verdicts.append(BundleVerdict(GAMMA, bytes(32), Verdict.YES, "", (), number.to_bytes(32, "big")))
    published = [signer._vote(verdict) for verdict in verdicts]
    assert [vote is not None for vote in published] == [True] * MAX_VOTES_PER_BUNDLE + [False] * 3
    assert signer.withheld == 3
    gamma.run_empty(1)
    assert signer._vote(verdicts[-1]) is not None


@pytest.mark.parametrize("conditions", [(), (NEVER,)], ids=["commit", "abort"])
def test_A13_roots_are_signed_once_after_a_decision(gamma: AttesterHarness, conditions: tuple[AtLeast, ...]) -> None:
    (roots,) = get_roots(decide_bundle(gamma, *conditions))
    assert (roots.height, roots.state_root) == (2, gamma.engine.get_state(GAMMA).root)
    assert not any(gamma.run_empty(20))


def test_A13_activity_of_another_rollup_makes_no_roots_due(gamma: AttesterHarness) -> None:
    for _ in range(100):
        assert gamma.on_block(gamma.chain.add(gamma.chain.sign(put(ALPHA, "x")).item_bytes, step_ms=25)) == []


def test_A13_lost_roots_are_signed_every_second_until_they_are_certified(gamma: AttesterHarness) -> None:
    decide_bundle(gamma)
    retries = [roots for votes in gamma.run_empty(8, step_ms=250) for roots in get_roots(votes)]
    assert len(retries) == 2
    gamma.on_block(gamma.chain.certify(retries[-1]))
    assert not any(gamma.run_empty(8, step_ms=250))


def test_A13_executor_that_restarts_from_a_snapshot_signs_the_same_heights(gamma: AttesterHarness) -> None:
    decide_bundle(gamma)
    engine = gamma.engine.copy()
    restarted = Attester(ExecutorIdentity(GAMMA, 0, make_executor_signer(GAMMA, 0)), GENESIS, engine)
    signed = []
    for _ in range(8):
        block = gamma.chain.add(step_ms=250)
        engine.begin(block.header, [])
        restarted.on_executed(engine.complete())
        roots = get_roots(restarted.sign_due_votes(gamma.pool, verdicts_changed=False))
        assert roots == get_roots(gamma.on_block(block))
        signed += roots
    assert signed


def test_A13_idle_rollup_refreshes_its_roots_once_per_period(gamma: AttesterHarness) -> None:
    published = gamma.run_empty(2 * REFRESH_SECONDS, step_ms=1_000)
    first, second = (roots for votes in published for roots in get_roots(votes))
    assert second.resolved_height == first.resolved_height + REFRESH_SECONDS


def test_A11_idle_state_stays_provable_after_its_certified_height_is_forgotten(gamma: AttesterHarness) -> None:
    (roots,) = get_roots(decide_bundle(gamma))
    gamma.on_block(gamma.chain.certify(roots))
    gamma.run_empty(PROOF_HEIGHTS + 1, step_ms=1_000)
    assert gamma.engine.find_state(GAMMA, roots.height) is None
    assert gamma.engine.prove_state(gamma.engine.height, GAMMA, "kv/x")


def suspend(harness: AttesterHarness, rollup: RollupId) -> None:
    """Suspend a rollup by letting one of its bundles time out."""
    harness.on_block(harness.chain.order(harness.chain.sign(put(rollup, "x"), decide_within=6)))
    harness.run_empty(6, step_ms=500)
    assert harness.engine.is_suspended(rollup)


def test_A13_heartbeats_are_signed_until_one_lifts_the_suspension(gamma: AttesterHarness) -> None:
    suspend(gamma, GAMMA)
    published = gamma.run_empty(HEARTBEAT_HEIGHTS)
    (heartbeat,) = [
        vote.attestation for votes in published for vote in votes if isinstance(vote.attestation, HeartbeatAttestation)
    ]
    assert heartbeat.height % HEARTBEAT_HEIGHTS == 0
    gamma.on_block(gamma.chain.add())
    gamma.on_block(gamma.chain.certify(heartbeat))
    assert not gamma.engine.is_suspended(GAMMA)
    assert not any(
        isinstance(v.attestation, HeartbeatAttestation)
        for votes in gamma.run_empty(2 * HEARTBEAT_HEIGHTS)
        for v in votes
    )


def test_A12_executor_stops_signing_after_a_false_verdict_is_certified(gamma: AttesterHarness) -> None:
    failing = gamma.chain.sign(put(GAMMA, "x", NEVER))
    (vote,) = gamma.on_block(gamma.chain.order(failing))
    assert isinstance(vote.attestation, BundleVerdict)
    correct = vote.attestation
    gamma.on_block(gamma.chain.certify(BundleVerdict(GAMMA, failing.id, Verdict.YES, "", (), correct.assumption)))
    assert gamma.attester.get_status().is_frozen
    assert gamma.on_block(gamma.chain.order(gamma.chain.sign(put(GAMMA, "y")))) == []


def test_votes_are_packed_in_order_within_the_size_limit(
    gamma: AttesterHarness, monkeypatch: pytest.MonkeyPatch
) -> None:
    bundles = [gamma.chain.sign(put(GAMMA, f"x{number}")) for number in range(10)]
    votes = gamma.on_block(gamma.chain.order(*bundles))
    monkeypatch.setattr(attester, "MAX_PUBLICATION_BYTES", 700)
    packed = pack_votes(votes)
    assert [vote for publication in packed for vote in publication.votes] == votes
    assert [len(publication.votes) for publication in packed] == [4, 4, 2]
    assert pack_votes([]) == []
