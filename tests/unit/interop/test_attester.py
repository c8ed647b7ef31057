"""An executor says what it owes, again if it is lost, and nothing that it cannot stand for. # A9 A12 A13 A14"""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.interop import attester
from sequencer.interop.attestation_pool import MAX_VOTES_PER_BUNDLE, AttestationPool
from sequencer.interop.attester import (
    HEARTBEAT_HEIGHTS,
    MAX_ROOTS_AGE_HEIGHTS,
    REPUBLISH_HEIGHTS,
    Attester,
    ExecutorIdentity,
    pack_votes,
)
from sequencer.interop.speculation import CertifiedVerdicts, Speculation
from sequencer.types.attestation import ExecutorVote, HeartbeatAttestation, RootAttestation, Verdict, VerdictAttestation
from sequencer.types.bundle import AtLeast
from sequencer.types.executed import ExecutedBlock
from sequencer.types.primitives import Digest, RollupId
from tests.support.committee import VERIFY
from tests.support.executors import (
    ALPHA,
    DELTA,
    GAMMA,
    GENESIS,
    EngineHarness,
    make_executor_signer,
    make_verdict,
    put,
    sign_votes,
)

NEVER = AtLeast("kv/never", 1)


class Gamma:
    """Executor 1 of gamma with its duties, and the log."""

    def __init__(self) -> None:
        self.executor = ExecutionEngine(GENESIS, frozenset({GAMMA}))
        identity = ExecutorIdentity(GAMMA, 1, make_executor_signer(GAMMA, 1))
        self.duties = Attester(identity, GENESIS, self.executor)
        self.pool = AttestationPool(GENESIS, VERIFY, self.executor, GAMMA, has_lane=False)
        self.chain = EngineHarness(self.executor)

    def note(self, block: ExecutedBlock, late_ms: int = 0) -> list[ExecutorVote]:
        """Tell the duties of a block; return what they say."""
        self.pool.on_executed([decision.item_id for decision in block.decisions])
        self.duties.on_executed(block, self.chain.items, block.header.time_ms + late_ms)
        return self.speak()

    def speak(self) -> list[ExecutorVote]:
        return self.duties.sign_due_votes(self.pool, self.pool.pop_prediction_changed())

    def run_empty(self, count: int, step_ms: int = 1) -> list[list[ExecutorVote]]:
        """Return what is said after each of so many empty blocks."""
        return [self.note(self.chain.add(step_ms=step_ms)) for _ in range(count)]


@pytest.fixture
def gamma() -> Gamma:
    return Gamma()


def order_late(gamma: Gamma) -> list[ExecutorVote]:
    """Order a bundle of another rollup in a block whose height is scheduled; return what is said."""
    bundle = gamma.chain.sign(put(ALPHA, "x"))
    return gamma.note(gamma.chain.add(bundle.item_bytes, step_ms=60_000))


def get_roots(votes: Sequence[ExecutorVote]) -> list[RootAttestation]:
    return [vote.attestation for vote in votes if isinstance(vote.attestation, RootAttestation)]


def get_verdicts(votes: Sequence[ExecutorVote]) -> list[tuple[Digest, Verdict]]:
    statements = [vote.attestation for vote in votes if isinstance(vote.attestation, VerdictAttestation)]
    return [(statement.bundle_id, statement.verdict) for statement in statements]


@pytest.mark.parametrize(("max_visits", "expected"), [(attester.MAX_VISITS_PER_BLOCK, 32), (6, 3)])
def test_A14_other_rollups_cannot_keep_an_executor_foreseeing(
    gamma: Gamma, monkeypatch: pytest.MonkeyPatch, max_visits: int, expected: int
) -> None:
    """Each certified NO may change what is expected of all that is open; the more is open, the fewer count."""
    monkeypatch.setattr(attester, "MAX_VISITS_PER_BLOCK", max_visits)
    walks: list[None] = []
    foresee = Speculation.predict

    def count(self: Speculation, heard: CertifiedVerdicts) -> list[VerdictAttestation]:
        walks.append(None)
        return foresee(self, heard)

    monkeypatch.setattr(Speculation, "predict", count)
    gamma.note(gamma.chain.order(gamma.chain.sign(put(GAMMA, "x")), gamma.chain.sign(put(GAMMA, "y"))))
    for number in range(100):
        gamma.pool.on_votes(sign_votes(make_verdict(f"{number}", DELTA, Verdict.NO), [0]))
        gamma.speak()
    assert len(walks) == expected
    gamma.run_empty(1)
    assert len(walks) == expected + 1


def test_A9_executor_votes_once_and_its_signature_is_good(gamma: Gamma) -> None:
    """Every undecided bundle that touches the rollup gets one vote; others get none."""
    mine, other = gamma.chain.sign(put(GAMMA, "x")), gamma.chain.sign(put(DELTA, "x"))
    votes = gamma.note(gamma.chain.order(mine, other))
    assert get_verdicts(votes) == [(mine.id, Verdict.YES)]
    votes[0].verify(GENESIS, VERIFY)
    assert gamma.speak() == []


def test_A14_vote_that_is_lost_is_said_again_until_it_is_in_the_log(gamma: Gamma) -> None:
    """Gossip may lose it; the log says when it is not needed any more."""
    (vote,) = gamma.note(gamma.chain.order(gamma.chain.sign(put(GAMMA, "x"), put(DELTA, "x"))))
    assert gamma.run_empty(REPUBLISH_HEIGHTS) == [[]] * (REPUBLISH_HEIGHTS - 1) + [[vote]]
    gamma.note(gamma.chain.certify(vote.attestation))
    assert gamma.run_empty(2) == [[], []]


def test_A14_who_connects_hears_again_what_is_open(gamma: Gamma) -> None:
    """A validator that was away knows nothing of what was said meanwhile."""
    (vote,) = gamma.note(gamma.chain.order(gamma.chain.sign(put(GAMMA, "x"))))
    gamma.duties.on_connected()
    assert gamma.run_empty(1) == [[vote]]


def test_A14_refusal_heard_leads_to_another_vote(gamma: Gamma) -> None:
    """f_r + 1 of another rollup say NO, so what stands behind is voted on anew, at once."""
    first, second = gamma.chain.sign(put(GAMMA, "x"), put(DELTA, "z")), gamma.chain.sign(put(GAMMA, "x"))
    votes = gamma.note(gamma.chain.order(first, second))
    assumption = votes[0].attestation.assumption if isinstance(votes[0].attestation, VerdictAttestation) else b""
    refusal = VerdictAttestation(DELTA, first.id, Verdict.NO, "TOO_LOW@legs[1].conditions[0]", (), assumption)
    gamma.pool.on_votes(sign_votes(refusal, (0,)))
    assert get_verdicts(gamma.speak()) == [(second.id, Verdict.YES)]


def test_A14_flickering_expectations_cost_eight_votes_per_block(gamma: Gamma) -> None:
    """However often a vote changes between two blocks, only so many are said."""
    duties, forecasts = gamma.duties, []
    gamma.note(gamma.chain.order(gamma.chain.sign(put(GAMMA, "x"))))
    for number in range(MAX_VOTES_PER_BUNDLE + 3):
        forecasts.append(VerdictAttestation(GAMMA, bytes(32), Verdict.YES, "", (), number.to_bytes(32, "big")))
    said = [duties._vote(forecast) for forecast in forecasts]
    assert [vote is not None for vote in said] == [True] * MAX_VOTES_PER_BUNDLE + [False] * 3
    assert duties.withheld == 3
    gamma.run_empty(1)
    assert duties._vote(forecasts[-1]) is not None


def test_A11_row_is_signed_at_scheduled_heights(gamma: Gamma) -> None:
    """The row that is certified is the one that this node has."""
    (root,) = get_roots(order_late(gamma))
    row = gamma.executor.get_local_entry(GAMMA)
    assert row is not None
    assert (root.height, root.state_root) == (1, row.state_root)


def test_A11_idle_rollup_states_its_last_row_until_that_is_certified_and_then_nothing(gamma: Gamma) -> None:
    """Else every row's certificate would make a block whose time calls for the next row."""
    order_late(gamma)
    lost, root = (get_roots(votes)[0] for votes in gamma.run_empty(2, step_ms=60_000))
    assert (lost.height, root.height) == (2, 3)
    assert get_roots(gamma.note(gamma.chain.certify(root))) == []
    assert [get_roots(votes) for votes in gamma.run_empty(3, step_ms=60_000)] == [[], [], []]
    assert len(get_roots(order_late(gamma))) == 1


def test_A11_idle_rollup_states_its_row_anew_before_proofs_of_it_end(gamma: Gamma) -> None:
    """A stranger can prove what the state holds however long nothing happens."""
    said = gamma.run_empty(MAX_ROOTS_AGE_HEIGHTS + 1, step_ms=60_000)
    assert [len(get_roots(votes)) for votes in said] == [0] * (MAX_ROOTS_AGE_HEIGHTS - 1) + [1, 1]


def suspend(world: Gamma, rollup: RollupId) -> None:
    """Let one bundle's verdict be missing until it times out."""
    world.note(world.chain.order(world.chain.sign(put(rollup, "x"), decide_within=6)))
    world.run_empty(6)
    assert world.executor.is_suspended(rollup)


def test_A13_beats_are_signed_while_suspended_and_lift_it(gamma: Gamma) -> None:
    """All executors sign at the same heights, so their signatures meet."""
    suspend(gamma, GAMMA)
    said = gamma.run_empty(HEARTBEAT_HEIGHTS)
    (beat,) = [
        vote.attestation for votes in said for vote in votes if isinstance(vote.attestation, HeartbeatAttestation)
    ]
    assert beat.height % HEARTBEAT_HEIGHTS == 0
    gamma.note(gamma.chain.add())
    gamma.note(gamma.chain.certify(beat))
    assert not gamma.executor.is_suspended(GAMMA)
    assert not any(
        isinstance(v.attestation, HeartbeatAttestation)
        for votes in gamma.run_empty(2 * HEARTBEAT_HEIGHTS)
        for v in votes
    )


def test_A13_who_catches_up_signs_no_beat(gamma: Gamma) -> None:
    """A beat says that the rollup is back: at old blocks it is not."""
    suspend(gamma, GAMMA)
    said = [gamma.note(gamma.chain.add(step_ms=1), late_ms=60_000) for _ in range(2 * HEARTBEAT_HEIGHTS)]
    assert not any(isinstance(vote.attestation, HeartbeatAttestation) for votes in said for vote in votes)


def test_A12_frozen_rollup_signs_nothing_more(gamma: Gamma) -> None:
    """More than f_r certified YES where this executor computes NO: it stops, and says so."""
    lied = gamma.chain.sign(put(GAMMA, "x", NEVER))
    (vote,) = gamma.note(gamma.chain.order(lied))
    assert isinstance(vote.attestation, VerdictAttestation)
    truth = vote.attestation
    gamma.note(gamma.chain.certify(VerdictAttestation(GAMMA, lied.id, Verdict.YES, "", (), truth.assumption)))
    assert gamma.duties.get_status().is_frozen
    assert gamma.note(gamma.chain.order(gamma.chain.sign(put(GAMMA, "y")))) == []


def test_publications_are_packed_within_their_bytes(gamma: Gamma, monkeypatch: pytest.MonkeyPatch) -> None:
    """Votes leave in order, in envelopes of a bounded size, none of them empty."""
    bundles = [gamma.chain.sign(put(GAMMA, f"x{number}")) for number in range(10)]
    votes = gamma.note(gamma.chain.order(*bundles))
    monkeypatch.setattr(attester, "MAX_PUBLICATION_BYTES", 700)
    packed = pack_votes(votes)
    assert [vote for publication in packed for vote in publication.votes] == votes
    assert [len(publication.votes) for publication in packed] == [4, 4, 2]
    assert pack_votes([]) == []
