"""A validator certifies the verdicts on which enough executors agree, despite forgeries, replays and floods.

Rollup gamma needs two of three executors for a certificate.
"""

from collections.abc import Iterable
from dataclasses import replace

import pytest

from sequencer.execution.atomicity.pending_record import MAX_CERTIFICATES_PER_PARTICIPANT
from sequencer.execution.engine.startup import copy_engine, start_engine
from sequencer.protocol.chain.kinds import MAX_EXECUTORS
from sequencer.protocol.items.attestation import (
    MAX_LISTED_VERDICTS,
    BundleVerdict,
    ExecutorCertificate,
    ExecutorVote,
    Verdict,
    compute_assumption,
    make_executor_certificate,
)
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.parameters import MAX_ITEM_BYTES
from sequencer.replica.executors import attestation_exchange, future_lists, report_pool, verdict_pool
from sequencer.replica.executors.verdict_lists import INITIAL_ALLOWANCE, MAX_SHARED_OUTPUTS
from sequencer.testing.byzantine.executors import invert
from tests.support.core.committee import INVALID_SIGNATURE
from tests.support.core.executors import (
    ALPHA,
    DELTA,
    EMPTY_ASSUMPTION,
    GAMMA,
    GENESIS,
    LogHarness,
    make_list,
    put,
    sign_vote,
)
from tests.support.core.vote_receiver import VoteReceiver


class Queue(VoteReceiver):
    """A validator, and the true verdicts on two conflicting bundles that `order` puts into block 1."""

    def __init__(self) -> None:
        self.engine = start_engine(GENESIS)
        super().__init__(self.engine)
        self.chain = LogHarness(self.engine)
        self._bundles = [self.chain.sign(put(GAMMA, "x")) for _ in range(2)]
        self.first = BundleVerdict(GAMMA, self._bundles[0].id, Verdict.YES, "", (), EMPTY_ASSUMPTION)
        assumption = compute_assumption([(self.first.bundle_id, Status.COMMIT, EMPTY_ASSUMPTION)], ())
        self.second = BundleVerdict(GAMMA, self._bundles[1].id, Verdict.YES, "", (), assumption)

    def order(self) -> list[ExecutorCertificate]:
        return self.on_block(self.chain.order(*self._bundles))

    def execute(self, *certificates: ExecutorCertificate, step_ms: int = 1) -> list[ExecutorCertificate]:
        return self.on_block(self.chain.add(*(certificate.item_bytes for certificate in certificates), step_ms=step_ms))

    def guess(self, number: int) -> BundleVerdict:
        """Return a verdict on the second bundle under a wrong assumption."""
        return replace(self.second, assumption=number.to_bytes(32))


def sign(seats: Iterable[int], *verdicts: BundleVerdict, revision: int = 0) -> list[ExecutorVote]:
    return [sign_vote(make_list(*verdicts, revision=revision), seat) for seat in seats]


@pytest.fixture
def queue() -> Queue:
    created = Queue()
    created.order()
    return created


def test_A9_threshold_of_equal_lists_decides_a_block_with_one_certificate(queue: Queue) -> None:
    assert queue.receive(*sign([2, 2], queue.first, queue.second)) == []
    (certificate,) = queue.receive(*sign([0], queue.first, queue.second))
    assert (certificate.signers, certificate.differences) == ((0, 2), ())
    assert queue.execute(certificate) == []
    assert not queue.engine.state.latest.pending
    queue.receive(*sign([1], queue.first, queue.second))
    assert queue.verified == 2
    assert {size for size, _ in queue.exchange.get_bounds().values()} == {0}


def test_A9_opposite_verdicts_form_no_certificate(queue: Queue) -> None:
    assert queue.receive(*sign([0], queue.first), *sign([1], invert(queue.first))) == []


def test_A14g_executors_that_were_each_told_something_else_certify_their_final_verdict(queue: Queue) -> None:
    votes = [vote for seat in range(3) for vote in sign([seat], queue.first, queue.guess(seat), revision=seat)]
    (certificate,) = queue.receive(*votes)
    assert certificate.verdicts == (queue.first,)


def test_A14g_verdicts_on_which_different_seats_agree_are_certified_one_after_the_other(queue: Queue) -> None:
    votes = sign([0], queue.second) + sign([1], queue.first, queue.second) + sign([2], queue.first)
    (first,) = queue.receive(*votes)
    (second,) = queue.execute(first)
    assert (first.verdicts, second.verdicts) == ((queue.first,), (queue.second,))


def test_A14f_replayed_list_is_not_verified_and_replaces_nothing(queue: Queue) -> None:
    queue.receive(*sign([0], queue.first, queue.second, revision=1), *sign([0], queue.first, queue.guess(0)))
    (certificate,) = queue.receive(*sign([1], queue.first, queue.second))
    assert (certificate.verdicts, queue.verified) == ((queue.first, queue.second), 2)


def test_A14f_allowance_bounds_the_checks_of_one_seat_and_grows_with_each_tick(queue: Queue) -> None:
    flood = [vote for number in range(100) for vote in sign([0], queue.guess(number), revision=number)]
    queue.receive(*flood)
    assert queue.verified == INITIAL_ALLOWANCE
    queue.execute(step_ms=GENESIS.parameters.idle_ms)
    queue.receive(*flood)
    assert queue.verified == INITIAL_ALLOWANCE + 1


def test_A14f_final_verdict_is_taken_once_beyond_the_allowance_and_after_a_restart(queue: Queue) -> None:
    for number in range(100):
        queue.receive(*sign([0], queue.guess(number), revision=number))
    for number in range(10):
        queue.receive(*sign([0], queue.first, queue.guess(number)))
    assert queue.verified == INITIAL_ALLOWANCE + 1
    (certificate,) = queue.receive(*sign([1], queue.first))
    assert certificate.verdicts == (queue.first,)


def test_A9d_verdict_that_replayed_certificates_evict_is_included_again(queue: Queue) -> None:
    (certificate,) = queue.receive(*sign([0, 1], queue.second, revision=9))
    guesses = map(queue.guess, range(MAX_CERTIFICATES_PER_PARTICIPANT))
    replayed = [make_executor_certificate(sign([0, 1], guess)) for guess in guesses]
    assert queue.execute(certificate, *replayed) == [certificate]
    queue.execute(certificate)
    queue.chain.certify(queue.first)
    assert not queue.engine.state.latest.pending


def test_A14h_resent_list_does_not_repeat_a_certificate_that_is_under_way(queue: Queue) -> None:
    (carried,) = queue.receive(*sign([0, 1], queue.first))
    queue.receive(*sign([1, 2], queue.first, revision=1))
    assert queue.list_missing(carried) == []
    queue.receive(*sign([1, 2], queue.first, queue.second, revision=2))
    (certificate,) = queue.list_missing(carried)
    assert certificate.verdicts == (queue.second,)


def remove_first_bond(monkeypatch: pytest.MonkeyPatch) -> None:
    for module in (attestation_exchange, report_pool, verdict_pool):
        monkeypatch.setattr(module, "lacks_bond", lambda state, rollup, seat: seat == 0)


def test_A14h_carried_certificate_that_lacks_a_bond_does_not_suppress_a_valid_one(
    queue: Queue, monkeypatch: pytest.MonkeyPatch
) -> None:
    remove_first_bond(monkeypatch)
    (valid,) = queue.receive(*sign([1, 2], queue.first))
    assert queue.list_missing(make_executor_certificate(sign([0, 1], queue.first))) == [valid]


def test_A14h_rollup_with_many_certificates_does_not_crowd_out_a_later_one_of_another_rollup(queue: Queue) -> None:
    for number, rollup in enumerate((GAMMA, GAMMA, GAMMA, DELTA)):
        bundle = queue.chain.sign(put(rollup, f"k{number}"))
        queue.on_block(queue.chain.order(bundle))
        yes = BundleVerdict(rollup, bundle.id, Verdict.YES, "", (), EMPTY_ASSUMPTION)
        signed = make_list(yes, height=queue.engine.state.height)
        threshold = GENESIS.item_rules.executor_sets[rollup].threshold
        queue.receive(*(sign_vote(signed, seat) for seat in range(threshold)))
    rollups = [certificate.attestation.rollup for certificate in queue.list_missing()]
    assert len(rollups) == 4
    assert DELTA in rollups[:2]


def test_A14k_list_with_a_foreign_bundle_or_an_unreferenced_output_is_not_verified(queue: Queue) -> None:
    queue.receive(*sign([0], queue.first, replace(queue.second, bundle_id=bytes(32))))
    queue.receive(*sign([0], replace(queue.first, outputs=((0, "value", 1),))))
    queue.receive(*sign([0], replace(queue.first, rollup=DELTA)))
    queue.receive(sign_vote(replace(make_list(queue.first), group=2), 0))
    assert queue.verified == 0


def test_A9_forged_vote_discards_the_rest_of_its_message_and_uses_no_allowance(queue: Queue) -> None:
    (vote,) = sign([0], queue.first, revision=9)
    forgeries = [
        replace(vote, signature=INVALID_SIGNATURE),
        replace(vote, executor=1),
        replace(vote, executor=3),
        replace(vote, attestation=make_list(queue.first, revision=10)),
        replace(vote, attestation=make_list(replace(queue.first, rollup=ALPHA))),
    ]
    for forged in forgeries:
        assert queue.receive(forged, *sign([0, 1], queue.second)) == []
    assert queue.receive(*sign([0, 1], queue.second))


def test_A14k_early_lists_survive_a_flood_and_are_verified_only_after_their_block(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(future_lists, "MAX_FUTURE_WEIGHT", 16)
    queue = Queue()
    for number in range(20):
        queue.receive(*sign([0], replace(queue.guess(number), rollup=DELTA)))
    queue.receive(*sign([0, 1], queue.first))
    assert (queue.verified, queue.exchange.get_counters()["executor_votes_postponed"]) == (0, 10)
    assert len(queue.order()) == 1
    assert queue.verified == 2


def test_R1_restarted_validator_takes_the_lists_of_earlier_blocks(queue: Queue) -> None:
    assert VoteReceiver(copy_engine(queue.engine)).receive(*sign([0, 1], queue.first, revision=5))


def test_W5_list_of_a_seat_that_has_lost_its_bond_enters_no_certificate(
    queue: Queue, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue.receive(*sign([0], queue.first))
    remove_first_bond(monkeypatch)
    (certificate,) = queue.receive(*sign([1, 2], queue.first))
    assert certificate.signers == (1, 2)


@pytest.mark.parametrize("shown", [1, MAX_LISTED_VERDICTS])
def test_A14_certificate_of_the_largest_lists_fits_into_an_item(shown: int) -> None:
    outputs = tuple((15, f"n{number:031}", 2**64 - 1) for number in range(MAX_SHARED_OUTPUTS))
    ids = [number.to_bytes(32) for number in range(MAX_LISTED_VERDICTS)]
    verdicts = [BundleVerdict(2**32 - 1, bundle_id, Verdict.YES, "", outputs, bundle_id) for bundle_id in ids]
    certificate = make_executor_certificate(sign(range(MAX_EXECUTORS // 2), *verdicts))
    assert len(certificate.select(ids[:shown]).item_bytes) <= MAX_ITEM_BYTES
