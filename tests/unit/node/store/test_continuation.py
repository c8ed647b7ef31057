"""Tests that a store is continued in place, whatever it holds and wherever the process is killed (U4)."""

import os
import shutil
from collections.abc import Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from sequencer.execution.atomicity.decision_records import DecidedHeight
from sequencer.execution.engine.capture import capture_snapshot
from sequencer.execution.engine.startup import start_engine
from sequencer.node.store.archive import Archive
from sequencer.node.store.block_store import INDEX_FILE
from sequencer.node.store.claims import open_claims
from sequencer.node.store.continuation import continue_store, get_previous_store_directory
from sequencer.node.store.disk import Disk, Durability
from sequencer.node.store.encoding import scan_frames
from sequencer.node.store.lineage import LINEAGE_FILE
from sequencer.node.store.node_store import ALARM_FILE, JOURNAL_FILE, NodeStore, StoreOptions
from sequencer.node.store.scratch_copy import ScratchCopy
from sequencer.node.store.states import REMEDY, explain_database_error
from sequencer.protocol.chain.batch import decode_payload
from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.commitment import Commitment
from sequencer.protocol.chain.genesis import Genesis, Predecessor
from sequencer.protocol.errors import LocalError, StoreError
from sequencer.protocol.ethereum.block import Header
from sequencer.protocol.ethereum.state import list_head_entries
from sequencer.protocol.host import effects
from sequencer.protocol.host.executed_states import ExecutedStates
from sequencer.protocol.host.peer_messages import GetEpochChanges, SyncRequest
from sequencer.protocol.host.recovery import RecordKind, VoteRecord
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.state.state_tree import StateTree, build_tree
from tests.support.core.execution import make_genesis
from tests.support.store import (
    NETWORK_ID,
    ChainBuilder,
    hash_tree,
    make_batch,
    make_commitment_certificate,
    make_digest,
    make_epoch_change,
    make_executed,
    make_home,
    make_snapshot,
)
from tests.unit.node.store.test_claims import is_stored, persist

DISK = Disk(Durability.OS)
OPTIONS = StoreOptions(is_archive=True)
FIRST = make_genesis()
CHAIN = ChainBuilder()
for _ in range(2):
    CHAIN.grow(2)
    CHAIN.grow(is_closing=True)
UNORDERED = make_batch(1, 1, epoch=2)
ROLLBACK = VoteRecord(RecordKind.ROLLBACK, 0, 0, make_digest(9))


def make_commitment(block: FinalizedBlock) -> Commitment:
    return replace(make_executed(block).commitment, claims_root=make_digest(block.header.is_closing))


def make_continuation(height: int, *, is_recovery: bool, name: str = "next") -> Genesis:
    committees = (FIRST.committee.validators, FIRST.committee.validators)
    commitment = make_commitment(CHAIN.blocks[height - 1])
    return replace(
        FIRST,
        name=name,
        predecessor=Predecessor(commitment, committees, 0, NETWORK_ID, 0, FIRST.parameters, is_recovery),
    )


UPGRADE = make_continuation(6, is_recovery=False)
RECOVERY = make_continuation(4, is_recovery=True)


def open_store(home: Path, genesis: Genesis | None = None) -> closing[NodeStore]:
    return closing(NodeStore(home, DISK, options=OPTIONS, genesis=genesis))


def add_block(
    store: NodeStore, block: FinalizedBlock, genesis_hash: bytes = NETWORK_ID, sealed_state: StateTree | None = None
) -> None:
    """Store a block with its results. With `sealed_state`, it also seals a block of the external rollup 5."""
    header = block.header
    commitment = make_commitment(block)
    result = ItemResult(0, header.digest, Status.COMMIT, "", 1)
    sealed = {} if sealed_state is None else {5: [(sealed_state, None)]}
    states = ExecutedStates(commitment, (), {0: build_tree([("block", header.digest)])}, {}, sealed, genesis_hash)
    store.perform(
        [
            effects.PersistBlock(block),
            effects.StoreExecution(replace(make_executed(block, result), commitment=commitment)),
            effects.StoreCommitmentCertificate(make_commitment_certificate(header.height, header.epoch)),
            effects.StoreStates(states),
        ]
    )
    if header.is_closing:
        store.perform([effects.PersistEpochChange(make_epoch_change(block)), effects.PersistEpoch(header.epoch + 1)])


@pytest.fixture
def home(tmp_path: Path) -> Path:
    """The store of a validator that has closed two epochs, and has already signed in the third."""
    home = make_home(tmp_path, DISK)
    with open_store(home) as store:
        for block in CHAIN.blocks:
            add_block(store, block)
            store.save_snapshot(make_snapshot(block))
        own_batch = VoteRecord(RecordKind.OWN_BATCH, 2, 1, UNORDERED.digest)
        votes = (ROLLBACK, own_batch, VoteRecord(RecordKind.NOTARIZE, 2, 1, make_digest(1)))
        store.perform([effects.PersistBatch(UNORDERED), *map(effects.PersistVote, votes)])
    return home


def proceed(
    home: Path, genesis: Genesis, commitment: Commitment | None = None, options: StoreOptions = OPTIONS
) -> None:
    """Continue the store from a snapshot with this commitment, by default the exported one."""
    assert genesis.predecessor is not None
    snapshot = capture_snapshot(start_engine(FIRST).state)
    snapshot = replace(snapshot, decided=(DecidedHeight(commitment or genesis.predecessor.commitment, ()),))
    continue_store(home, DISK, genesis, snapshot, is_validator=True, options=options)


def check_continued(home: Path, genesis: Genesis, *, has_history: bool = True) -> None:
    height = genesis.header.height
    with open_store(home, genesis) as store:
        loaded = store.load()
        assert (loaded.snapshot_header, store.snapshot_heights) == (genesis.header, (height,))
        assert (loaded.votes, loaded.observer_reason) == ((ROLLBACK,), None)
        assert not any(
            (list(loaded.blocks), loaded.batches, loaded.epoch_changes, loaded.commitment, loaded.finalization)
        )
        assert store.load_blocks(SyncRequest(1, 10)).blocks == ()
        assert store.load_epoch_changes(GetEpochChanges(0)).changes == ()
        assert len(store.reader.epoch_changes.get_range(0, 10, 1 << 20)) == genesis.first_epoch
        assert store.archive is not None
        for block in CHAIN.blocks:
            header = block.header
            found = (
                store.reader.get_block(header.height),
                store.reader.get_transaction(header.digest),
                store.reader.get_certificate(header.height),
                store.archive.get_state(0, header.height),
            )
            assert {value is not None for value in found} == {has_history and header.height <= height}
    if has_history:
        journal = scan_frames((home / JOURNAL_FILE).read_bytes())
        assert [frame.body for frame in journal] == list(decode_payload(UNORDERED.payload))


@pytest.mark.parametrize("genesis", [UPGRADE, RECOVERY], ids=["upgrade", "recovery"])
def test_U4_history_up_to_the_export_stays_and_the_rest_does_not_return_after_damage(
    home: Path, genesis: Genesis
) -> None:
    proceed(home, genesis)
    check_continued(home, genesis)

    (home / "index.sqlite").unlink()
    (home / LINEAGE_FILE).write_bytes(b"damaged")
    max(home.glob("blocks/*")).write_bytes(b"damaged")
    check_continued(home, genesis)


def test_U4_blocks_of_a_recovery_replace_those_that_it_undid_and_a_repeated_call_keeps_them(home: Path) -> None:
    proceed(home, RECOVERY)
    (block,) = ChainBuilder(CHAIN.blocks[3].header).grow(payload=b"other")
    with open_store(home) as store:
        add_block(store, block, RECOVERY.hash)

    proceed(home, RECOVERY)
    (home / "index.sqlite").unlink()

    with open_store(home) as store:
        assert list(store.load().blocks) == [block]
        assert store.archive is not None
        state = store.archive.get_state(0, 5)
        assert state is not None
        assert state.get("block") == block.header.digest


def test_U4_predecessor_answers_as_at_the_halt_after_a_mistaken_continuation_and_new_blocks(home: Path) -> None:
    def ask(source: Any) -> list[object]:
        blocks = [source.load_blocks(SyncRequest(height, 10)) for height in range(1, 9)]
        return blocks + [source.load_epoch_changes(GetEpochChanges(epoch)) for epoch in range(4)]

    with open_store(home) as store:
        expected = ask(store)
    proceed(home, make_continuation(6, is_recovery=False, name="mistake"))
    with open_store(home) as store:
        store.perform([effects.PersistEpoch(2), effects.PersistVote(VoteRecord(RecordKind.NULLIFY, 2, 1, bytes(32)))])

    proceed(home, UPGRADE)

    check_continued(home, UPGRADE)
    with open_store(home) as store:
        add_block(store, ChainBuilder(CHAIN.header).grow(is_closing=True)[0], UPGRADE.hash)
        assert ask(*store.earlier_chains.values()) == expected
        assert store.chain.get_stored_heights() == (7, 7)


@pytest.mark.parametrize("has_snapshot", [False, True])
def test_U4_state_below_the_export_replays_no_block_of_the_predecessor(home: Path, has_snapshot: bool) -> None:
    if has_snapshot:
        proceed(home, UPGRADE, make_commitment(CHAIN.blocks[1]), StoreOptions())
    else:
        continue_store(home, DISK, UPGRADE, None, is_validator=True, options=StoreOptions())

    with closing(NodeStore(home, DISK)) as store:
        assert list(store.load().blocks) == list(store.load_until(6).blocks) == []
        assert store.reader.get_block_heights() == (1, 6)


def test_U4_validator_that_voted_to_finalize_above_the_export_stays_on_its_genesis(home: Path) -> None:
    with open_store(home) as store:
        assert not store.has_voted_to_finalize(2)
        store.perform([effects.PersistVote(VoteRecord(RecordKind.FINALIZE, 2, 1, make_digest(1)))])
        assert store.has_voted_to_finalize(2)

    with pytest.raises(LocalError, match="must stay on its genesis"):
        proceed(home, UPGRADE)

    assert not (home / LINEAGE_FILE).exists()


@pytest.mark.parametrize("genesis", [UPGRADE, RECOVERY], ids=["upgrade", "recovery"])
def test_D1_outdated_vote_log_is_replaced_only_by_a_recovery(home: Path, genesis: Genesis) -> None:
    shutil.rmtree(home / "votes")
    make_home(home.parent, DISK)
    with open_store(home) as store:
        assert store.load().observer_reason is not None

    proceed(home, genesis)

    with open_store(home) as store:
        assert (store.load().observer_reason is None) == (genesis is RECOVERY)


def test_D1_vote_log_from_before_an_upgrade_makes_an_observer(home: Path) -> None:
    backup = shutil.copytree(home / "votes", home.parent / "backup")
    proceed(home, UPGRADE)
    shutil.rmtree(home / "votes")
    backup.rename(home / "votes")

    with open_store(home) as store:
        assert store.load().observer_reason is not None


def test_U4_store_that_has_moved_on_refuses_its_old_genesis(home: Path) -> None:
    proceed(home, UPGRADE)

    with open_store(home, FIRST) as store, pytest.raises(LocalError, match="cannot return"):
        store.load()


@pytest.mark.parametrize("case", ["upgrade", "recovery", "diverged"])
def test_U4_continuation_resumes_after_a_kill_at_every_write(home: Path, case: str) -> None:
    genesis = UPGRADE if case == "upgrade" else RECOVERY
    if case == "diverged":
        with open_store(home) as store:
            wrong = replace(make_executed(CHAIN.blocks[3]), commitment=make_commitment(CHAIN.blocks[0]))
            store.perform([effects.StoreExecution(wrong), effects.RaiseAlarm("wrong result")])
    has_history = case in ("upgrade", "recovery")
    copies: list[Path] = []

    def copy_before(operation: Callable[..., object]) -> Callable[..., object]:
        def perform(*arguments: object, **options: object) -> object:
            copies.append(shutil.copytree(home, home.parent / f"killed-{len(copies)}"))
            return operation(*arguments, **options)

        return perform

    with pytest.MonkeyPatch.context() as patch:
        for name in ("write", "replace", "unlink", "ftruncate"):
            patch.setattr(os, name, copy_before(getattr(os, name)))
        proceed(home, genesis)

    assert len(copies) > 20
    for copy in (*copies, home):
        proceed(copy, genesis)
        check_continued(copy, genesis, has_history=has_history)
        assert not (copy / ALARM_FILE).exists()
        aside = get_previous_store_directory(copy, genesis)
        assert aside.exists() != has_history


@pytest.mark.parametrize("has_index", [True, False])
def test_reading_a_crashed_store_changes_no_file_and_keeps_the_node_out(home: Path, has_index: bool) -> None:
    with open_store(home) as store:
        store.open_database()
        add_block(store, ChainBuilder(CHAIN.header).grow()[0])
        crashed = shutil.copytree(home, home.parent / "crashed")
    for path in (*crashed.glob("blocks/*"), *crashed.glob("votes/*"), crashed / "evidence.log"):
        path.write_bytes(path.read_bytes() + b"torn")
    (crashed / "snapshots" / "unfinished.tmp").touch()
    if not has_index:
        (crashed / "index.sqlite").unlink()
    before = hash_tree(crashed)

    with closing(ScratchCopy(crashed, is_validator=True, genesis=None, export=None)) as copy:
        assert [block.header.height for block in copy.load().blocks] == [7]
        copy.states.save([(1, build_tree([("key", 1)]))])
        with pytest.raises(LocalError, match="is being read"):
            open_store(crashed)

    assert hash_tree(crashed) == before
    assert not copy.home.exists()


def test_S9_large_claims_survive_and_those_of_an_undone_epoch_are_set_aside(home: Path) -> None:
    kept, undone = (persist(epoch, index_bytes=1 << 30) for epoch in range(2))
    with open_store(home) as store:
        store.perform([kept, undone])

    proceed(home, RECOVERY)

    before = hash_tree(home)
    with open_claims(home) as reader:
        assert reader.list_epochs() == [0]
        assert is_stored(reader, kept)
    with open_claims(get_previous_store_directory(home, RECOVERY)) as reader:
        assert is_stored(reader, undone)
    assert hash_tree(home) == before


def test_U4_recovery_undoes_the_archived_blocks_of_an_external_rollup_by_their_numbers(tmp_path: Path) -> None:
    with closing(Archive(tmp_path, Durability.OS)) as archive:
        for block in CHAIN.blocks:
            numbers = (2 * block.header.height - 1, 2 * block.header.height)
            sealed = [
                (build_tree([*list_head_entries(Header(number=number)), ("n", number)]), None) for number in numbers
            ]
            archive.add(ExecutedStates(make_commitment(block), (), {}, {}, {5: sealed}))
        archive.flush()
        archive.continue_from(make_commitment(CHAIN.blocks[3]), RECOVERY.hash, lambda rollup: 9)

    with closing(Archive(tmp_path, Durability.OS)) as archive:
        states = [archive.get_evm_state(5, number) for number in range(1, 13)]
        assert [state.get("n") for state in states if state is not None] == list(range(1, 9))


def test_U4_recovery_keeps_the_archived_blocks_of_a_rollup_that_has_sealed_none_above_the_export(
    tmp_path: Path,
) -> None:
    home = make_home(tmp_path, DISK)
    first_block, *later_blocks = CHAIN.blocks
    sealed = build_tree(list_head_entries(Header(number=1)))
    with open_store(home) as store:
        add_block(store, first_block, sealed_state=sealed)
        for block in later_blocks:
            add_block(store, block)

    proceed(home, RECOVERY)

    with open_store(home) as store:
        assert store.archive is not None
        assert store.archive.get_evm_state(5, 1) is not None


@pytest.mark.parametrize(
    ("cause", "is_cured"),
    [
        ("Corruption: bad block", True),
        ("IO error: No space left on device", False),
        ("IO error: Permission denied", False),
    ],
)
def test_discarding_the_database_is_advised_only_if_it_may_be_damaged(cause: str, is_cured: bool) -> None:
    assert (REMEDY in explain_database_error(StoreError(cause))) == is_cured


@pytest.mark.parametrize("genesis", [UPGRADE, RECOVERY], ids=["upgrade", "recovery"])
@pytest.mark.parametrize("is_own", [True, False], ids=["own", "foreign"])
def test_D1_only_a_recovery_makes_the_log_of_another_validator_usable(
    home: Path, genesis: Genesis, is_own: bool
) -> None:
    NodeStore(home, DISK, options=OPTIONS, owner=make_digest(1 if is_own else 2)).close()
    proceed(home, genesis)
    with closing(NodeStore(home, DISK, options=OPTIONS, owner=make_digest(1))) as store:
        assert (store.load().observer_reason is None) == (is_own or genesis is RECOVERY)


@pytest.mark.parametrize("has_export", [True, False], ids=["export", "state sync"])
def test_A49d_node_that_missed_the_halt_still_serves_its_earlier_blocks_but_no_results(
    tmp_path: Path, has_export: bool
) -> None:
    home = make_home(tmp_path, DISK)
    with closing(NodeStore(home, DISK)) as store:
        for block in CHAIN.blocks[:4]:
            add_block(store, block)
    if has_export:
        proceed(home, UPGRADE, options=StoreOptions())
    else:
        continue_store(home, DISK, UPGRADE, None, is_validator=True, options=StoreOptions())
        later = ChainBuilder()
        later.grow(9)
        with closing(NodeStore(home, DISK)) as store:
            store.save_snapshot(make_snapshot(later.blocks[-1]))

    for _ in ("with the index", "after it was rebuilt"):
        with closing(NodeStore(home, DISK)) as store:
            store.load()
            assert store.earlier_chains[NETWORK_ID].get_stored_heights() == (1, 4)
            assert store.earlier_chains[NETWORK_ID].load_blocks(SyncRequest(1, 10)).blocks == tuple(CHAIN.blocks[:3])
            assert store.reader.get_oldest_executed_height() is None
        (home / INDEX_FILE).unlink()
