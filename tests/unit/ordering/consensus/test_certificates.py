"""Vote counting, certificate validation, view changes and finalization (C1-C4, G4)."""

from dataclasses import replace

import pytest

from sequencer.protocol.chain.vote import Certificate, Vote
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.effects import RaiseAlarm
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
    make_non_leader,
    propose,
)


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
def test_C2b_conflicting_certificates_raise_the_alarm_and_stop_signing(first: Certificate, second: Certificate) -> None:
    node = make_non_leader()
    node.core.on_proposal(leader_of(1), propose(FIRST), at(1))
    node.drain()
    node.core.on_certificate(first, at(2))
    node.core.on_certificate(second, at(3))
    alarms = [e for e in node.drain() if isinstance(e, RaiseAlarm)]
    node.core.on_timer(at(60_000))
    assert (len(alarms), find_broadcast(node.drain(), Vote), node.core.get_hello_votes()) == (1, [], ())


def test_C2b_view_that_is_notarized_and_nullified_raises_no_alarm() -> None:
    node = make_non_leader()
    node.core.on_certificate(certify(NOTARIZE, 1, FIRST.digest), at(1))
    node.core.on_certificate(certify(NULLIFY, 1), at(2))
    assert node.core.alarm is None
