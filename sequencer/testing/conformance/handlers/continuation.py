"""The handlers for the exports, the inherited state and the first state of specs/continuation.md."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from sequencer.api.encoding import state_value_to_json, to_hex
from sequencer.execution.continuation.export import Export, verify_exports
from sequencer.execution.continuation.inheritance import derive_states, verify_continuation
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.inherited_state import compute_state_hash, encode_states
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import LocalError, VerificationError
from sequencer.protocol.items.item import check_item
from sequencer.protocol.light import TrustedEpoch
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, StateValue
from sequencer.testing.conformance.handlers.execution import BLOCK_INTERVAL_MS, WORK_PER_STEP, finish_block
from sequencer.testing.conformance.vectors import Json, from_hex


def _verify_export(given: Json) -> Json:
    trust = given["trust"] and TrustedEpoch(given["trust"]["epoch"], from_hex(given["trust"]["digest"]))
    try:
        exports = [Export.from_bytes(from_hex(each)) for each in given["exports"]]
        export = verify_exports(exports, Genesis.from_bytes(from_hex(given["genesis"])), trust, verify_ed25519)
    except (LocalError, VerificationError):
        return {"valid": False}
    if "continuation" not in given:
        states = derive_states(export)
        rendered = {str(namespace): _render(entries.items()) for namespace, entries in states.items()}
        return {"valid": True, "state_hash": to_hex(compute_state_hash(encode_states(states))), "states": rendered}
    try:
        verify_continuation(Genesis.from_bytes(from_hex(given["continuation"])), export)
    except VerificationError:
        return {"valid": True, "continues": False}
    return {"valid": True, "continues": True}


def _start(given: Json) -> Json:
    genesis = Genesis.from_bytes(from_hex(given["genesis"]))
    try:
        engine = ExecutionEngine(genesis, inherited_state=from_hex(given["inherited_state"]))
    except LocalError:
        return {"valid": False}
    commitment, parent = engine.commitment, engine.header
    if "items" in given:
        time_ms = parent.time_ms + BLOCK_INTERVAL_MS
        items = [(item, check_item(item, genesis.item_rules, verify_ed25519)) for item in map(from_hex, given["items"])]
        engine.begin(replace(parent, view=1, height=1, parent_digest=parent.digest, time_ms=time_ms), items)
        finish_block(engine, (), WORK_PER_STEP)
    namespaces = (SYSTEM_NAMESPACE, *(rollup.id for rollup in genesis.rollups if not rollup.supports.attestations))
    states = {str(each): _render(engine.get_state(each).get_entries()) for each in namespaces}
    return {"valid": True, "commitment": to_hex(commitment.digest), "states": states}


def _render(entries: Iterable[tuple[str, StateValue]]) -> Json:
    return {key: state_value_to_json(value) for key, value in entries if value}


HANDLERS = {"export": _verify_export, "first_state": _start}
