"""Vote counting, certificate validation, view changes and finalization (C1-C4, G4)."""

from __future__ import annotations

from dataclasses import replace

import pytest

from sequencer.protocol.chain.vote import Certificate, Vote
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.effects import BanPeer, RaiseAlarm
from sequencer.protocol.host.peer_messages import BlockHeaders, GetBlockHeaders
from sequencer.protocol.signing import encode_signers
from tests.support.core.consensus import (
    CONFLICTING,
    FINALIZE,
    FIRST,
    NOTARIZE,
    NULLIFY,
    at,
    certify,
    find_broadcast,
    find_sent,
    leader_of,
    make_header,
    make_non_leader,
    propose,
    sign_vote,
)


def test_C1_C3_view_advances_on_a_quorum_of_votes_and_not_before() -> None:
    node = make_non_leader()
    first, second, third = node.others
    node.notarize_by((first, second), FIRST)
    assert node.core.view == 1
    node.notarize_by((third,), FIRST)
    assert node.core.view == 2


def test_C1_forged_vote_that_would_complete_a_quorum_bans_its_sender() -> None:
    node = make_non_leader()
    first, second, third = node.others
    node.notarize_by((first, second), FIRST)
    node.core.on_vote(third, replace(sign_vote(third, NOTARIZE, 1, FIRST.digest), signature=bytes(64)), at(1))
    assert [e.peer for e in node.drain() if isinstance(e, BanPeer)] == [third]
    assert node.core.view == 1


def test_C1_votes_for_different_blocks_do_not_form_a_quorum() -> None:
    node = make_non_leader()
    first, second, third = node.others
    node.notarize_by((first, second), FIRST)
    node.notarize_by((third,), CONFLICTING)
    assert node.core.view == 1


@pytest.mark.parametrize(
    "certificate",
    [
        certify(NOTARIZE, 1, FIRST.digest, (0, 1)),
        replace(certify(NOTARIZE, 1, FIRST.digest), signer_bitmap=encode_signers((0, 1, 1))),
        replace(certify(NOTARIZE, 1, FIRST.digest), signatures=certify(NOTARIZE, 1, FIRST.digest).signatures[::-1]),
        replace(certify(NOTARIZE, 1, FIRST.digest), epoch=1),
        replace(certify(NOTARIZE, 1, FIRST.digest), view=2),
        replace(certify(NOTARIZE, 1, FIRST.digest), kind=FINALIZE),
        replace(certify(NOTARIZE, 1, FIRST.digest), digest=CONFLICTING.digest),
        replace(certify(NOTARIZE, 1, FIRST.digest), signer_bitmap=encode_signers((0, 1, 7))),
    ],
    ids=["no quorum", "signer twice", "unsorted", "epoch", "view", "kind", "digest", "no member"],
)
def test_C2_G1_G2_I7_invalid_certificate_raises_peer_error(certificate: Certificate) -> None:
    node = make_non_leader()
    with pytest.raises(PeerError):
        node.core.on_certificate(certificate, at(1))
    assert node.core.view == 1


def test_C2_I2_two_notarizations_from_different_quorums_stop_signing() -> None:
    node = make_non_leader()
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(1))
    node.drain()
    node.core.on_certificate(certify(NOTARIZE, 1, CONFLICTING.digest, (1, 2, 3)), at(2))
    assert [e for e in node.drain() if isinstance(e, RaiseAlarm)] != []
    node.core.on_timer(at(10_000))
    assert node.drain_votes() == []


def test_C2_C4_missing_certified_header_is_fetched_from_the_signers() -> None:
    node = make_non_leader()
    signers = tuple(node.others)
    node.core.on_certificate(certify(FINALIZE, 1, FIRST.digest, signers), at(1))
    requests = find_sent(node.drain(), GetBlockHeaders)
    assert requests != []
    assert {peer for peer, _ in requests} <= set(signers)
    assert node.core.output.finalized.drain() == []
    node.core.on_block_headers(BlockHeaders((FIRST,)), at(2))
    assert [entry.header for entry in node.core.output.finalized.drain()] == [FIRST]


def test_C4_finalization_outputs_the_block_and_its_ancestors_in_height_order() -> None:
    node = make_non_leader(1, 2, 3)
    child = make_header(3, FIRST)
    node.core.on_proposal(leader_of(1), propose(FIRST), at(1))
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(2))
    node.core.on_certificate(certify(NULLIFY, 2), at(3))
    node.core.on_proposal(leader_of(3), propose(child), at(4))
    node.core.on_certificate(certify(FINALIZE, 3, child.digest), at(5))
    assert [entry.header.height for entry in node.core.output.finalized.drain()] == [1, 2]


def test_C3_certificates_can_skip_views_but_never_lower_the_view() -> None:
    node = make_non_leader()
    node.core.on_certificate(certify(NULLIFY, 9), at(1))
    assert node.core.view == 10
    node.core.on_certificate(certify(NULLIFY, 4), at(2))
    assert node.core.view == 10


@pytest.mark.parametrize(
    ("first", "second"),
    [
        pytest.param(
            certify(NOTARIZE, 1, FIRST.digest), certify(NOTARIZE, 1, CONFLICTING.digest), id="two notarizations"
        ),
        pytest.param(
            certify(FINALIZE, 1, FIRST.digest), certify(FINALIZE, 1, CONFLICTING.digest), id="two finalizations"
        ),
        pytest.param(
            certify(NOTARIZE, 1, FIRST.digest), certify(FINALIZE, 1, CONFLICTING.digest), id="another block final"
        ),
        pytest.param(certify(NULLIFY, 1), certify(FINALIZE, 1, FIRST.digest), id="nullified, then final"),
        pytest.param(certify(FINALIZE, 1, FIRST.digest), certify(NULLIFY, 1), id="final, then nullified"),
    ],
)
def test_C2_conflicting_certificates_raise_the_alarm_and_stop_signing(first: Certificate, second: Certificate) -> None:
    node = make_non_leader()
    node.core.on_proposal(leader_of(1), propose(FIRST), at(1))
    node.drain()
    node.core.on_certificate(first, at(2))
    node.core.on_certificate(second, at(3))
    alarms = [e for e in node.drain() if isinstance(e, RaiseAlarm)]
    node.core.on_timer(at(60_000))
    assert (len(alarms), find_broadcast(node.drain(), Vote), node.core.get_hello_votes()) == (1, [], ())


def test_C2_view_that_is_notarized_and_nullified_raises_no_alarm() -> None:
    node = make_non_leader()
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(1))
    node.core.on_certificate(certify(NULLIFY, 1), at(2))
    assert node.core.alarm is None


def test_G4_vote_signed_by_another_validator_bans_only_its_sender() -> None:
    node = make_non_leader()
    first, second, third = node.others
    node.core.on_vote(first, sign_vote(second, NOTARIZE, 1, FIRST.digest), at(1))
    node.notarize_by((second, third), FIRST)
    assert {e.peer for e in node.drain() if isinstance(e, BanPeer)} == {first}
