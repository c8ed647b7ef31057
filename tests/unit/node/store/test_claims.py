"""The store keeps the claims that users may still need (S9)."""

from __future__ import annotations

import errno
from contextlib import closing
from pathlib import Path

import pytest

from sequencer.node.store import claims as claim_files
from sequencer.node.store.claims import ClaimReader, ClaimStore
from sequencer.node.store.disk import Disk, Durability
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.effects import PersistBlock, PersistClaims
from sequencer.protocol.results.claims import EpochClaims
from tests.support.store import ChainBuilder, make_home, open_flaky_store, open_store


def persist(epoch: int, payable: range = range(0)) -> PersistClaims:
    return PersistClaims(EpochClaims(epoch, epoch + 1, (), bytes(1_000)), payable)


def save_ten_epochs(home: Path, payable: range) -> list[int]:
    store = ClaimStore(home, Disk(Durability.OS))
    for epoch in range(10):
        store.save(persist(epoch, payable))
    return store.list_epochs()


@pytest.mark.parametrize(
    ("payable", "kept"), [(range(0), [6, 7, 8, 9]), (range(3, 2**64), [*range(3, 10)]), (range(1, 2), [1, 6, 7, 8, 9])]
)
def test_S9_newest_and_payable_epochs_are_kept(tmp_path: Path, payable: range, kept: list[int]) -> None:
    assert save_ten_epochs(tmp_path, payable) == kept


@pytest.mark.parametrize(("limit", "value"), [("MAX_OLDER_EPOCHS", 2), ("MAX_OLDER_BYTES", 2_000)])
def test_S9_oldest_payable_epochs_are_preferred_beyond_a_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    monkeypatch.setattr(claim_files, limit, value)
    assert save_ten_epochs(tmp_path, range(1, 2**64)) == [1, 2, 6, 7, 8, 9]


def test_S9_claims_are_readable_after_a_restart_and_without_the_node(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    with closing(open_store(home)) as store:
        store.perform([persist(0)])
    assert ClaimReader(home).get(0) == persist(0).claims
    with closing(open_store(home)) as store:
        assert store.reader.claims.get(0) == persist(0).claims


def test_S9_block_is_not_stored_if_its_claims_fail_to_sync(tmp_path: Path) -> None:
    home = make_home(tmp_path)
    store, sync = open_flaky_store(home)
    sync.failure = errno.EIO
    with closing(store), pytest.raises(StoreError):
        store.perform([persist(0), PersistBlock(ChainBuilder().grow()[0])])
    with closing(open_store(home)) as store:
        assert list(store.load().blocks) == []


def test_missing_or_corrupt_claims_read_as_absent(tmp_path: Path) -> None:
    save_ten_epochs(tmp_path, range(0))
    reader = ClaimReader(tmp_path)
    reader.get_path(9).write_bytes(reader.get_path(9).read_bytes().replace(bytes(8), b"\1" * 8, 1))
    reader.get_path(7).replace(reader.get_path(8))
    assert [reader.get(epoch) for epoch in (7, 8, 9)] == [None] * 3
