"""Tests of block store queries, including items that are ordered repeatedly or decided in a later block."""

from dataclasses import replace
from pathlib import Path

import pytest

from sequencer.node.store import chain_view
from sequencer.node.store.encoding import decode_executed_block, encode_executed_block
from sequencer.node.store.interface import StoreEffect
from sequencer.node.store.lineage import GenesisStart
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.host.effects import PersistBlock, StoreCommitmentCertificate, StoreExecution
from sequencer.protocol.host.peer_messages import (
    MAX_SYNC_BLOCKS,
    StreamKind,
    SyncRequest,
    decode_message,
    encode_message,
)
from sequencer.protocol.items.attestation import Verdict
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.results.executed import Decision, RollupVerdict, VerdictSource
from sequencer.protocol.share_allocation import ValidatorShares
from sequencer.replica.sync import servers
from sequencer.replica.sync.servers import make_blocks_response
from tests.support.store import (
    ChainBuilder,
    get_executed_heights,
    make_commitment_certificate,
    make_digest,
    make_executed,
    make_home,
    open_store,
)

ID = make_digest(42)
COMMIT = ItemResult(0, ID, Status.COMMIT, "", 7)
ABORT = ItemResult(1, ID, Status.ABORT, "NO:alpha:1@x", 7)
USED = ItemResult(2, ID, Status.INADMISSIBLE, "SEQUENCE_USED", 0)
PENDING = ItemResult(4, ID, Status.PENDING, "", 70)
GAP = ItemResult(3, ID, Status.INADMISSIBLE, "SEQUENCE_GAP", 0)


@pytest.mark.parametrize(
    ("occurrences", "expected"),
    [
        ([COMMIT], (1, COMMIT)),
        ([GAP, COMMIT, USED], (2, COMMIT)),
        ([ABORT, USED, USED], (1, ABORT)),
        ([GAP, USED], (1, GAP)),
        ([USED, ABORT, GAP], (2, ABORT)),
    ],
)
def test_duplicated_transaction_reports_its_first_admitted_copy(
    tmp_path: Path, occurrences: list[ItemResult], expected: tuple[int, ItemResult]
) -> None:
    store = open_store(make_home(tmp_path))
    chain = ChainBuilder()
    effects: list[StoreEffect] = []
    for block, result in zip(chain.grow(len(occurrences)), occurrences, strict=True):
        effects += [PersistBlock(block), StoreExecution(make_executed(block, result))]
    store.perform(effects)
    store.perform(effects)  # Re-execution after a restart must not change the row.
    assert store.reader.get_transaction(ID) == (*expected, expected[0])


@pytest.mark.parametrize("is_backwards", [False, True])
def test_later_decision_replaces_pending_result_in_either_indexing_order(tmp_path: Path, is_backwards: bool) -> None:
    store = open_store(make_home(tmp_path))
    chain = ChainBuilder()
    first, second = chain.grow(2)
    decision = Decision(ID, 1, 4, Status.ABORT, "TIMEOUT:gamma", 5, ())
    ordered = make_executed(first, replace(PENDING, index=4), USED)
    decided = replace(make_executed(second), decisions=(decision,))
    executions = [StoreExecution(ordered), StoreExecution(decided)]
    store.perform([PersistBlock(first), PersistBlock(second), *(executions[::-1] if is_backwards else executions)])
    expected = ItemResult(4, ID, Status.ABORT, "TIMEOUT:gamma", 5)
    assert store.reader.get_transaction(ID) == (1, expected, 2)


def test_pending_result_hides_inadmissible_copies_and_has_no_decided_height(tmp_path: Path) -> None:
    store = open_store(make_home(tmp_path))
    chain = ChainBuilder()
    first, second = chain.grow(2)
    executions = [StoreExecution(make_executed(first, GAP)), StoreExecution(make_executed(second, PENDING, USED))]
    store.perform([PersistBlock(first), PersistBlock(second), *executions])
    assert store.reader.get_transaction(ID) == (2, PENDING, None)


def test_decision_in_the_same_block_replaces_pending_result(tmp_path: Path) -> None:
    store = open_store(make_home(tmp_path))
    chain = ChainBuilder()
    (first,) = chain.grow(1)
    decided = make_executed(first, replace(PENDING, index=0))
    decision = Decision(ID, 1, 0, Status.COMMIT, "", 9, ())
    store.perform([PersistBlock(first), StoreExecution(replace(decided, decisions=(decision,)))])
    assert store.reader.get_transaction(ID) == (1, ItemResult(0, ID, Status.COMMIT, "", 9), 1)


def test_queries_return_stored_values_and_none_for_missing_ones(tmp_path: Path) -> None:
    store = open_store(make_home(tmp_path))
    chain = ChainBuilder()
    first, second = chain.grow(2)
    certificates = [make_commitment_certificate(height) for height in (3, 6)]
    store.perform([PersistBlock(first), PersistBlock(second), StoreExecution(make_executed(first, COMMIT))])
    store.perform([StoreCommitmentCertificate(certificate) for certificate in certificates])
    reader = store.reader

    assert reader.get_batch(first.batches[0].digest) == first.batches[0]
    assert reader.get_batch(make_digest(5)) is None
    assert reader.get_block(2) == second
    assert reader.get_block(3) is None
    assert reader.get_executed(1) == make_executed(first, COMMIT)
    assert reader.get_executed(2) is None
    assert get_executed_heights(reader) == (1, 1)
    assert reader.get_certificate(4) is None
    assert reader.get_certificate(3) == reader.get_certificate_covering(1) == certificates[0]
    assert reader.get_certificate_covering(4) == certificates[1]
    assert reader.get_newest_certificate(5) == certificates[0]
    assert reader.get_certificate_covering(7) is None
    assert reader.get_transaction(make_digest(1)) is None


def test_R2d_block_range_exceeds_the_size_limit_to_reach_a_finalization(tmp_path: Path) -> None:
    store = open_store(make_home(tmp_path))
    chain = ChainBuilder()
    chain.grow(3, is_finalized=False)
    chain.grow(2)
    store.perform([PersistBlock(block) for block in chain.blocks])
    assert [block.header.height for block in store.reader.get_blocks(1, 32, 1)] == [1, 2, 3, 4]


def test_R2d_long_run_without_finalization_is_served_as_headers_up_to_the_next_one(tmp_path: Path) -> None:
    store = open_store(make_home(tmp_path))
    chain = ChainBuilder()
    chain.grow(3 * MAX_SYNC_BLOCKS, is_finalized=False)
    chain.grow(2)
    store.perform([PersistBlock(block) for block in chain.blocks])
    response = make_blocks_response(store.load_blocks(SyncRequest(2, MAX_SYNC_BLOCKS)))
    proven = chain.blocks[1 : 3 * MAX_SYNC_BLOCKS + 1]
    assert response.blocks == tuple(replace(block, batches=()) for block in proven)
    assert decode_message(encode_message(response), StreamKind.DATA) == response


@pytest.mark.parametrize(
    ("count", "with_shares", "closing", "heights"),
    [(32, 0, 0, [1, 2, 3, 4]), (2, 0, 0, [1, 2]), (32, 3, 0, [1, 2]), (32, 0, 2, [1, 2])],
)
def test_R2d_oversized_block_is_served_with_the_next_headers_up_to_shares_or_the_end_of_the_epoch(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, count: int, with_shares: int, closing: int, heights: list[int]
) -> None:
    for module in (chain_view, servers):
        monkeypatch.setattr(module, "MAX_RESPONSE_BYTES", 10_000)
    store = open_store(make_home(tmp_path))
    chain = ChainBuilder()
    for height in range(1, 7):
        (block,) = chain.grow(payload=bytes(10_001), is_closing=height == closing)
        shares = (ValidatorShares(0, b"share"),) if height == with_shares else ()
        store.perform([PersistBlock(replace(block, shares=shares))])
    response = make_blocks_response(store.load_blocks(SyncRequest(1, count)))
    assert response.blocks == tuple(replace(chain.blocks[height - 1], batches=()) for height in heights)


def test_R2d_further_headers_end_where_a_recovery_has_taken_over(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(chain_view, "MAX_RESPONSE_BYTES", 10)
    store = open_store(make_home(tmp_path))
    store.perform([PersistBlock(block) for block in ChainBuilder().grow(4, payload=bytes(11))])
    earlier = chain_view.ChainView(store.reader, None, GenesisStart(make_digest(1), height=2, first_epoch=1))
    assert [block.header.height for block in earlier.load_blocks(SyncRequest(1, 32)).further_headers] == [2]


def test_executed_block_round_trips_and_rejects_trailing_bytes() -> None:
    verdicts = (
        RollupVerdict(1, Verdict.YES, "", VerdictSource.EMBEDDED),
        RollupVerdict(2, Verdict.NO, "TOO_LOW@legs[1].conditions[0]", VerdictSource.CERTIFICATE),
        RollupVerdict(3, None, "", None),
    )
    decision = Decision(ID, 1, 4, Status.ABORT, "NO:beta:TOO_LOW@legs[1].conditions[0]", 9, verdicts)
    block = replace(make_executed(ChainBuilder().grow()[0], COMMIT, USED), decisions=(decision,))
    data = encode_executed_block(block)
    assert decode_executed_block(data) == block
    with pytest.raises(DecodeError):
        decode_executed_block(data + b"\x00")
