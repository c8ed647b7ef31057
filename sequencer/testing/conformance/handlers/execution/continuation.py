"""The handlers for snapshots, exports and the genesis of a continuation (U2, U3)."""

from dataclasses import replace
from typing import Any

from msgspec import msgpack

from sequencer.api.encoding import to_hex
from sequencer.execution.engine.capture import capture_snapshot
from sequencer.execution.engine.snapshot import iterate_omitted_states
from sequencer.execution.engine.snapshot_verification import verify_snapshot
from sequencer.execution.engine.startup import restore_engine
from sequencer.execution.upgrades.export import Export, verify_export
from sequencer.execution.upgrades.genesis import continue_genesis, verify_continuation
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.commitment import Commitment
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import DecodeError, LocalError, StoreError, VerificationError
from sequencer.protocol.light import TrustedEpoch
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.state.state_tree import StateTree, build_tree
from sequencer.protocol.state.storage import MAX_INLINE_STATE_BYTES, PartialState
from sequencer.testing.conformance.vectors import Json, from_hex


def _verify_export(given: Json) -> Json:
    trust = given["trust"] and TrustedEpoch(given["trust"]["epoch"], from_hex(given["trust"]["digest"]))
    try:
        genesis = Genesis.from_bytes(from_hex(given["genesis"]))
        export = verify_export(Export.from_bytes(from_hex(given["export"])), genesis, trust, verify_ed25519)
    except LocalError, VerificationError:
        return {"valid": False}
    if "continuation" not in given:
        draft = replace(genesis, time_ms=export.commitment.time_ms)
        return {"valid": True, "predecessor": to_hex(encode(continue_genesis(draft, export).predecessor))}
    try:
        verify_continuation(Genesis.from_bytes(from_hex(given["continuation"])), export)
    except DecodeError, VerificationError:
        return {"valid": True, "continues": False}
    return {"valid": True, "continues": True}


class _GivenStates:
    """A `StateStorage` that holds the states of a case."""

    max_inline_bytes = MAX_INLINE_STATE_BYTES

    def __init__(self, states: list[str]) -> None:
        trees = (build_tree(msgpack.decode(from_hex(state), type=list[tuple[str, Any]])) for state in states)
        self._trees = {tree.root: tree for tree in trees}

    def open(self, namespace: RollupId, root: Digest) -> StateTree:
        return self._trees[root]

    def unload(self, namespace: RollupId, state: StateTree) -> StateTree:
        return state

    def open_partial(self, namespace: RollupId) -> PartialState:
        raise LocalError("the states of a case are complete")

    def check(self) -> None:
        """Do nothing, because no load can fail."""


def _install_snapshot(given: Json) -> Json:
    genesis = Genesis.from_bytes(from_hex(given["genesis"]))
    storage = _GivenStates(given["states"])
    data = from_hex(given["snapshot"])
    header = decode(from_hex(given["header"]), BlockHeader, "header")
    try:
        verify_snapshot(data, decode(from_hex(given["commitment"]), Commitment, "commitment"))
        obtained = sorted([key, to_hex(root)] for key, root in iterate_omitted_states(data, genesis, storage))
        engine = restore_engine(genesis, data, header, storage=storage)
    except StoreError:
        return {"valid": False}
    own = capture_snapshot(engine.state).split(storage.max_inline_bytes)
    if own.data != data:
        return {"valid": False}
    return {
        "valid": True,
        "obtained": obtained,
        "stored": sorted([key, to_hex(state.root)] for key, state in own.states),
    }


HANDLERS = {"export": _verify_export, "snapshot_form": _install_snapshot}
