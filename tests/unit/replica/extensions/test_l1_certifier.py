"""The L1 certifier counts one valid signature per validator until their power is a quorum (E5e)."""

from dataclasses import replace

import pytest

from sequencer.protocol.chain.epoch_change import L1Certificate
from sequencer.protocol.chain.l1 import BridgeState, L1Vote
from sequencer.protocol.ethereum.signatures import sign_digest
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.host.effects import BanPeer, Broadcast, Send
from sequencer.protocol.signing import encode_signers
from sequencer.replica.extensions.l1_certifier import L1Certifier
from tests.support.core.committee import make_genesis, name_digest

KEYS = [bytes([index + 1]) * 32 for index in range(4)]
DIGEST = name_digest("checkpoint")
BRIDGE = BridgeState(name_digest("root"), 5, 1, name_digest("inbox"))
VOTES = [L1Vote(0, sign_digest(key, DIGEST)) for key in KEYS]


def make_certifier(powers: tuple[int, ...] = (1, 1, 1, 1)) -> L1Certifier:
    """Return the certifier of validator 0."""
    committee = make_genesis(powers).committee
    members = (replace(each, l1_address=get_address(key)) for each, key in zip(committee.validators, KEYS, strict=True))
    return L1Certifier(replace(committee, validators=tuple(members)), 0)


def test_E5e_early_votes_count_but_nothing_is_signed_before_the_start() -> None:
    certifier = make_certifier()
    certifier.on_vote(3, VOTES[3])
    certifier.on_vote(1, VOTES[1])
    certifier.send_recent(1)
    assert (certifier.assemble(), certifier.effects.drain()) == (None, [])
    certifier.start(DIGEST, BRIDGE, KEYS[0])
    signatures = tuple(VOTES[signer].signature for signer in (0, 1, 3))
    assert certifier.assemble() == L1Certificate(BRIDGE, encode_signers((0, 1, 3)), signatures)


def test_E5e_own_vote_is_broadcast_and_resent_to_a_peer_that_connects() -> None:
    certifier = make_certifier()
    certifier.start(DIGEST, BRIDGE, KEYS[0])
    certifier.send_recent(2)
    assert certifier.effects.drain() == [Broadcast(VOTES[0]), Send(2, VOTES[0])]


def test_E5e_quorum_is_measured_in_power_and_a_repeated_vote_counts_once() -> None:
    certifier = make_certifier((1, 1, 1, 3))
    certifier.start(DIGEST, BRIDGE, KEYS[0])
    for peer in (1, 2, 2, 1):
        certifier.on_vote(peer, VOTES[peer])
        assert certifier.assemble() is None
    certifier.on_vote(3, VOTES[3])
    assert certifier.assemble() is not None


@pytest.mark.parametrize(
    "signature",
    [VOTES[3].signature, sign_digest(KEYS[2], name_digest("other")), bytes(65)],
    ids=["another signer", "another checkpoint", "malformed"],
)
def test_E5e_invalid_l1_vote_bans_its_sender_and_does_not_count(signature: bytes) -> None:
    certifier = make_certifier()
    certifier.start(DIGEST, BRIDGE, KEYS[0])
    certifier.on_vote(1, VOTES[1])
    certifier.on_vote(2, L1Vote(0, signature))
    assert certifier.assemble() is None
    assert [effect.peer for effect in certifier.effects.drain() if isinstance(effect, BanPeer)] == [2]


@pytest.mark.parametrize("key", [None, KEYS[3]], ids=["no key", "wrong key"])
def test_E5e_validator_without_its_registered_key_collects_only_the_votes_of_others(key: bytes | None) -> None:
    """A signature with the wrong key would get the validator banned and invalidate its own certificate."""
    certifier = make_certifier()
    certifier.start(DIGEST, BRIDGE, key)
    for peer in (1, 2, 3):
        certifier.on_vote(peer, VOTES[peer])
    certificate = certifier.assemble()
    assert certificate is not None
    assert (certificate.signers, certifier.effects.drain()) == ((1, 2, 3), [])
