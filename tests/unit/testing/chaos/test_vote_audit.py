"""Tests of the search for equivocation in vote logs and recorded messages."""

import json
from pathlib import Path

import pytest

from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.testing.chaos.vote_audit import SignedRecord, VoteAudit, find_equivocations
from sequencer.testing.devnet.network import DevnetConfig, generate_network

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


def test_received_vote_conflicts_with_a_logged_one_and_a_partial_line_is_ignored(tmp_path: Path) -> None:
    entry = {"signer": 2, "kind": "FINALIZE", "epoch": 0, "number": 9, "digest": B.hex(), "signature": "00" * 64}
    (tmp_path / "wire.jsonl").write_text(json.dumps(entry) + '\n{"signer": 2, "ki')
    audit = VoteAudit(generate_network(CONFIG).genesis)
    audit.logged.add(SignedRecord("val2", RecordKind.FINALIZE, 9, A))
    audit.read_wire_log(tmp_path)
    assert audit.find_equivocations() == [("val2", RecordKind.FINALIZE, 9)]
    assert audit.find_invalid_signatures() == [SignedRecord("val2", RecordKind.FINALIZE, 9, B)]


def test_signature_is_invalid_for_another_position() -> None:
    network = generate_network(CONFIG)
    key = network.keys[1].key_sets[0].consensus
    message = compute_signing_bytes(network.genesis.network_id, 0, SignatureKind.BATCH_HEADER, 3, A)
    genuine, forged = (SignedRecord("val1", RecordKind.OWN_BATCH, position, A) for position in (3, 4))
    audit = VoteAudit(network.genesis)
    audit.received = dict.fromkeys([genuine, forged], Ed25519Signer(key).sign(message))
    assert audit.find_invalid_signatures() == [forged]
