"""The store keeps the claims that users may still need (S9)."""

import errno
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest

from sequencer.execution.engine.capture import capture_snapshot
from sequencer.execution.engine.startup import start_engine
from sequencer.node.store import claims as claim_files
from sequencer.node.store.claims import ClaimReader, ClaimStore, open_claims
from sequencer.node.store.disk import Disk, Durability
from sequencer.node.store.states import StateStore
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.effects import PersistBlock, PersistClaims, SaveSnapshot
from sequencer.protocol.results.claims import INDEX_NAMESPACE
from sequencer.protocol.state.solvency_proof import EpochClaims
from sequencer.protocol.state.state_tree import build_tree
from sequencer.testing.simulation.runtime.database import SimulatedDatabase
from tests.support.core.execution import GENESIS
from tests.support.store import ChainBuilder, make_home, open_flaky_store, open_store


def persist(epoch: int, payable: range = range(0), index_bytes: int = 1) -> PersistClaims:
    index = build_tree((f"transit/{number}", bytes([min(number, epoch)])) for number in range(20))
    return PersistClaims(EpochClaims(epoch, epoch + 1, (), bytes(1_000), index_bytes, index), payable)


def is_stored(reader: ClaimReader, effect: PersistClaims) -> bool:
    found = reader.get(effect.claims.epoch)
    expected = effect.claims
    if found is None or found.index.get_entries() != expected.index.get_entries():
        return False
    return replace(found, index=expected.index) == expected


def save_ten_epochs(home: Path, payable: range) -> list[int]:
    store = ClaimStore(home, Disk(Durability.OS), StateStore(SimulatedDatabase()))
    for epoch in range(10):
        store.save(persist(epoch, payable))
    return store.list_epochs()


@pytest.mark.parametrize(
    ("payable", "kept"), [(range(0), [6, 7, 8, 9]), (range(3, 2**64), [*range(3, 10)]), (range(1, 2), [1, 6, 7, 8, 9])]
)
def test_S9_newest_and_payable_epochs_are_kept(tmp_path: Path, payable: range, kept: list[int]) -> None:
    assert save_ten_epochs(tmp_path, payable) == kept


@pytest.mark.parametrize(("limit", "value"), [("MAX_OLDER_EPOCHS", 2), ("MAX_OLDER_BYTES", 1_000)])
def test_S9_oldest_payable_epochs_are_preferred_beyond_a_limit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: str, value: int
) -> None:
    monkeypatch.setattr(claim_files, limit, value)
    assert save_ten_epochs(tmp_path, range(1, 2**64)) == [1, 2, 6, 7, 8, 9]


@pytest.mark.parametrize("index_bytes", [1, 1 << 30])
def test_S9_claims_of_a_frozen_contract_survive_pruning_and_restarts(tmp_path: Path, index_bytes: int) -> None:
    home = make_home(tmp_path)
    engine = start_engine(GENESIS)
    effects = [persist(epoch, range(1, 2), index_bytes) for epoch in range(8)]
    for group in effects[:3], effects[3:]:
        with closing(open_store(home)) as store:
            store.perform(group)
            store.save_snapshot(
                SaveSnapshot(engine.state.header, capture_snapshot(engine.state), engine.state.commitment)
            )
            with open_claims(home) as reader:
                assert is_stored(reader, effects[1])
    with open_claims(home) as reader:
        assert [each.claims.epoch for each in effects if is_stored(reader, each)] == [1, 4, 5, 6, 7]
    with closing(open_store(home)) as store:
        assert is_stored(store.reader.claims, effects[1])
        assert store.states.read(INDEX_NAMESPACE, b"", effects[2].claims.index.root) is None
    assert (home / "state").exists() == (index_bytes > 1)


def test_large_claims_are_forgotten_with_a_discarded_database(tmp_path: Path) -> None:
    with closing(open_store(home := make_home(tmp_path))) as store:
        store.perform([persist(0), persist(1, index_bytes=1 << 30)])
    (home / "state").rename(tmp_path / "damaged")
    with closing(open_store(home)) as store:
        assert store.reader.claims.list_epochs() == [0]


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
    reader = ClaimReader(tmp_path, StateStore(SimulatedDatabase()))
    reader.get_path(9).write_bytes(reader.get_path(9).read_bytes().replace(bytes(8), b"\1" * 8, 1))
    reader.get_path(7).replace(reader.get_path(8))
    assert [reader.get(epoch) for epoch in (7, 8, 9)] == [None] * 3
