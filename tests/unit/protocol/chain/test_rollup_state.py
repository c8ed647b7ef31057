"""Which offers an executor believes when it downloads its rollup's state."""

from dataclasses import replace

import pytest

from sequencer.protocol.chain.genesis import ExecutorSet
from sequencer.protocol.chain.rollup_state import StateOffer, StateRequirement
from sequencer.protocol.crypto.signatures import Ed25519Signer, verify_ed25519

NETWORK_ID, TRUE, FALSE = (bytes([number]) * 32 for number in range(3))
*MEMBERS, OUTSIDER = (Ed25519Signer(bytes([number]) * 32) for number in range(4))
REQUIRED = StateRequirement(NETWORK_ID, 1, 10, 20, None, ExecutorSet(tuple(each.public_key for each in MEMBERS)))


def offer(signer: Ed25519Signer, height: int = 20, root: bytes = TRUE, rollup: int = 1) -> StateOffer:
    return StateOffer.sign(NETWORK_ID, rollup, height, root, signer)


def test_A49c_root_that_a_threshold_has_signed_since_the_last_change_is_accepted() -> None:
    offers = [offer(MEMBERS[0], 10), offer(MEMBERS[1]), offer(MEMBERS[2], root=FALSE)]
    assert REQUIRED.select(offers, verify_ed25519) == offers[:2]


@pytest.mark.parametrize(
    "second",
    [
        offer(MEMBERS[0], 19),
        offer(OUTSIDER),
        offer(MEMBERS[1], 9),
        offer(MEMBERS[1], 21),
        offer(MEMBERS[1], root=FALSE),
        offer(MEMBERS[1], rollup=2),
        offer(MEMBERS[1], 9)._replace(height=20),
    ],
    ids=["same_signer", "non_member", "too_old", "too_new", "other_root", "other_rollup", "altered_height"],
)
def test_A49c_uncertified_root_needs_timely_signatures_of_a_threshold(second: StateOffer) -> None:
    assert REQUIRED.select([offer(MEMBERS[0]), second], verify_ed25519) == []


def test_A49c_certified_root_overrules_signatures_and_trust() -> None:
    offers = [offer(OUTSIDER, 3), *(offer(each, root=FALSE) for each in MEMBERS)]
    assert replace(REQUIRED, certified_root=TRUE).select(offers, verify_ed25519, is_trusting=True) == offers[:1]


def test_A49c_trusting_executor_believes_one_offer_unless_it_is_stale() -> None:
    offers = [offer(MEMBERS[0]), offer(MEMBERS[1], 9, FALSE)]
    assert REQUIRED.select(offers, verify_ed25519, is_trusting=True) == offers[:1]
