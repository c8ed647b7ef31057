"""An executor signs verdicts, roots and heartbeats when they are due and republishes lost votes."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.items.attestation import (
    ExecutorVote,
    HeartbeatAttestation,
    RootAttestation,
    Verdict,
    VerdictAttestation,
)
from sequencer.protocol.items.bundle import AtLeast
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.replica.attestation import attester
from sequencer.replica.attestation.attestation_pool import MAX_VOTES_PER_BUNDLE, AttestationPool
from sequencer.replica.attestation.attester import (
    HEARTBEAT_HEIGHTS,
    MAX_ROOTS_AGE_HEIGHTS,
    REPUBLISH_HEIGHTS,
    Attester,
    ExecutorIdentity,
    pack_votes,
)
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
        self.attester.on_executed(block, self.chain.items)
        return self.poll()

    def poll(self) -> list[ExecutorVote]:
        return self.attester.sign_due_votes(self.pool, self.pool.pop_prediction_changed())

    def run_empty(self, count: int, step_ms: int = 1) -> list[list[ExecutorVote]]:
        """Execute `count` empty blocks and return the votes after each."""
        return [self.on_block(self.chain.add(step_ms=step_ms)) for _ in range(count)]


@pytest.fixture
def gamma() -> AttesterHarness:
    return AttesterHarness()


def order_at_signed_height(gamma: AttesterHarness) -> list[ExecutorVote]:
    """Order an alpha bundle at a signed height and return the resulting votes."""
    bundle = gamma.chain.sign(put(ALPHA, "x"))
    return gamma.on_block(gamma.chain.add(bundle.item_bytes, step_ms=60_000))


def get_roots(votes: Sequence[ExecutorVote]) -> list[RootAttestation]:
    return [vote.attestation for vote in votes if isinstance(vote.attestation, RootAttestation)]


def get_verdicts(votes: Sequence[ExecutorVote]) -> list[tuple[Digest, Verdict]]:
    attestations = [vote.attestation for vote in votes if isinstance(vote.attestation, VerdictAttestation)]
    return [(attestation.bundle_id, attestation.verdict) for attestation in attestations]


@pytest.mark.parametrize(("max_visits", "expected"), [(attester.MAX_VISITS_PER_BLOCK, 32), (6, 3)])
def test_A14_speculation_triggered_by_other_rollups_is_limited_per_block(
    gamma: AttesterHarness, monkeypatch: pytest.MonkeyPatch, max_visits: int, expected: int
) -> None:
    monkeypatch.setattr(attester, "MAX_VISITS_PER_BLOCK", max_visits)
    passes: list[None] = []
    predict = Speculation.predict

    def count(self: Speculation, certified: CertifiedVerdicts) -> list[VerdictAttestation]:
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
    assert gamma.run_empty(REPUBLISH_HEIGHTS) == [[]] * (REPUBLISH_HEIGHTS - 1) + [[vote]]
    gamma.on_block(gamma.chain.certify(vote.attestation))
    assert gamma.run_empty(2) == [[], []]


def test_A14_new_connection_republishes_outstanding_votes(gamma: AttesterHarness) -> None:
    (vote,) = gamma.on_block(gamma.chain.order(gamma.chain.sign(put(GAMMA, "x"))))
    gamma.attester.on_connected()
    assert gamma.run_empty(1) == [[vote]]


def test_A14_no_verdict_from_another_rollup_triggers_a_new_vote_on_dependents(gamma: AttesterHarness) -> None:
    first, second = gamma.chain.sign(put(GAMMA, "x"), put(DELTA, "z")), gamma.chain.sign(put(GAMMA, "x"))
    votes = gamma.on_block(gamma.chain.order(first, second))
    assumption = votes[0].attestation.assumption if isinstance(votes[0].attestation, VerdictAttestation) else b""
    no_verdict = VerdictAttestation(DELTA, first.id, Verdict.NO, "TOO_LOW@legs[1].conditions[0]", (), assumption)
    gamma.pool.on_votes(sign_votes(no_verdict, (0,)))
    assert get_verdicts(gamma.poll()) == [(second.id, Verdict.YES)]


def test_A14_changing_predictions_produce_a_limited_number_of_votes_per_block(gamma: AttesterHarness) -> None:
    signer, verdicts = gamma.attester, []
    gamma.on_block(gamma.chain.order(gamma.chain.sign(put(GAMMA, "x"))))
    for number in range(MAX_VOTES_PER_BUNDLE + 3):
        verdicts.append(VerdictAttestation(GAMMA, bytes(32), Verdict.YES, "", (), number.to_bytes(32, "big")))
    published = [signer._vote(verdict) for verdict in verdicts]
    assert [vote is not None for vote in published] == [True] * MAX_VOTES_PER_BUNDLE + [False] * 3
    assert signer.withheld == 3
    gamma.run_empty(1)
    assert signer._vote(verdicts[-1]) is not None


def test_A11_local_roots_are_signed_at_a_signed_height(gamma: AttesterHarness) -> None:
    (root,) = get_roots(order_at_signed_height(gamma))
    entry = gamma.engine.get_local_entry(GAMMA)
    assert entry is not None
    assert (root.height, root.state_root) == (1, entry.state_root)


def test_A11_idle_rollup_stops_signing_roots_once_they_are_certified(gamma: AttesterHarness) -> None:
    order_at_signed_height(gamma)
    lost, root = (get_roots(votes)[0] for votes in gamma.run_empty(2, step_ms=60_000))
    assert (lost.height, root.height) == (2, 3)
    assert get_roots(gamma.on_block(gamma.chain.certify(root))) == []
    assert [get_roots(votes) for votes in gamma.run_empty(3, step_ms=60_000)] == [[], [], []]
    assert len(get_roots(order_at_signed_height(gamma))) == 1


def test_A11_idle_rollup_signs_its_roots_again_before_they_expire(gamma: AttesterHarness) -> None:
    published = gamma.run_empty(MAX_ROOTS_AGE_HEIGHTS + 1, step_ms=60_000)
    assert [len(get_roots(votes)) for votes in published] == [0] * (MAX_ROOTS_AGE_HEIGHTS - 1) + [1, 1]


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
    assert isinstance(vote.attestation, VerdictAttestation)
    correct = vote.attestation
    gamma.on_block(gamma.chain.certify(VerdictAttestation(GAMMA, failing.id, Verdict.YES, "", (), correct.assumption)))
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
