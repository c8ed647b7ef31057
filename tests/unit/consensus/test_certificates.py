"""Counting votes, trusting certificates, entering views, finalizing. # C1-C4 G4"""

from __future__ import annotations

from dataclasses import replace

import pytest

from sequencer.errors import PeerError
from sequencer.types.effects import BanPeer, RaiseAlarm
from sequencer.types.peer_messages import BlockHeaders, GetBlockHeaders
from sequencer.types.signing import encode_signers
from sequencer.types.vote import Certificate
from tests.support.consensus import (
    CONFLICTING,
    FINALIZE,
    FIRST,
    NOTARIZE,
    NULLIFY,
    at,
    certify,
    find_sent,
    leader_of,
    make_header,
    make_non_leader,
    propose,
    sign_vote,
)


def test_C1_strong_power_makes_a_certificate_and_weak_power_does_not() -> None:
    """Three of four; the third moves the view. # C1 C3"""
    node = make_non_leader()
    first, second, third = node.others
    node.notarize_by((first, second), FIRST)
    assert node.core.view == 1
    node.notarize_by((third,), FIRST)
    assert node.core.view == 2


def test_C1_wrong_signature_is_found_when_it_would_count_and_bans_its_sender() -> None:
    """Three votes, one forged: no certificate, one ban."""
    node = make_non_leader()
    first, second, third = node.others
    node.notarize_by((first, second), FIRST)
    node.core.on_vote(third, replace(sign_vote(third, NOTARIZE, 1, FIRST.digest), signature=bytes(64)), at(1))
    assert [e.peer for e in node.drain() if isinstance(e, BanPeer)] == [third]
    assert node.core.view == 1


def test_C1_votes_for_two_blocks_do_not_add_up() -> None:
    """Three voters, two digests: nothing."""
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
    ids=["weak", "signer twice", "unsorted", "epoch", "view", "kind", "digest", "no member"],
)
def test_C2_certificate_with_anything_wrong_is_the_peers_error(certificate: Certificate) -> None:
    """Strong power of distinct members over exactly these bytes, or nothing. # C2 G1 G2 I7"""
    node = make_non_leader()
    with pytest.raises(PeerError):
        node.core.on_certificate(certificate, at(1))
    assert node.core.view == 1


def test_C2_contradicting_certificates_stop_all_signing() -> None:
    """Two notarizations of one view: more than F is faulty. # C2 I2"""
    node = make_non_leader()
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(1))
    node.drain()
    node.core.on_certificate(certify(NOTARIZE, 1, CONFLICTING.digest, (1, 2, 3)), at(2))
    assert [e for e in node.drain() if isinstance(e, RaiseAlarm)] != []
    node.core.on_timer(at(10_000))
    assert node.drain_votes() == []


def test_C2_header_that_a_certificate_names_is_fetched_from_its_signers() -> None:
    """A validator that got another proposal, or none, learns the certified one. # C2 C4"""
    node = make_non_leader()
    signers = tuple(node.others)
    node.core.on_certificate(certify(FINALIZE, 1, FIRST.digest, signers), at(1))
    asked = find_sent(node.drain(), GetBlockHeaders)
    assert asked != []
    assert {peer for peer, _ in asked} <= set(signers)
    assert node.core.output.finalized.drain() == []
    node.core.on_block_headers(BlockHeaders((FIRST,)), at(2))
    assert [entry.header for entry in node.core.output.finalized.drain()] == [FIRST]


def test_C4_finalization_hands_out_the_block_and_its_ancestors_by_height() -> None:
    """F(3) makes the blocks of views 1 and 3 final, in order."""
    node = make_non_leader(1, 2, 3)
    child = make_header(3, FIRST)
    node.core.on_proposal(leader_of(1), propose(FIRST), at(1))
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(2))
    node.core.on_certificate(certify(NULLIFY, 2), at(3))
    node.core.on_proposal(leader_of(3), propose(child), at(4))
    node.core.on_certificate(certify(FINALIZE, 3, child.digest), at(5))
    assert [entry.header.height for entry in node.core.output.finalized.drain()] == [1, 2]


def test_C3_certificate_of_a_later_view_carries_forward_and_none_carries_back() -> None:
    """Views may be jumped; they never go back."""
    node = make_non_leader()
    node.core.on_certificate(certify(NULLIFY, 9), at(1))
    assert node.core.view == 10
    node.core.on_certificate(certify(NULLIFY, 4), at(2))
    assert node.core.view == 10
