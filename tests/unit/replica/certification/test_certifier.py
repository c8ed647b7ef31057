"""Validators sign commitments, assemble certificates and stop signing if their results diverge."""

from dataclasses import replace
from itertools import pairwise

import pytest

from sequencer.node.store.vote_log import MAX_CARRIED_PER_KIND, MAX_FILE_RECORDS
from sequencer.protocol.chain.commitment import Commitment, CommitmentCertificate, CommitmentVote
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import InvariantViolation, PeerError
from sequencer.protocol.host import effects as out
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.primitives import Digest
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.replica.certification import certifier
from sequencer.replica.certification.certifier import (
    MAX_HEIGHTS_AHEAD,
    MAX_OPEN_HEIGHTS,
    MAX_RESENT_VOTES,
    SPAN_HEIGHTS,
    CommitmentCertifier,
)
from tests.support.core.committee import (
    INVALID_SIGNATURE,
    PARAMETERS,
    VERIFY,
    SigningCommittee,
    make_signer,
    name_digest,
)

GROUP = SigningCommittee()


def make_executed(height: int, is_signed_height: bool = True, label: str = "") -> ExecutedBlock:
    """Return an executed block. Different labels give different commitments at one height."""
    header = replace(GROUP.root, height=height, view=height)
    root = name_digest(f"{height} {label}")
    roots = (ZERO_DIGEST, root, root, root, root, root)
    commitment = Commitment(GROUP.network_id, 0, height, header.digest, header.time_ms, *roots)
    return ExecutedBlock(
        header=header,
        commitment=commitment,
        is_signed_height=is_signed_height,
        results=(),
        outcomes=(),
        namespaces=(),
        exec_entries=(),
    )


def get_digest(height: int, label: str = "") -> Digest:
    return make_executed(height, label=label).commitment.digest


class CertifierHarness:
    """Validator 0's certifier. `effects` holds the effects of the latest call."""

    def __init__(
        self,
        logged: dict[int, Digest] | None = None,
        is_signing: bool = True,
        certificate: CommitmentCertificate | None = None,
    ) -> None:
        self.core = CommitmentCertifier(
            GROUP.network_id,
            GROUP.committee,
            PARAMETERS,
            0,
            make_signer(0) if is_signing else None,
            VERIFY,
            certificate,
            dict(logged or {}),
        )
        self.effects: list[out.Effect] = []

    def execute(self, *heights: int, is_signed_height: bool = True, label: str = "") -> CertifierHarness:
        for height in heights:
            self.core.on_executed(make_executed(height, is_signed_height, label))
        return self.drain()

    def vote(self, peer: int, height: int, label: str = "") -> CertifierHarness:
        self.core.on_vote(peer, GROUP.commitment_vote(peer, height, get_digest(height, label)))
        return self.drain()

    def certificate(self, certificate: CommitmentCertificate) -> CertifierHarness:
        self.core.on_certificate(certificate)
        return self.drain()

    def drain(self) -> CertifierHarness:
        self.effects = self.core.output.effects.drain()
        return self

    @property
    def voted(self) -> list[int]:
        return [
            e.message.height
            for e in self.effects
            if isinstance(e, out.Broadcast) and isinstance(e.message, CommitmentVote)
        ]

    @property
    def stored(self) -> list[int]:
        return [e.certificate.height for e in self.effects if isinstance(e, out.StoreCommitmentCertificate)]


def test_member_is_missing_unless_it_has_voted_for_a_recent_local_commitment() -> None:
    _, first, second, third = (validator.name for validator in GROUP.committee.validators)
    harness = CertifierHarness()
    assert harness.core.list_missing_voters() == ()
    harness.execute(1).vote(1, 1).vote(2, 1, "diverged")
    assert harness.core.list_missing_voters() == (second, third)
    latest = 1 + MAX_RESENT_VOTES
    harness.execute(*range(2, latest + 1)).vote(3, latest)
    assert harness.core.list_missing_voters() == (first, second)
    harness.vote(1, latest)
    assert harness.core.list_missing_voters() == ()


def test_E2b_signed_height_vote_is_persisted_before_it_is_broadcast() -> None:
    effects = CertifierHarness().execute(1).effects
    assert [type(effect) for effect in effects] == [out.PersistVote, out.Broadcast]
    assert isinstance(effects[0], out.PersistVote)
    assert effects[0].record == replace(effects[0].record, kind=RecordKind.COMMITMENT, number=1, digest=get_digest(1))


def test_E2_block_that_is_not_a_signed_height_is_not_signed() -> None:
    assert CertifierHarness().execute(1, is_signed_height=False).effects == []


def test_E2_quorum_of_votes_forms_a_certificate() -> None:
    harness = CertifierHarness().execute(1)
    before = harness.vote(1, 1).stored
    assert (before, harness.vote(2, 1).stored, harness.core.certified_height) == ([], [1], 1)


def test_E2_votes_received_before_execution_count() -> None:
    harness = CertifierHarness().vote(1, 1).vote(2, 1)
    assert harness.execute(1).stored == [1]


def test_E2_votes_for_different_commitments_are_counted_separately() -> None:
    assert CertifierHarness().execute(1).vote(1, 1, "x").vote(2, 1).stored == []


def test_C1_invalid_signature_bans_its_sender_and_does_not_count() -> None:
    harness = CertifierHarness().execute(1).vote(1, 1)
    harness.core.on_vote(2, replace(GROUP.commitment_vote(2, 1, get_digest(1)), signature=INVALID_SIGNATURE))
    effects = harness.drain().effects
    assert ([e.peer for e in effects if isinstance(e, out.BanPeer)], harness.stored) == ([2], [])
    assert harness.vote(3, 1).stored == [1]


@pytest.mark.parametrize(
    "certificate",
    [
        GROUP.commitment_certificate(1, get_digest(1), (0, 1)),
        replace(GROUP.commitment_certificate(1, get_digest(1)), height=2),
        replace(GROUP.commitment_certificate(1, get_digest(1)), epoch=1),
    ],
)
def test_E2_invalid_certificate_is_rejected(certificate: CommitmentCertificate) -> None:
    harness = CertifierHarness().execute(1)
    with pytest.raises(PeerError):
        harness.certificate(certificate)
    assert (harness.core.certificate, harness.drain().effects) == (None, [])


def test_E2c_certificate_for_a_different_result_raises_the_alarm_and_stops_signing() -> None:
    harness = CertifierHarness().execute(1).certificate(GROUP.commitment_certificate(1, get_digest(1, "x"), (1, 2, 3)))
    alarms = [e for e in harness.effects if isinstance(e, out.RaiseAlarm)]
    assert (len(alarms), harness.core.certificate, harness.execute(2).effects) == (1, None, [])


def test_E2c_only_the_first_divergent_height_raises_the_alarm() -> None:
    first, second = (GROUP.commitment_certificate(height, get_digest(height, "x"), (1, 2, 3)) for height in (1, 2))
    harness = CertifierHarness().execute(1, 2).certificate(first)
    alarm = harness.core.alarm
    assert (harness.certificate(second).effects, harness.core.alarm) == ([], alarm)


def test_E2c_early_certificate_is_compared_when_its_height_is_executed() -> None:
    harness = CertifierHarness().certificate(GROUP.commitment_certificate(2, get_digest(2, "x"), (1, 2, 3)))
    harness.execute(1)
    assert harness.core.alarm is None
    harness.execute(2)
    assert harness.core.alarm is not None


def test_E2c_stored_certificate_is_compared_with_the_replayed_block() -> None:
    harness = CertifierHarness(certificate=GROUP.commitment_certificate(1, get_digest(1, "x")))
    harness.core.on_replayed(make_executed(1))
    harness.core.start()
    assert harness.core.alarm is not None


def test_E2_votes_below_the_certified_height_are_ignored() -> None:
    harness = CertifierHarness().execute(1, 2, 3).certificate(GROUP.commitment_certificate(3, get_digest(3), (1, 2, 3)))
    assert (harness.vote(1, 2).vote(2, 2).effects, harness.core.certified_height) == ([], 3)


@pytest.mark.parametrize("certified", [1, 2])
def test_E2_recently_certified_signed_height_is_still_signed(certified: int) -> None:
    """A peer from which a Byzantine signer withheld its vote needs this one for a quorum."""
    harness = CertifierHarness().certificate(GROUP.commitment_certificate(certified, get_digest(certified), (1, 2, 3)))
    assert (harness.execute(1).voted, harness.stored) == ([1], [])
    assert [type(effect) for effect in harness.effects] == [out.PersistVote, out.Broadcast]


def test_E2_signed_height_far_below_the_certified_height_is_not_signed() -> None:
    harness = CertifierHarness().certificate(GROUP.commitment_certificate(100, get_digest(100), (1, 2, 3)))
    assert harness.execute(*range(1, 102)).voted == list(range(101 - PARAMETERS.max_delivery_lag, 102))


def test_E2d_halt_starts_after_32_uncertified_signed_heights_and_ends_with_a_certificate() -> None:
    harness = CertifierHarness().execute(*range(1, 32))
    before = harness.core.is_halted
    during = harness.execute(32).core.is_halted
    harness.certificate(GROUP.commitment_certificate(30, get_digest(30), (1, 2, 3)))
    assert (before, during, harness.core.is_halted) == (False, True, False)


# Restarts and reconnections


def test_X6_logged_vote_is_rebroadcast_after_a_restart_without_a_new_record() -> None:
    harness = CertifierHarness(logged={1: get_digest(1)})
    harness.core.on_replayed(make_executed(1))
    harness.core.start()
    assert (harness.drain().voted, [type(e) for e in harness.effects]) == ([1], [out.Broadcast])


def test_X6_replayed_block_that_contradicts_the_vote_log_stops_the_node() -> None:
    with pytest.raises(InvariantViolation):
        CertifierHarness(logged={1: get_digest(1, "x")}).core.on_replayed(make_executed(1))


def test_X6_resynced_block_that_contradicts_the_vote_log_stops_the_node() -> None:
    with pytest.raises(InvariantViolation):
        CertifierHarness(logged={1: get_digest(1, "x")}).execute(1)


def test_X6_resynced_block_is_compared_with_the_vote_log_even_below_a_certificate() -> None:
    harness = CertifierHarness(logged={1: get_digest(1, "x")})
    harness.certificate(GROUP.commitment_certificate(3, get_digest(3), (1, 2, 3)))
    with pytest.raises(InvariantViolation):
        harness.execute(1)


def test_D1_observer_assembles_certificates_without_signing() -> None:
    harness = CertifierHarness(is_signing=False).execute(1)
    assert harness.effects == []
    assert harness.vote(1, 1).vote(2, 1).vote(3, 1).stored == [1]


def test_F5_reconnected_peer_gets_the_certificate_and_the_latest_uncertified_votes() -> None:
    harness = (
        CertifierHarness().execute(*range(1, 21)).certificate(GROUP.commitment_certificate(2, get_digest(2), (1, 2, 3)))
    )
    harness.core.send_recent(3)
    messages = [e.message for e in harness.drain().effects if isinstance(e, out.Send) and e.peer == 3]
    assert isinstance(messages[0], CommitmentCertificate)
    assert [m.height for m in messages[1:] if isinstance(m, CommitmentVote)] == list(range(21 - MAX_RESENT_VOTES, 21))


def test_F5_vote_whose_digest_was_pruned_is_not_resent(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(certifier, "MAX_OWN_DIGESTS", 50)
    harness = CertifierHarness().execute(1).execute(*range(2, 60), is_signed_height=False).execute(60)
    harness.core.send_recent(3)
    sent = [effect.message for effect in harness.drain().effects if isinstance(effect, out.Send)]
    assert [message.height for message in sent if isinstance(message, CommitmentVote)] == [60]


# Limits


def test_I11_votes_far_above_the_executed_height_are_ignored() -> None:
    harness = CertifierHarness().execute(1)
    for peer in (1, 2, 3):
        harness.vote(peer, 2 + MAX_HEIGHTS_AHEAD)
    assert harness.core.certificate is None


@pytest.mark.parametrize("flooded", [range(400, 464), range(2, 66), range(2, 510)], ids=["far", "near", "all"])
def test_E2_vote_flood_from_one_validator_does_not_prevent_certification(flooded: range) -> None:
    harness = CertifierHarness().execute(1)
    for height in flooded:
        harness.vote(3, height, "x")
    harness.execute(*range(2, 101))
    for peer in (1, 2):
        harness.vote(peer, 100)
    assert harness.core.certified_height == 100


def test_E2_every_span_of_heights_is_certified_after_a_long_stall() -> None:
    harness = CertifierHarness()
    heights = range(1, 5 * SPAN_HEIGHTS, 16)
    for height in heights:
        harness.execute(height).vote(1, height)
    certified = [harness.vote(2, height).core.certified_height for height in heights]
    assert max(above - below for below, above in pairwise([0, *certified, heights[-1]])) <= SPAN_HEIGHTS + 16
    assert certified[-1] == heights[-1]


def test_E2_latest_vote_survives_eviction_after_a_very_long_stall() -> None:
    harness = CertifierHarness()
    height = 1
    for height in range(1, 70 * SPAN_HEIGHTS, 64):
        harness.execute(height).vote(1, height)
    harness.execute(height + 64).vote(1, height + 64)
    assert harness.vote(2, height + 64).core.certified_height == height + 64


def test_E2_stored_votes_are_limited_per_signer() -> None:
    harness = CertifierHarness().execute(1)
    for height in range(2, 500):
        harness.vote(3, height, "x")
    assert [len(votes) for votes in harness.core._votes] == [1, 0, 0, MAX_OPEN_HEIGHTS]


def test_I11_E2d_uncertified_heights_stay_bounded_during_a_halt() -> None:
    harness = CertifierHarness().execute(*range(1, 3 * PARAMETERS.max_uncertified_commitments))
    assert harness.core.is_halted
    assert len(harness.core._uncertified) == PARAMETERS.max_uncertified_commitments


def test_I11_signed_digests_are_pruned_with_their_heights(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(certifier, "MAX_OWN_DIGESTS", 50)
    harness = CertifierHarness(logged={1: get_digest(1), 2: get_digest(2)}).execute(*range(3, 200))
    assert harness.core.get_bounds()["commitments_logged"][0] == 2 + 50


def test_I11_digests_loaded_from_the_vote_log_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(certifier, "MAX_LOGGED_DIGESTS", 50)
    harness = CertifierHarness(logged={height: get_digest(height) for height in range(1, 200)})
    assert harness.core.get_bounds()["commitments_logged"] == (50, 50)


def test_I11_signed_digest_limit_matches_the_vote_log_limits() -> None:
    """Consensus cannot import the store, so this test keeps the constants consistent."""
    assert certifier.MAX_LOGGED_DIGESTS == certifier.MAX_OWN_DIGESTS + MAX_CARRIED_PER_KIND + MAX_FILE_RECORDS


@pytest.mark.parametrize(("label", "voted"), [("", [2]), ("other", [])])
def test_E2_only_a_certifier_without_an_alarm_gets_its_key_back_in_a_new_epoch(label: str, voted: list[int]) -> None:
    harness = CertifierHarness().execute(1)
    for peer in (1, 2, 3):
        harness.vote(peer, 1, label)
    harness.core.start_epoch(GROUP.committee, 0, make_signer(0), 1)
    assert harness.execute(2).voted == voted
