"""Vectors for the state with which a continuation starts (U4), and for the numbers of its checkpoints (U5)."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from sequencer_spec.continuation.first_state import make_first_state
from sequencer_spec.continuation.states import States, encode_states, hash_states
from sequencer_spec.encoding import encode
from sequencer_spec.evm_blocks import Header
from sequencer_spec.execution.block import apply_block
from sequencer_spec.execution.commitment import compute_commitment
from sequencer_spec.execution.evm.rollup import list_head_entries
from sequencer_spec.execution.state import Environment
from sequencer_spec.execution.vm import BlockPosition, State
from sequencer_spec.generators import samples
from sequencer_spec.generators.case import Case, Handler, Json, from_hex, to_hex
from sequencer_spec.generators.continuation.states import render_states
from sequencer_spec.generators.inbox import add_l1, certify, checkpoint
from sequencer_spec.generators.samples import ALICE, ALPHA, BOB, EVM, EXTERNAL, fill, get_key, to_wire
from sequencer_spec.hashing import ZERO_DIGEST
from sequencer_spec.item_checks import check_item
from sequencer_spec.types.genesis import Genesis, Predecessor, Rollup, RollupKind
from sequencer_spec.types.inbox import InboxBody

DESCRIPTION = """
    Start a continuation from its encoded `genesis` and its encoded `inherited_state` (U4). If the input has `items`,
    also execute them as block 1, which has view 1 and is 1,000 ms younger than the genesis.
    Output: {valid: false} if no node may start, or else {valid: true, commitment, states}. `commitment` is the digest
    of the commitment of height 0. `states` has the final entries of the system state and of the embedded rollups, by
    namespace id and with amounts as decimal strings.
    """
UNIT = samples.GENESIS.parameters.stake_unit
SYSTEM: State = {f"deposit/{ALICE.hex()}": 10**6, f"sequence/{ALICE.hex()}/0": 3, f"reserve/{ALPHA}/usd": 9}
STATES: States = {0: SYSTEM, ALPHA: {f"balance/usd/{ALICE.hex()}": 9, "kv/a": b"text"}}


@samples.report_validity
def _run(given: Json) -> Json:
    genesis = samples.read_genesis(given)
    state = make_first_state(genesis, from_hex(given["inherited_state"]), Environment())
    commitment = compute_commitment(state, genesis.header, ZERO_DIGEST)
    if "items" in given:
        items = [(item, check_item(item, genesis)) for item in map(from_hex, given["items"])]
        apply_block(state, BlockPosition(1, genesis.time_ms + 1_000, False, 1, 0), items)
    embedded = {rollup: entries for rollup, entries in state.states.items() if rollup not in state.rollups.external}
    return {"commitment": to_hex(commitment.digest), "states": render_states({0: state.system_state, **embedded})}


def _make_genesis(data: bytes, *rollups: Rollup, **changes: Any) -> Genesis:
    predecessor = Predecessor(fill(1), 9, fill(2), hash_states(data), (("usd", 9),))
    rollups = (samples.GENESIS.get_rollup(ALPHA), *rollups)
    return replace(samples.GENESIS, rollups=rollups, predecessor=predecessor, **changes)


def _give(states: States | bytes, *rollups: Rollup, **changes: Any) -> Json:
    data = states if isinstance(states, bytes) else encode_states(states)
    return {"genesis": to_wire(_make_genesis(data, *rollups, **changes)), "inherited_state": to_hex(data)}


def _list_states() -> list[Case]:
    balances: State = {f"deposit/{get_key(f'v{i}').hex()}": amount for i, amount in enumerate((5 * UNIT, UNIT, 7))}
    bridge: State = {"inbox_count": 4, "inbox_hash": fill(4), "ether_deposited": 9, "bridge_frozen": 1, "burned": 5}
    bridge |= {f"exit/{BOB.hex()}": b"\xb0" * 20, f"withdrawn/{'a1' * 20}": 9}
    evm, now = samples.GENESIS.get_rollup(EVM), samples.GENESIS.time_ms // 1_000
    executors = samples.list_executors("one-", 1)
    external = replace(evm, kind=RollupKind.EXTERNAL, executors=executors, gas_per_second=4_000_000)

    def inherit_head(timestamp: int) -> States:
        head = Header(number=300, gas_limit=9, gas_used=9, timestamp=timestamp, extra_data=b"\xff" * 4, base_fee=10**12)
        return STATES | {EVM: {f"s/{'cc' * 20}/{'00' * 32}": b"\1", **dict(list_head_entries(head))}}

    staked = _give(STATES | {0: SYSTEM | balances}, validators=samples.list_validators(2, 1, 1, 1))
    gamma = samples.GENESIS.get_rollup(EXTERNAL)
    valid = [
        ("A state with every kind of system key", "U4.1 U4.3", _give(STATES | {0: SYSTEM | bridge})),
        ("A state whose fee balances cover the stakes more than, exactly, partly or not at all", "U4.2 U4.3", staked),
        ("A state with an external rollup", "U4.3", _give(STATES | {EXTERNAL: {"kv/a": 1}}, gamma)),
        ("An EVM head that is older than the genesis", "U4.3 U4.4", _give(inherit_head(now - 50), evm)),
        ("An EVM head that is younger than the genesis", "U4.4", _give(inherit_head(now + 50), evm)),
        ("The head of an external EVM rollup", "U4.4", _give(inherit_head(now - 50), external)),
    ]
    altered = to_hex(encode_states(STATES | {ALPHA: STATES[ALPHA] | {"kv/a": b"next"}}))
    invalid = [
        ("A state that differs from the one in the genesis", "U4.1", _give(STATES) | {"inherited_state": altered}),
        ("A missing state", "U4.1", _give(STATES) | {"inherited_state": "0x"}),
        ("A state without one of the rollups", "U4", _give(STATES, gamma)),
        ("A state with descending keys", "U4", _give(encode([(0, []), (ALPHA, [[("kv/b", 1), ("kv/a", 1)]])]))),
    ]
    return samples.list_validity_cases(_run, lambda given: given, valid, invalid)


def _list_checkpoints() -> Iterator[Case]:
    data = encode_states(STATES | {0: SYSTEM | {"inbox_count": 4, "inbox_hash": fill(4)}})
    genesis = add_l1(_make_genesis(data))
    assert genesis.l1 is not None
    genesis = replace(genesis, l1=replace(genesis.l1, first_epoch=5))
    for name, epoch, anchored in (
        ("A checkpoint below the first epoch is ignored", 4, None),
        ("The checkpoint of the first epoch anchors epoch 0", 5, "1"),
        ("The first epoch is subtracted from a later checkpoint", 7, "3"),
    ):
        item = certify(genesis.network_id, InboxBody(0, 4, fill(4), (checkpoint(epoch, 90),), ()), ("v0", "v1", "v2"))
        given = {"genesis": to_wire(genesis), "inherited_state": to_hex(data), "items": [to_hex(item)]}
        system = _run(given)["states"]["0"]
        assert (system["inbox_count"], system.get("anchored_epochs")) == ("5", anchored)
        yield Case(name, "U5.2", given, anchored is None)


HANDLER = Handler("first_state", DESCRIPTION, _run, lambda: [*_list_states(), *_list_checkpoints()])
