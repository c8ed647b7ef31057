"""Take a stopped node through an upgrade: export its state (U2), and create its home in the continuation (U4)."""

from __future__ import annotations

import shutil
from contextlib import ExitStack, closing
from pathlib import Path
from typing import NamedTuple

from sequencer.execution.continuation.export import make_export
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.node.executor.geth_process import GETH_DIRECTORY, PID_FILE
from sequencer.node.executor.payloads import PAYLOADS_FILE, copy_payloads
from sequencer.node.home.config import NodeConfig
from sequencer.node.home.home import Home, HomeError, read_seat_file, write_home
from sequencer.node.node import make_replica_config, open_store
from sequencer.node.store.block_reader import BlockReader
from sequencer.node.store.export_file import write_export_file
from sequencer.node.store.node_store import NodeStore
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.commitment import Commitment, CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.errors import DamagedStateError, LocalError, StoreError
from sequencer.protocol.light.trust import TrustedEpoch
from sequencer.protocol.primitives import Height
from sequencer.protocol.state.storage import MAX_INLINE_STATE_BYTES
from sequencer.replica.recovery import recover
from sequencer.vm.geth.blocks import read_cursor

_ANY_HEIGHT = 2**62


class Progress(NamedTuple):
    """How far a stopped node has followed the chain."""

    certified_height: Height
    stored_height: Height
    trust: TrustedEpoch | None
    """The newest epoch whose end the node has verified."""


def read_progress(home: Home) -> Progress:
    """Return a node's progress, or raise `LocalError` if it is running."""
    with closing(open_store(home)) as store:
        reader, changes = store.reader, store.reader.epoch_changes
        certificate, change = reader.get_newest_certificate(_ANY_HEIGHT), changes.get(max(changes.end - 1, 0))
        return Progress(
            max(0 if certificate is None else certificate.height, 0 if change is None else change.commitment.height),
            reader.get_block_heights()[1],
            None if change is None else TrustedEpoch(change.epoch, change.commitment.digest),
        )


def export_home(home: Home, path: Path, height: Height | None = None) -> tuple[Commitment, TrustedEpoch | None]:
    """Write the export of the block at `height`, by default the newest certified one that the node has.

    Returns:
        The block's commitment, and the newest epoch whose end the export proves.

    Raises:
        LocalError: The node is running, or cannot prove the block.
    """
    with closing(open_store(home)) as store:
        loaded, reader = store.load(), store.reader
        if loaded.alarm is not None:
            raise HomeError(home.path, f"the node has raised an alarm: {loaded.alarm}; use another node", "alarm")
        top = _find_top(store)
        certificate = _find_certificate(home, reader, top if height is None else min(height, top))
        if certificate is None or height not in (None, certificate.height):
            otherwise = "let it run first" if height is None else "choose a later one, or omit --height"
            remedy = otherwise if certificate is None else f"the next lower one is {certificate.height}"
            raise HomeError(home.path, f"the node has no certified block at this height; {remedy}", "not_certified")
        engine = _replay(home, store, certificate.height)
        if engine is None or engine.commitment.digest != certificate.digest:
            problem = f"the node has pruned or lost the data of height {certificate.height}"
            raise HomeError(home.path, f"{problem}; choose a later height or another node", "pruned")
        changes = _list_changes(home, reader, engine.header)
        states = engine.capture_snapshot().find_large_states(MAX_INLINE_STATE_BYTES)
        write_export_file(path, make_export(engine, certificate, changes).to_bytes(), states)
    return engine.commitment, TrustedEpoch(changes[-1].epoch, changes[-1].commitment.digest) if changes else None


def upgrade_home(old: Home, genesis: Genesis, config: NodeConfig, path: Path) -> Height:
    """Create the home of a full node or an executor in a continuation, and return the height at which it resumes.

    The node keeps its keys and its state, and forgets the blocks above the exported one. The old home does not change.

    Raises:
        LocalError: The node is running, the genesis does not continue its chain, or `path` exists.
    """
    if genesis.predecessor is None or (last := genesis.predecessor.commitment).genesis_hash != old.genesis.hash:
        problem = "the new genesis does not continue this node's; pass the one that directly follows it"
        raise HomeError(old.path, problem, "foreign_genesis")
    if path.exists():
        raise HomeError(path, "exists already; choose a new directory", "directory_not_empty")
    with closing(open_store(old)) as store, ExitStack() as undo:
        engine = _replay(old, store, min(last.height, _find_top(store)))
        if engine is None or (engine.height == last.height and engine.commitment != last):
            remedy = "create a new home with `sequencer init --full-node` or `sequencer rollup set-executor`"
            raise HomeError(
                old.path, f"the node cannot reproduce the state of height {last.height}; {remedy}", "pruned"
            )
        if engine.height < last.height and config.storage.archive:
            remedy = "let it catch up from another node of its own genesis first"
            raise HomeError(old.path, f"the archive ends at {engine.height}, below {last.height}; {remedy}", "behind")
        undo.callback(shutil.rmtree, path, ignore_errors=True)
        path.mkdir(mode=0o700, parents=True)
        for rollup in engine.genesis.rollups:
            if rollup.supports.engine_api and rollup.id in engine.local_rollups and not engine.is_frozen(rollup.id):
                _copy_geth(old, path, read_cursor(engine.get_state(rollup.id)).sealed)
        snapshot, seat = engine.capture_snapshot() if engine.height else None, read_seat_file(old.path)
        write_home(
            path, config, old.keys, genesis, old.accounts, passphrase=old.passphrase, snapshot=snapshot, seat=seat
        )
        undo.pop_all()
    return engine.height


def _copy_geth(old: Home, path: Path, last_number: int) -> None:
    """Copy a geth rollup's blocks up to a number. A geth that has gone further is rebuilt from them (A37)."""
    is_ahead = copy_payloads(old.path / PAYLOADS_FILE, path / PAYLOADS_FILE, last_number)
    if not is_ahead and (old.path / GETH_DIRECTORY).is_dir():
        shutil.copytree(
            old.path / GETH_DIRECTORY, path / GETH_DIRECTORY, ignore=shutil.ignore_patterns(PID_FILE, "*.ipc")
        )


def _find_top(store: NodeStore) -> Height:
    return max((store.reader.get_block_heights()[1], *store.snapshot_heights))


def _replay(home: Home, store: NodeStore, height: Height) -> ExecutionEngine | None:
    """Return the node's state after a block, or None if it has pruned or lost the data."""
    if home.genesis.pins:
        raise LocalError("a network with a forked rollup cannot be continued; copy its changes with anvil_dumpState")
    try:
        engine = recover(make_replica_config(home), store.load_until(height), lambda block, executed: None).engine
    except DamagedStateError:
        raise
    except StoreError:
        return None
    return engine if engine.height == height else None


def _find_certificate(home: Home, reader: BlockReader, max_height: Height) -> CommitmentCertificate | None:
    """Return the newest certificate up to a height. A node may know that of a closing block only from its proof."""
    found, changes = reader.get_newest_certificate(max_height), reader.epoch_changes
    for epoch in range(home.genesis.first_epoch if found is None else found.epoch, changes.end):
        if (change := changes.get(epoch)) is None or change.commitment.height > max_height:
            break
        found = change.certificate
    return found


def _list_changes(home: Home, reader: BlockReader, header: BlockHeader) -> list[EpochChange]:
    """Return the ends of the epochs up to a block. That of the epoch that it closes may not have formed."""
    changes = []
    for epoch in range(home.genesis.first_epoch, header.epoch + header.is_closing):
        if (change := reader.epoch_changes.get(epoch)) is not None:
            changes.append(change)
        elif epoch < header.epoch:
            raise HomeError(home.path, f"the proof of epoch {epoch} is missing; use another node", "no_proof")
    return changes
