"""A validator certifies a rollup's latest roots, and verifies few reports of each executor."""

import pytest

from sequencer.execution.engine.startup import start_engine
from sequencer.protocol.items.attestation import HeartbeatAttestation, RootAttestation
from sequencer.replica.executors import report_pool
from sequencer.replica.executors.report_pool import RETENTION_HEIGHTS
from tests.support.core.committee import name_digest
from tests.support.core.executors import GAMMA, GENESIS, LogHarness, sign_vote, sign_votes
from tests.support.core.vote_receiver import VoteReceiver


@pytest.fixture
def chain() -> LogHarness:
    log = LogHarness(start_engine(GENESIS))
    for _ in range(10):
        log.add()
    return log


@pytest.fixture
def validator(chain: LogHarness) -> VoteReceiver:
    return VoteReceiver(chain.nodes[0])


def make_roots(height: int, state: str = "a") -> RootAttestation:
    return RootAttestation(GAMMA, height, 0, name_digest(state), bytes(32))


def test_A14k_one_height_allows_one_check_of_roots(validator: VoteReceiver) -> None:
    validator.receive(*(sign_vote(make_roots(height, state), 0) for height in (8, 9, 74) for state in "ab"))
    assert validator.verified == 2


def test_A9_only_equal_roots_form_a_certificate(validator: VoteReceiver) -> None:
    assert validator.receive(sign_vote(make_roots(9), 0), sign_vote(make_roots(9, "b"), 1)) == []
    (certificate,) = validator.receive(sign_vote(make_roots(9), 2))
    assert certificate.signers == (0, 2)


def test_A11_only_the_latest_certified_roots_are_a_candidate(validator: VoteReceiver) -> None:
    (certificate,) = validator.receive(
        *(vote for height in (8, 9, 7) for vote in sign_votes(make_roots(height), (0, 1)))
    )
    assert certificate.attestation == make_roots(9)


def test_A14h_roots_are_left_out_if_the_chain_carries_them_or_a_signer_has_lost_its_bond(
    chain: LogHarness, validator: VoteReceiver, monkeypatch: pytest.MonkeyPatch
) -> None:
    (certificate,) = validator.receive(*sign_votes(make_roots(9), (0, 1)))
    assert validator.list_missing(certificate) == []
    assert validator.list_missing() == [certificate]
    monkeypatch.setattr(report_pool, "lacks_bond", lambda state, rollup, seat: seat == 0)
    assert validator.list_missing() == []


def test_A13_expired_heartbeat_votes_are_pruned_and_ignored(chain: LogHarness, validator: VoteReceiver) -> None:
    validator.receive(sign_vote(HeartbeatAttestation(GAMMA, 10), 0))
    for _ in range(RETENTION_HEIGHTS):
        validator.on_block(chain.add())
    validator.receive(sign_vote(HeartbeatAttestation(GAMMA, 10), 1))
    assert (validator.verified, validator.exchange.get_bounds()["report_heights"][0]) == (1, 0)


@pytest.mark.parametrize(
    ("states", "is_reported"), [("", False), ("a", False), ("aa", False), ("ab", True), ("abc", True)]
)
def test_only_differing_roots_are_a_disagreement_and_a_certificate_ends_it(
    chain: LogHarness, validator: VoteReceiver, states: str, is_reported: bool
) -> None:
    validator.receive(*(sign_vote(make_roots(10, state), seat) for seat, state in enumerate(states)))
    for _ in range(RETENTION_HEIGHTS):
        assert validator.exchange.find_disagreements() == {}
        validator.on_block(chain.add())
    assert validator.exchange.find_disagreements() == ({GAMMA: 10} if is_reported else {})
    (certificate,) = validator.receive(*sign_votes(make_roots(RETENTION_HEIGHTS), (0, 1)))
    validator.on_block(chain.add(certificate.item_bytes))
    assert validator.exchange.find_disagreements() == {}
