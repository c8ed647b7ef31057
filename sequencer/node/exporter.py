"""Export the certified state in the home of a stopped node (U2)."""

from __future__ import annotations

from contextlib import closing
from typing import NamedTuple

from sequencer.execution.continuation.export import Export, make_export
from sequencer.node.home.home import Home, HomeError
from sequencer.node.node import add_inherited_state, make_replica_config, open_store
from sequencer.node.store.block_reader import BlockReader
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.errors import DamagedStateError, StoreError
from sequencer.protocol.light.trust import TrustedEpoch
from sequencer.protocol.primitives import Height
from sequencer.replica.recovery import recover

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


def export_home(home: Home, height: Height | None = None) -> Export:
    """Export the block at `height`, by default the newest certified one that the node has.

    Raises:
        LocalError: The node is running, cannot prove the block, or has a rollup whose state it does not hold.
    """
    for rollup in home.genesis.rollups:
        rollup.require("export")
    config = make_replica_config(home)
    with closing(open_store(home)) as store:
        loaded, reader = store.load(), store.reader
        if loaded.alarm is not None:
            raise HomeError(home.path, f"the node has raised an alarm: {loaded.alarm}; use another node", "alarm")
        top = max(reader.get_block_heights()[1], 0 if loaded.snapshot_header is None else loaded.snapshot_header.height)
        certificate = _find_certificate(reader, top if height is None else min(height, top))
        if certificate is None or height not in (None, certificate.height):
            remedy = "let it run first" if certificate is None else f"the next lower one is {certificate.height}"
            raise HomeError(home.path, f"the node has no certified block at this height; {remedy}", "not_certified")
        stored = add_inherited_state(home, store.load_until(certificate.height))
        try:
            engine = recover(config, stored, lambda block, executed: None).engine
        except DamagedStateError:
            raise
        except StoreError:
            engine = None
        if engine is None or engine.commitment.digest != certificate.digest:
            problem = f"the node has pruned or lost the data of height {certificate.height}"
            raise HomeError(home.path, f"{problem}; choose a later height or another node", "pruned")
        changes = _list_changes(home, reader, engine.header.epoch + engine.header.is_closing, engine.header.epoch)
        # Large states are read from the store, so it must still be open.
        return make_export(engine, certificate, changes, None if config.executor is None else config.executor.signer)


def _find_certificate(reader: BlockReader, max_height: Height) -> CommitmentCertificate | None:
    """Return the newest certificate up to a height. A node may know that of a closing block only from its proof."""
    found, changes = reader.get_newest_certificate(max_height), reader.epoch_changes
    for epoch in range(0 if found is None else found.epoch, changes.end):
        if (change := changes.get(epoch)) is None or change.commitment.height > max_height:
            break
        found = change.certificate
    return found


def _list_changes(home: Home, reader: BlockReader, count: int, required: int) -> list[EpochChange]:
    changes: list[EpochChange] = []
    while len(changes) < count and (change := reader.epoch_changes.get(len(changes))) is not None:
        changes.append(change)
    if len(changes) < required:
        raise HomeError(home.path, f"the proof of epoch {len(changes)} is missing; use another node", "no_proof")
    return changes
