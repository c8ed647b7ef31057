"""The inherited state and the genesis of a continuation (U3, U5)."""

from __future__ import annotations

from dataclasses import replace

from sequencer_spec.continuation.exports import VerifiedExport
from sequencer_spec.continuation.states import States, encode_states, hash_states
from sequencer_spec.encoding import U64_MAX, DecodeError, decode, require
from sequencer_spec.execution.access import read_access
from sequencer_spec.execution.claims import compute_supplies
from sequencer_spec.execution.entry import LogEntry
from sequencer_spec.execution.genesis import make_declared_state
from sequencer_spec.execution.state import Environment
from sequencer_spec.execution.vm import BALANCE_VMS, OUTBOX, State
from sequencer_spec.execution.waiting import compute_key_fee
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.cross_rollup import CrossRollupMessage
from sequencer_spec.types.genesis import Genesis, Predecessor, Rollup
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.primitives import StateValue

KEPT_PREFIXES = ("deposit/", "sequence/", "exit/", "reserve/", "withdrawn/")
KEPT_KEYS = ("burned", "inbox_count", "inbox_hash", "ether_deposited", "bridge_frozen")


def derive_states(export: VerifiedExport) -> States:
    """Return the inherited state (U3)."""
    states = keep_entries(export)
    return_stakes(export, states)
    conclude_pending_items(export, states)
    empty_outboxes(export, states)
    return states


def keep_entries(export: VerifiedExport) -> States:
    """Step 1: keep the rollups, and the part of the system state that refers to no height or epoch."""
    states = {namespace: dict(state) for namespace, state in export.states.items()}
    states[0] = {key: value for key, value in states[0].items() if key.startswith(KEPT_PREFIXES) or key in KEPT_KEYS}
    return states


def return_stakes(export: VerifiedExport, states: States) -> None:
    """Step 2: add the bonded and the unbonding stake to each fee balance."""
    for key, record in export.states[0].items():
        if key.startswith("stake/"):
            bonded, unbonding = int.from_bytes(bytes(record)[:8]), int.from_bytes(bytes(record)[8:16])
            _add(states[0], "deposit/" + key.removeprefix("stake/"), bonded + unbonding)


def conclude_pending_items(export: VerifiedExport, states: States) -> None:
    """Step 3: refund the undecided bundles, and credit the undecided deliveries."""
    for record in (each for each in export.pending if each.status is Status.PENDING):
        if record.message is not None:
            credit(states, record.message)
        elif record.bundle is not None and f"forced/{record.bundle.id.hex()}" not in export.states[0]:
            _add(states[0], f"deposit/{record.bundle.payer.hex()}", compute_withheld(export.genesis, record.bundle))


def compute_withheld(genesis: Genesis, bundle: Bundle) -> int:
    """Return the maximum fee and the deposits of a pending bundle that was not forced (A17, A25, A28)."""
    state = make_declared_state(genesis, Environment())
    entry = LogEntry(bundle.id, 0, state.block, read_access(bundle, state.rollups), bundle)
    entry.parents = {rollup: [] for rollup in bundle.rollups}
    entry.evm_rollups = frozenset(state.evms).intersection(bundle.rollups)
    embedded = [leg for leg in bundle.legs if leg.rollup not in state.rollups.external]
    plugins = [each.id for each in genesis.rollups if each.plugin is not None]
    deposits = compute_key_fee(state, entry, genesis.blocking_heights)
    deposits += state.accounts.compute_state_deposit(embedded, plugins)
    return state.accounts.compute_max_fee(bundle) + deposits


def empty_outboxes(export: VerifiedExport, states: States) -> None:
    """Step 4: deliver the messages that wait, unless a delivery was admitted or the message cannot be honest."""
    destinations = [each.id for each in export.genesis.rollups if _has_balances(each)]
    for rollup in sorted(states):
        for key in sorted(key for key in states[rollup] if key.startswith(OUTBOX)):
            message = _decode_message(states[rollup].pop(key))
            if message is None or message.source != rollup or message.destination not in destinations:
                continue
            reserve, is_admitted = f"reserve/{rollup}/{message.asset}", f"inbox/{message.id.hex()}" in export.states[0]
            if not is_admitted and message.amount <= int(states[0].get(reserve, 0)):
                _add(states[0], reserve, -message.amount)
                credit(states, message)


def credit(states: States, message: CrossRollupMessage) -> None:
    """Add a message's amount to its recipient and to the destination's reserve."""
    _add(states[message.destination], f"balance/{message.asset}/{message.to.hex()}", message.amount)
    _add(states[0], f"reserve/{message.destination}/{message.asset}", message.amount)


def name_predecessor(export: VerifiedExport) -> Predecessor:
    """Return what the genesis of a continuation says about the export (U3)."""
    commitment, state_hash = export.commitment, hash_states(encode_states(derive_states(export)))
    supplies = tuple(sorted((+compute_supplies(export.genesis, 0)).items()))
    return Predecessor(commitment.network_id, commitment.height, commitment.digest, state_hash, supplies)


def verify_genesis(genesis: Genesis, export: VerifiedExport) -> None:
    """Raise `InvalidError` unless the genesis continues the export (U3, U5)."""
    old = export.genesis
    require(genesis.predecessor == name_predecessor(export), "wrong predecessor")
    require([*map(_get_fixed_fields, genesis.rollups)] == [*map(_get_fixed_fields, old.rollups)], "other rollups")
    l1 = None if old.l1 is None else replace(old.l1, first_epoch=old.l1.first_epoch + export.last_epoch)
    require(genesis.l1 == l1, "wrong L1")
    for validator in genesis.validators:
        require(l1 is None or f"key/l1/{validator.l1_address.hex()}" not in export.states[0], "old L1 key")


def _get_fixed_fields(rollup: Rollup) -> Rollup:
    return replace(rollup, state=(), executors=(), plugin=None, state_quota=0)


def _has_balances(rollup: Rollup) -> bool:
    return rollup.plugin.has_balances if rollup.plugin else rollup.vm in BALANCE_VMS


def _decode_message(value: StateValue) -> CrossRollupMessage | None:
    try:
        message: CrossRollupMessage = decode(value if isinstance(value, bytes) else b"", CrossRollupMessage)
    except DecodeError:
        return None
    return message


def _add(state: State, key: str, amount: int) -> None:
    value = state.get(key)
    state[key] = min((value if isinstance(value, int) else 0) + amount, U64_MAX)
