"""The pool aggregates matching executor votes into certificates and withstands forgeries, replays and floods.

Rollup gamma needs two of three executors for a certificate. Rollup delta has one executor.
"""

from __future__ import annotations

from dataclasses import dataclass, field, replace

import pytest
from sequencer.replica.attestation.attestation_pool import MAX_VOTES_PER_BUNDLE, AttestationPool

from sequencer.protocol.items.attestation import (
    Attestation,
    ExecutorCertificate,
    ExecutorVote,
    HeartbeatAttestation,
    RootAttestation,
    Verdict,
    make_executor_certificate,
)
from sequencer.protocol.items.item import check_item, decode_certificate_item
from sequencer.protocol.items.outcome import Reason, Rejection, Status
from sequencer.protocol.primitives import Digest, Height, RollupId
from sequencer.replica.attestation import attestation_pool, early_votes
from tests.support.core.committee import INVALID_SIGNATURE, VERIFY, name_digest
from tests.support.core.executors import DELTA, GAMMA, GENESIS, make_verdict, sign_vote, sign_votes


@dataclass
class FakeState:
    """An executed state in which every bundle is pending unless the test specifies otherwise."""

    height: int = 10
    decided: set[Digest] = field(default_factory=set)
    stale: set[Digest] = field(default_factory=set)
    confirmed: set[Digest] = field(default_factory=set)
    unbonded: set[int] = field(default_factory=set)
    unknown: set[Digest] = field(default_factory=set)
    """Bundles that are not ordered yet or whose decisions have been pruned."""

    def check_certificate(self, attestation: Attestation) -> Rejection | None:
        return Rejection(Reason.STALE, "item") if attestation.digest in self.stale else None

    def get_decided_status(self, bundle_id: Digest) -> Status | None:
        return Status.COMMIT if bundle_id in self.decided else None

    def get_deadline(self, item_id: Digest) -> Height | None:
        return None if item_id in self.decided | self.unknown else 50

    def is_assumption_final(self, bundle_id: Digest, rollup: RollupId) -> bool:
        return bundle_id in self.confirmed

    def lacks_bond(self, rollup: RollupId, seat: int) -> bool:
        return seat in self.unbonded

    def is_waiting_on(self, bundle_id: Digest, rollup: RollupId) -> bool:
        return self.get_deadline(bundle_id) is not None

    def is_suspended(self, rollup: RollupId) -> bool:
        return False

    def has_referenced_legs(self, bundle_id: Digest, rollup: RollupId) -> bool:
        return False

    def get_active_height(self, rollup: RollupId) -> Height:
        return 0


@pytest.fixture
def state() -> FakeState:
    return FakeState()


@pytest.fixture
def pool(state: FakeState) -> AttestationPool:
    return AttestationPool(GENESIS, VERIFY, state, None, has_lane=True)


def test_A9_threshold_of_matching_votes_forms_a_valid_certificate(pool: AttestationPool) -> None:
    attestation = make_verdict("b")
    pool.on_votes([sign_vote(attestation, 2)])
    assert list(pool.get_candidates()) == []
    pool.on_votes([sign_vote(attestation, 0)])
    (candidate,) = pool.get_candidates()
    checked = check_item(candidate.item, GENESIS.item_rules, VERIFY)
    assert isinstance(checked, ExecutorCertificate)
    assert (checked.attestation, checked.signers) == (attestation, (0, 2))
    assert pool.get_verdicts(name_digest("b"), GAMMA) == [attestation]


def test_A9_differing_votes_do_not_form_a_certificate(pool: AttestationPool) -> None:
    yes, no = make_verdict("b"), make_verdict("b", verdict=Verdict.NO)
    pool.on_votes([sign_vote(yes, 0), sign_vote(no, 1)])
    assert not pool.drain_new_candidates()
    pool.on_votes([sign_vote(yes, 2)])
    assert pool.drain_new_candidates()
    assert pool.get_verdicts(name_digest("b"), GAMMA) == [yes]


def test_A9_repeated_vote_counts_once(pool: AttestationPool) -> None:
    pool.on_votes([sign_vote(make_verdict("b"), 1)] * 3)
    assert list(pool.get_candidates()) == []


@pytest.mark.parametrize(
    "vote",
    [
        replace(sign_vote(make_verdict("b"), 0), signature=INVALID_SIGNATURE),
        replace(sign_vote(make_verdict("b"), 0), executor=1),
        replace(sign_vote(make_verdict("b", DELTA), 0), executor=3),
        replace(sign_vote(make_verdict("b"), 0), attestation=make_verdict("c")),
        replace(sign_vote(make_verdict("b"), 0), attestation=make_verdict("b", 1)),
    ],
)
def test_A9_forged_vote_is_rejected(pool: AttestationPool, vote: ExecutorVote) -> None:
    pool.on_votes([vote])
    assert (pool.counters.rejected, pool.counters.stored) == (1, 0)


def test_A9_votes_on_a_decided_bundle_are_pruned_and_no_longer_verified(
    pool: AttestationPool, state: FakeState
) -> None:
    pool.on_votes(sign_votes(make_verdict("b"), (0, 1)))
    state.decided.add(name_digest("b"))
    pool.on_executed([name_digest("b")])
    pool.on_votes([replace(sign_vote(make_verdict("b"), 2), signature=INVALID_SIGNATURE)])
    assert {size for size, _ in pool.get_bounds().values()} == {0}
    assert pool.counters.rejected == 0


def test_A9_certificate_without_effect_is_not_a_candidate(pool: AttestationPool, state: FakeState) -> None:
    attestation = make_verdict("b")
    pool.on_votes(sign_votes(attestation, (0, 1)))
    state.stale.add(attestation.digest)
    assert list(pool.get_candidates()) == []


def test_A14_vote_beyond_the_per_bundle_limit_replaces_the_oldest(pool: AttestationPool) -> None:
    variants = [make_verdict("b", assumption=name_digest(str(number))) for number in range(MAX_VOTES_PER_BUNDLE + 1)]
    pool.on_votes([sign_vote(variant, 0) for variant in variants])
    assert pool.counters.replaced == 1
    assert pool.get_bounds()["votes_per_bundle_and_executor"] == (MAX_VOTES_PER_BUNDLE, MAX_VOTES_PER_BUNDLE)
    pool.on_votes([sign_vote(variants[0], 1)])
    assert not pool.drain_new_candidates()
    pool.on_votes([sign_vote(variants[-1], 1)])
    assert pool.drain_new_candidates()


def test_A14_certificate_is_a_candidate_only_while_it_matches_enough_latest_votes(pool: AttestationPool) -> None:
    first, second = (make_verdict("b", assumption=name_digest(name)) for name in ("1", "2"))
    pool.on_votes([*sign_votes(first, (0, 1)), *sign_votes(second, (0, 1))])
    (candidate,) = pool.get_candidates()
    assert check_item(candidate.item, GENESIS.item_rules, VERIFY) == make_executor_certificate(
        sign_votes(second, (0, 1))
    )
    pool.on_votes(sign_votes(first, (1,)))
    assert list(pool.get_candidates()) == []
    pool.on_votes(sign_votes(first, (0,)))
    assert len(list(pool.get_candidates())) == 1
    assert pool.get_verdicts(name_digest("b"), GAMMA) == [first, second]


def test_A14_replayed_votes_do_not_hide_the_verdict_with_the_confirmed_assumption(
    pool: AttestationPool, state: FakeState
) -> None:
    first, second = (make_verdict("b", assumption=name_digest(name)) for name in ("1", "2"))
    pool.on_votes([*sign_votes(first, (0, 1)), *sign_votes(second, (0, 1))])
    state.confirmed.add(name_digest("b"))
    state.stale.add(first.digest)
    pool.on_votes(sign_votes(first, (0, 1)))
    (candidate,) = pool.get_candidates()
    assert check_item(candidate.item, GENESIS.item_rules, VERIFY) == make_executor_certificate(
        sign_votes(second, (0, 1))
    )
    pool.on_votes([replace(sign_vote(first, 2), signature=INVALID_SIGNATURE)])
    assert pool.counters.rejected == 0


def test_A21_verdict_becomes_urgent_when_only_the_minimum_decision_time_remains(pool: AttestationPool) -> None:
    pool.on_votes([*sign_votes(make_verdict("b"), (0, 1)), *sign_votes(HeartbeatAttestation(DELTA, 11), (0,))])
    assert GENESIS.item_rules.min_decide_within == 6
    assert [candidate.urgent_height for candidate in pool.get_candidates()] == [45, None]


def test_A9_invalid_signature_discards_the_rest_of_the_message(pool: AttestationPool) -> None:
    forged = [
        replace(sign_vote(HeartbeatAttestation(GAMMA, 11 + number), 0), signature=INVALID_SIGNATURE)
        for number in range(800)
    ]
    pool.on_votes([sign_vote(make_verdict("b"), 0), *forged, sign_vote(make_verdict("c"), 0)])
    assert (pool.counters.received, pool.counters.stored, pool.counters.rejected) == (2, 1, 1)
    pool.on_votes([sign_vote(make_verdict("c"), 0)])
    assert pool.counters.stored == 2


def test_A14_verification_budget_is_per_executor_and_resets_each_block(
    pool: AttestationPool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(attestation_pool, "MAX_VERIFIED_PER_EXECUTOR", 3)
    pool.on_votes([sign_vote(make_verdict(f"x{number}"), 0) for number in range(5)])
    assert (pool.counters.stored, pool.counters.postponed) == (3, 2)
    pool.on_votes([sign_vote(make_verdict("x4"), 1)])
    pool.on_executed([])
    pool.on_votes([sign_vote(make_verdict("x4"), 0)])
    assert pool.drain_new_candidates()


def test_A14_early_votes_are_verified_only_once_their_bundle_waits(
    pool: AttestationPool, state: FakeState, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(early_votes, "MAX_EARLY_WEIGHT", 16)
    flood = [f"x{number}" for number in range(20)]
    state.unknown.update(map(name_digest, ("b", *flood)))
    pool.on_votes([sign_vote(make_verdict(name, DELTA), 0) for name in flood])
    pool.on_votes(sign_votes(make_verdict("b"), (0, 1)))
    assert (pool.counters.stored, pool.counters.postponed) == (0, 10)
    state.unknown.remove(name_digest("b"))
    pool.on_executed([], [name_digest("b")])
    assert (pool.counters.stored, len(pool.drain_new_candidates())) == (2, 1)


def test_A14_one_bundle_allows_a_fixed_number_of_checks(pool: AttestationPool, state: FakeState) -> None:
    for expected in (16, 18):
        for number in range(20):
            pool.on_votes([sign_vote(make_verdict("b", assumption=name_digest(f"{expected} {number}")), 0)])
            pool.on_executed([])
        assert pool.counters.stored == expected
        state.confirmed.add(name_digest("b"))


def test_A14_one_height_allows_one_check_of_roots(pool: AttestationPool) -> None:
    roots = [RootAttestation(GAMMA, height, 0, name_digest(name), bytes(32)) for height in (8, 9, 74) for name in "ab"]
    pool.on_votes(sign_vote(each, 0) for each in roots)
    assert pool.counters.stored == 2


def test_A14_republished_vote_is_evicted_last(pool: AttestationPool, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(attestation_pool, "MAX_VOTES_PER_EXECUTOR", 3)
    for name in ("b", "x1", "x2", "b", "x3"):
        pool.on_votes([sign_vote(make_verdict(name), 0)])
    pool.on_votes([sign_vote(make_verdict("b"), 1)])
    assert pool.drain_new_candidates()


def test_A14_output_limit_evicts_only_the_same_executors_votes(
    pool: AttestationPool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(attestation_pool, "MAX_OUTPUTS_PER_EXECUTOR", 100)
    wide = [replace(make_verdict(name), outputs=tuple((0, f"n{i:02}", 1) for i in range(40))) for name in "abcd"]
    pool.on_votes([sign_vote(make_verdict("small"), 1), *[sign_vote(attestation, 0) for attestation in wide]])
    assert pool.get_bounds()["outputs_per_executor"] == (80, 100)
    assert (pool.counters.evicted, pool.get_bounds()["attestations"][0]) == (2, 3)
    pool.on_executed([attestation.bundle_id for attestation in wide])
    assert pool.get_bounds()["outputs_per_executor"][0] == 0


@pytest.mark.parametrize(("verdict", "changes_prediction"), [(Verdict.YES, False), (Verdict.NO, True)])
def test_A14_no_verdict_changes_predictions_but_a_plain_yes_does_not(
    pool: AttestationPool, verdict: Verdict, changes_prediction: bool
) -> None:
    pool.on_votes(sign_votes(make_verdict("b", verdict=verdict), (0, 1)))
    assert pool.pop_prediction_changed() is changes_prediction
    assert not pool.pop_prediction_changed()


def test_A14_flooding_executor_evicts_only_its_own_votes(
    pool: AttestationPool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(attestation_pool, "MAX_VOTES_PER_EXECUTOR", 4)
    pool.on_votes([sign_vote(make_verdict("b"), 1)])
    pool.on_votes([sign_vote(make_verdict(f"x{number}"), 0) for number in range(9)])
    assert pool.counters.evicted == 5
    assert pool.get_bounds()["votes_per_executor"][0] == 4
    assert pool.get_bounds()["attestations"][0] == 5
    pool.on_votes([sign_vote(make_verdict("b"), 2)])
    assert pool.drain_new_candidates()


def test_A13_expired_heartbeat_votes_are_pruned_and_ignored(pool: AttestationPool, state: FakeState) -> None:
    pool.on_votes([sign_vote(HeartbeatAttestation(GAMMA, 9), 0), sign_vote(HeartbeatAttestation(DELTA, 70), 0)])
    state.height = 73
    pool.on_executed([])
    pool.on_votes([sign_vote(HeartbeatAttestation(GAMMA, 9), 1)])
    assert [candidate.subject for candidate in pool.get_candidates()] == [HeartbeatAttestation(DELTA, 70).digest]
    assert pool.get_bounds()["attestations"][0] == 1


def test_A11_only_the_latest_certified_roots_are_a_candidate(pool: AttestationPool) -> None:
    roots = [RootAttestation(GAMMA, height, height, bytes(32), bytes(32)) for height in (8, 9, 7)]
    for root in roots:
        pool.on_votes(sign_votes(root, (0, 1)))
    assert [candidate.subject for candidate in pool.get_candidates()] == [roots[1].digest]


def test_executor_without_a_lane_verifies_only_votes_that_can_change_its_predictions(state: FakeState) -> None:
    pool = AttestationPool(GENESIS, VERIFY, state, GAMMA, has_lane=False)
    pool.on_votes([sign_vote(make_verdict("b", verdict=Verdict.NO), 0), sign_vote(make_verdict("b", DELTA), 0)])
    assert pool.counters.stored == 0
    pool.on_votes([sign_vote(make_verdict("b", DELTA, verdict=Verdict.NO), 0)])
    assert len(pool.get_verdicts(name_digest("b"), DELTA)) == 1


def test_W5_vote_of_an_unbonded_seat_does_not_enter_a_certificate(state: FakeState, pool: AttestationPool) -> None:
    state.unbonded.add(0)
    pool.on_votes(sign_votes(make_verdict("bundle"), range(3)))
    assert [decode_certificate_item(each.item).signers for each in pool.get_candidates()] == [(1, 2)]
