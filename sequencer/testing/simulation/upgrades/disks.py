"""Read from a simulated node's disk what a continuation needs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from sequencer.execution.continuation.export import VerifiedExport, make_export, verify_export
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.execution.engine.snapshot import EngineSnapshot
from sequencer.protocol.chain.commitment import CommitmentCertificate
from sequencer.protocol.primitives import Height
from sequencer.replica.attestation.attester import ExecutorIdentity
from sequencer.replica.recovery import recover
from sequencer.testing.simulation.executors.behaviours import Executor
from sequencer.testing.simulation.executors.geth import GethBlock
from sequencer.testing.simulation.runtime.node import SimulatedNode
from sequencer.vm.geth.blocks import read_cursor


class StoppedExecutor(NamedTuple):
    """What an executor takes into a new cluster."""

    identity: ExecutorIdentity
    snapshot: EngineSnapshot
    geth_blocks: list[GethBlock]


def replay_disk(node: SimulatedNode, height: Height) -> ExecutionEngine | None:
    """Return a node's state after a block, or None if its disk lacks the data."""
    with node.store.borrow() as store:
        engine = recover(node.config, store.load_until(height), lambda block, executed: None).engine
    return engine if engine.height == height else None


def export_disk(node: SimulatedNode, certificate: CommitmentCertificate) -> VerifiedExport | None:
    """Return a node's own export of a certified block, or None if its disk lacks the data."""
    genesis = node.config.genesis
    if certificate.height <= genesis.header.height or (engine := replay_disk(node, certificate.height)) is None:
        return None
    epochs = range(genesis.first_epoch, engine.header.epoch + engine.header.is_closing)
    with node.store.borrow() as store:
        changes = [change for change in map(store.reader.epoch_changes.get, epochs) if change is not None]
    if len(changes) != len(epochs):
        return None
    export = make_export(engine, certificate, changes, keep_external_states=True)
    return verify_export(export, genesis, None, node.config.verifier)


def export_newest(nodes: Sequence[SimulatedNode], *, is_closing: bool) -> VerifiedExport | None:
    """Export the highest certified block that one of the nodes has, or the highest that closes an epoch."""
    for node in sorted(nodes, key=lambda node: -node.store.durable.certified_height):
        durable = node.store.durable
        certificate = durable.certificate
        if is_closing:
            certificate = durable.epoch_changes[-1].certificate if durable.epoch_changes else None
        if certificate is not None and (export := export_disk(node, certificate)) is not None:
            return export
    return None


def read_executor(node: Executor, max_height: Height) -> StoppedExecutor | None:
    """Return an executor's newest state up to a height, or None if it has pruned it or its rollup is frozen."""
    rollup = node.identity.rollup
    engine = replay_disk(node, min(max_height, node.store.durable.height))
    if engine is None or engine.is_frozen(rollup):
        return None
    if node.geth:
        blocks = node.geth.blocks[: read_cursor(engine.get_state(rollup)).sealed + 1]
    else:
        blocks = []
    return StoppedExecutor(node.identity, EngineSnapshot.from_bytes(engine.take_snapshot()), blocks)
