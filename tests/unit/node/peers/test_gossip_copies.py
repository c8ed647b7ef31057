"""The peers that get no copy of a gossip message because of the recipients in its header."""

from dataclasses import replace

import pytest

from p2p.network import Validation, ValidationResult
from sequencer.node.peers import gossip_copies
from sequencer.node.peers.gossip import GossipMessage, Recipients
from sequencer.node.peers.gossip_copies import CopyFilter
from sequencer.testing.devnet.network import DevnetConfig, generate_network

COMMITTEE = generate_network(DevnetConfig(4, "alpha", 7)).genesis.committee
PEER_IDS = tuple(validator.open for validator in COMMITTEE.validators)
ACCEPT = ValidationResult.ACCEPT
IGNORE = ValidationResult.IGNORE


def make_message(*entries: bytes, reached: int = 4) -> GossipMessage:
    """Return a message whose origin lists the first `reached` validators."""
    return GossipMessage(entries, Recipients.select(COMMITTEE, PEER_IDS[:reached]))


@pytest.mark.parametrize("reached", [0, 1, 3, 4])
@pytest.mark.parametrize("result", [ACCEPT, ValidationResult.ACCEPT_FOR_VALIDATORS, IGNORE])
def test_only_the_listed_validators_are_omitted(reached: int, result: ValidationResult) -> None:
    validation = CopyFilter().select("verdicts", make_message(b"vote", reached=reached), result, COMMITTEE)
    assert validation == Validation(result, frozenset(PEER_IDS[:reached]))


def test_recipients_of_another_epoch_are_disregarded() -> None:
    next_committee = replace(COMMITTEE, epoch=COMMITTEE.epoch + 1, validators=COMMITTEE.validators[::-1])
    assert CopyFilter().select("items", make_message(b"item", reached=1), ACCEPT, next_committee) == Validation(ACCEPT)


def test_indices_beyond_the_committee_are_disregarded() -> None:
    message = GossipMessage((b"item",), Recipients(COMMITTEE.epoch, (0, 2, 200)))
    assert CopyFilter().select("items", message, ACCEPT, COMMITTEE).omitted == {PEER_IDS[1], PEER_IDS[3]}


def test_executors_get_all_verdicts_but_no_transaction_that_a_quorum_has() -> None:
    copies = CopyFilter()
    copies.add_executor("executor", 4)
    copies.add_executor(PEER_IDS[3], 4)
    quorum = set(PEER_IDS[:3])
    assert copies.select("items", make_message(b"a", reached=3), ACCEPT, COMMITTEE).omitted == {"executor", *quorum}
    assert copies.select("items", make_message(b"b", reached=2), ACCEPT, COMMITTEE).omitted == set(PEER_IDS[:2])
    assert copies.select("verdicts", make_message(b"c", reached=3), ACCEPT, COMMITTEE).omitted == quorum
    copies.remove_peer("executor")
    assert copies.select("items", make_message(b"d", reached=3), ACCEPT, COMMITTEE).omitted == quorum


def test_false_list_on_a_copy_does_not_stop_the_original() -> None:
    copies = CopyFilter()
    assert copies.select("verdicts", make_message(b"vote"), ACCEPT, COMMITTEE).omitted == set(PEER_IDS)
    original = make_message(b"vote", reached=1)
    assert copies.select("verdicts", original, IGNORE, COMMITTEE) == Validation(ACCEPT)
    assert copies.select("verdicts", original, IGNORE, COMMITTEE).result is IGNORE


def test_retransmission_among_new_entries_is_forwarded_to_everybody() -> None:
    copies = CopyFilter()
    copies.select("verdicts", make_message(b"old"), ACCEPT, COMMITTEE)
    assert copies.select("verdicts", make_message(b"old", b"much newer"), ACCEPT, COMMITTEE) == Validation(ACCEPT)


def test_useless_entries_are_not_forwarded_by_being_repeated_or_by_accompanying_a_withheld_one() -> None:
    copies = CopyFilter()
    copies.select("items", make_message(b"item"), ACCEPT, COMMITTEE)
    for entries in ((b"item", b"padding"), (b"padding",), (b"item",) * 3):
        assert copies.select("items", make_message(*entries), IGNORE, COMMITTEE).result is IGNORE


def test_only_the_latest_withheld_entries_are_remembered(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(gossip_copies, "MAX_WITHHELD_ENTRIES", 2)
    copies = CopyFilter()
    copies.select("items", make_message(b"a", b"b", b"c"), ACCEPT, COMMITTEE)
    results = [copies.select("items", make_message(entry), IGNORE, COMMITTEE).result for entry in (b"a", b"b")]
    assert results == [IGNORE, ACCEPT]


def test_A14n_executor_gets_a_transaction_that_a_quorum_has_only_if_it_could_sign_it_early() -> None:
    copies = CopyFilter()
    copies.add_executor("gamma-0", 4)
    copies.add_executor("delta-0", 5)
    validation = copies.select("items", make_message(b"swap"), ACCEPT, COMMITTEE, early_rollups={4})
    assert validation.omitted == {"delta-0", *PEER_IDS}
