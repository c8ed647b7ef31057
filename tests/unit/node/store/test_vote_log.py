"""Tests that the vote log retains synced records, detects corruption and rejects equivocation."""

import errno
from dataclasses import replace
from pathlib import Path

import pytest

from sequencer.node.store import vote_log
from sequencer.node.store.disk import Disk
from sequencer.node.store.encoding import _VOTE, FRAME_OVERHEAD_BYTES
from sequencer.node.store.vote_log import (
    UnusableVoteLogError,
    VoteLog,
    create_vote_log,
    make_genesis_mark,
    open_vote_log,
    read_records,
)
from sequencer.protocol.chain.vote import Certificate, VoteKind
from sequencer.protocol.errors import InvariantViolation, StoreError
from sequencer.protocol.host.recovery import FinalizedMark, RecordKind, VoteRecord, compute_have_number
from sequencer.protocol.primitives import Tip
from sequencer.protocol.signing import encode_signers
from tests.support.store import GENESIS, ChainBuilder, FlakySync, make_digest, make_vote

VOTE_FRAME_BYTES = FRAME_OVERHEAD_BYTES + _VOTE.size
NOTARIZE = RecordKind.NOTARIZE
NULLIFY = RecordKind.NULLIFY
FINALIZE = RecordKind.FINALIZE


def make_log(tmp_path: Path, views: int = 0) -> VoteLog:
    create_vote_log(tmp_path / "votes", make_genesis_mark(GENESIS.digest), Disk())
    log = open_vote_log(tmp_path / "votes", Disk())
    for view in range(1, views + 1):
        log.append(make_vote(NOTARIZE, view))
    log.sync()
    return log


def test_synced_records_are_recovered_in_write_order(tmp_path: Path) -> None:
    log = make_log(tmp_path, views=3)
    log.close()

    reopened = open_vote_log(tmp_path / "votes", Disk())

    assert reopened.records == tuple(make_vote(NOTARIZE, view) for view in (1, 2, 3))
    assert read_records(tmp_path / "votes") == (make_genesis_mark(GENESIS.digest), reopened.records)


def test_crash_loses_only_unsynced_records(tmp_path: Path) -> None:
    log = make_log(tmp_path, views=1)
    log.append(make_vote(NOTARIZE, 2))
    log.close()

    assert open_vote_log(tmp_path / "votes", Disk()).records == (make_vote(NOTARIZE, 1),)


@pytest.mark.parametrize("missing_bytes", range(1, VOTE_FRAME_BYTES))
def test_D1_torn_record_is_truncated_and_the_log_stays_writable(tmp_path: Path, missing_bytes: int) -> None:
    make_log(tmp_path, views=3).close()
    path = vote_log.get_file_path(tmp_path / "votes", 1)
    path.write_bytes(path.read_bytes()[:-missing_bytes])

    log = open_vote_log(tmp_path / "votes", Disk())
    log.append(make_vote(NOTARIZE, 3, name=9))
    log.sync()

    assert read_records(path)[1] == (make_vote(NOTARIZE, 1), make_vote(NOTARIZE, 2), make_vote(NOTARIZE, 3, name=9))


@pytest.mark.parametrize("lost", range(0, 3 * VOTE_FRAME_BYTES, 19))
def test_D1_corruption_within_the_last_write_is_treated_as_a_torn_tail(tmp_path: Path, lost: int) -> None:
    log = make_log(tmp_path, views=1)
    durable_bytes = log.position.size
    for view in (2, 3, 4):
        log.append(make_vote(NOTARIZE, view))
    log.sync()
    log.close()
    path = vote_log.get_file_path(tmp_path / "votes", 1)
    corrupt = bytearray(path.read_bytes())
    corrupt[durable_bytes + lost : durable_bytes + lost + 20] = b"?" * 20
    path.write_bytes(corrupt)

    records = open_vote_log(tmp_path / "votes", Disk()).records

    assert records == tuple(make_vote(NOTARIZE, view) for view in range(1, len(records) + 1))
    assert 1 <= len(records) < 4


def test_D1_any_corrupt_byte_before_the_last_write_makes_the_log_unusable(tmp_path: Path) -> None:
    log = make_log(tmp_path, views=2)
    durable_bytes = log.position.size
    log.append(make_vote(NOTARIZE, 3))
    log.sync()
    log.close()
    path = vote_log.get_file_path(tmp_path / "votes", 1)
    original = path.read_bytes()
    for offset in range(durable_bytes):
        corrupt = bytearray(original)
        corrupt[offset] ^= 0x10
        path.write_bytes(corrupt)
        with pytest.raises(UnusableVoteLogError) as caught:
            open_vote_log(tmp_path / "votes", Disk())
        assert caught.value.check == "vote_log.corrupt"


def test_D1_corruption_in_a_sealed_tail_makes_the_log_unusable(tmp_path: Path) -> None:
    make_log(tmp_path, views=3).close()
    log = open_vote_log(tmp_path / "votes", Disk())
    log.seal_tail()
    log.close()
    path = vote_log.get_file_path(tmp_path / "votes", 1)
    corrupt = bytearray(path.read_bytes())
    corrupt[-2 * VOTE_FRAME_BYTES] ^= 0x10
    path.write_bytes(corrupt)
    with pytest.raises(UnusableVoteLogError) as caught:
        open_vote_log(tmp_path / "votes", Disk())
    assert caught.value.check == "vote_log.corrupt"


def test_D1_missing_log_is_unusable(tmp_path: Path) -> None:
    with pytest.raises(UnusableVoteLogError) as caught:
        open_vote_log(tmp_path / "votes", Disk())
    assert caught.value.check == "vote_log.missing"


def test_existing_log_cannot_be_created_again(tmp_path: Path) -> None:
    make_log(tmp_path).close()
    with pytest.raises(StoreError) as caught:
        create_vote_log(tmp_path / "votes", make_genesis_mark(GENESIS.digest), Disk())
    assert caught.value.check == "vote_log.exists"


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (make_vote(NOTARIZE, 5, 1), make_vote(NOTARIZE, 5, 2)),
        (make_vote(FINALIZE, 5, 1), make_vote(FINALIZE, 5, 2)),
        (make_vote(NULLIFY, 5), make_vote(FINALIZE, 5)),
        (make_vote(FINALIZE, 5), make_vote(NULLIFY, 5)),
        (make_vote(RecordKind.PROPOSAL, 5, 1), make_vote(RecordKind.PROPOSAL, 5, 2)),
        (make_vote(RecordKind.OWN_BATCH, 5, 1), make_vote(RecordKind.OWN_BATCH, 5, 2)),
        (make_vote(RecordKind.COMMITMENT, 5, 1), make_vote(RecordKind.COMMITMENT, 5, 2)),
    ],
)
def test_X1_X2_X3_X4_X5_X6_conflicting_record_is_rejected_after_a_restart(
    tmp_path: Path, first: VoteRecord, second: VoteRecord
) -> None:
    log = make_log(tmp_path)
    log.append(first)
    log.sync()
    log.close()
    log = open_vote_log(tmp_path / "votes", Disk())
    with pytest.raises(InvariantViolation):
        log.append(second)


def test_duplicate_record_is_written_once(tmp_path: Path) -> None:
    log = make_log(tmp_path, views=2)
    before = log.position
    log.append(make_vote(NOTARIZE, 2))
    log.sync()
    assert log.position == before


def test_V11_nullify_after_notarize_is_allowed(tmp_path: Path) -> None:
    log = make_log(tmp_path, views=1)
    log.append(make_vote(NULLIFY, 1, 0))
    log.sync()
    assert len(log.records) == 2


def test_C4_rotation_retains_votes_from_the_mark_onwards_and_own_batches_and_commitments(tmp_path: Path) -> None:
    log = make_log(tmp_path, views=10)
    log.append(make_vote(RecordKind.OWN_BATCH, 1))
    log.append(make_vote(RecordKind.COMMITMENT, 1))
    log.sync()
    log.rotate_if_full(FinalizedMark(0, 8, 4, make_digest(8), None), max_records=10)
    log.close()

    reopened = open_vote_log(tmp_path / "votes", Disk())

    assert [path.name for path in (tmp_path / "votes").iterdir()] == ["00000002.log"]
    assert reopened.mark.view == 8
    assert [(r.kind, r.number) for r in reopened.records] == [
        *((NOTARIZE, view) for view in (8, 9, 10)),
        (RecordKind.OWN_BATCH, 1),
        (RecordKind.COMMITMENT, 1),
    ]
    with pytest.raises(InvariantViolation) as caught:
        reopened.append(make_vote(NULLIFY, 8))
    assert caught.value.check == "vote_log.finalized_view"


def test_L4d_rotation_retains_only_haves_above_the_finalized_cut() -> None:
    header = replace(GENESIS, view=8, cut=(Tip(3, make_digest(3)), Tip(0, bytes(32))))
    mark = FinalizedMark(0, 8, 4, header.digest, None, header)
    numbers = [compute_have_number(*slot) for slot in ((0, 3), (0, 4), (1, 1))]
    records = [make_vote(RecordKind.HAVE, number) for number in numbers]
    assert [record.number for record in vote_log.select_live_records(records, mark)] == numbers[1:]


def test_crash_during_rotation_recovers_from_the_new_file(tmp_path: Path) -> None:
    log = make_log(tmp_path, views=4)
    old = vote_log.get_file_path(tmp_path / "votes", 1).read_bytes()
    log.rotate_if_full(FinalizedMark(0, 2, 1, make_digest(2), None), max_records=4)
    log.close()
    vote_log.get_file_path(tmp_path / "votes", 1).write_bytes(old)

    reopened = open_vote_log(tmp_path / "votes", Disk())

    assert reopened.mark.view == 2
    assert [path.name for path in (tmp_path / "votes").iterdir()] == ["00000002.log"]


def test_R1_headers_and_certificates_survive_rotation_and_restart(tmp_path: Path) -> None:
    headers = [block.header for block in ChainBuilder().grow(3)]
    log = make_log(tmp_path)
    certificates = [
        Certificate(VoteKind.NULLIFY, 0, view, bytes(32), encode_signers((0,)), (bytes(64),)) for view in (1, 3, 5)
    ]
    for header, certificate in zip(headers, certificates, strict=True):
        log.append(VoteRecord(NOTARIZE, 0, header.view, header.digest), header, [certificate])
    log.sync()
    log.rotate_if_full(FinalizedMark(0, headers[1].view, 2, headers[1].digest, None, headers[1]), max_records=4)
    log.close()

    reopened = open_vote_log(tmp_path / "votes", Disk())

    assert reopened.headers == (headers[1], headers[2])
    assert reopened.certificates == (certificates[2],)
    assert reopened.mark.header == headers[1]


def test_full_file_is_not_rotated_without_a_newer_mark(tmp_path: Path) -> None:
    log = make_log(tmp_path, views=4)
    log.rotate_if_full(make_genesis_mark(GENESIS.digest), max_records=4)
    assert log.position.file == 1


def test_failed_sync_raises_store_error_that_names_the_file(tmp_path: Path) -> None:
    make_log(tmp_path).close()
    sync = FlakySync()
    log = open_vote_log(tmp_path / "votes", Disk(sync_file=sync))
    log.append(make_vote(NOTARIZE, 1))
    sync.failure = errno.EIO
    with pytest.raises(StoreError, match=r"00000001\.log") as caught:
        log.sync()
    assert caught.value.check == "disk.sync"


def test_reader_that_a_running_node_overtakes_does_not_report_corruption(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    log = make_log(tmp_path, views=1)
    read_bytes = Path.read_bytes

    def read_during_two_writes(path: Path) -> bytes:
        monkeypatch.undo()
        start = read_bytes(path)[: log.position[1] + 8]
        for view in (2, 3):
            log.append(make_vote(NOTARIZE, view))
            log.sync()
        return start + read_bytes(path)[len(start) :]

    monkeypatch.setattr(Path, "read_bytes", read_during_two_writes)
    assert len(read_records(tmp_path / "votes")[1]) == 3
    log.close()
