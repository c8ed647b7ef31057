"""Tests of the search for equivocation in vote logs and recorded messages."""

import pytest

from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.host.peer_messages import Have, Hello
from sequencer.protocol.host.recovery import RecordKind
from sequencer.testing.checker.vote_audit import SignedRecord, VoteAudit, find_equivocations
from sequencer.testing.devnet.network import DevnetConfig
from sequencer.testing.messages import Message

A = b"a" * 32
B = b"b" * 32
CONFIG = DevnetConfig(4, "alpha", 7)
HONEST = [
    SignedRecord("val0", RecordKind.PROPOSAL, 5, A),
    SignedRecord("val0", RecordKind.NOTARIZE, 5, A),
    SignedRecord("val0", RecordKind.NULLIFY, 5, bytes(32)),
    SignedRecord("val1", RecordKind.NOTARIZE, 5, A),
    SignedRecord("val1", RecordKind.FINALIZE, 5, A),
    SignedRecord("val0", RecordKind.OWN_BATCH, 5, A),
    SignedRecord("val1", RecordKind.OWN_BATCH, 5, B),
    SignedRecord("val0", RecordKind.COMMITMENT, 5, B),
    SignedRecord("val0", RecordKind.NOTARIZE, 5, B, epoch=1),
    SignedRecord("val0", RecordKind.FINALIZE, 5, B, epoch=1),
]


def test_honest_records_do_not_conflict_even_if_repeated() -> None:
    assert find_equivocations(HONEST * 2) == []


@pytest.mark.parametrize("kind", RecordKind)
def test_two_digests_of_one_kind_and_number_conflict(kind: RecordKind) -> None:
    records = [*HONEST, SignedRecord("val2", kind, 9, A), SignedRecord("val2", kind, 9, B)]
    assert find_equivocations(records) == [("val2", kind, 9)]


def test_finalize_and_nullify_in_one_view_conflict() -> None:
    records = [*HONEST, SignedRecord("val0", RecordKind.FINALIZE, 5, A)]
    assert find_equivocations(records) == [("val0", RecordKind.FINALIZE, 5)]


@pytest.mark.parametrize("is_in_hello", [False, True])
def test_sent_vote_conflicts_with_a_logged_one(is_in_hello: bool) -> None:
    vote = Vote(VoteKind.FINALIZE, 0, 9, B, bytes(64))
    hello = Hello(bytes(32), 0, 9, 0, 0, bytes(32), (), (vote,), Have((), ()))
    audit = VoteAudit()
    audit.logged.add(SignedRecord("val2", RecordKind.FINALIZE, 9, A))
    audit.add_messages([Message("val2", hello if is_in_hello else vote, sent_at=0)])
    assert audit.find_equivocations() == [("val2", RecordKind.FINALIZE, 9)]
