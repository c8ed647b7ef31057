"""The inherited state and the genesis of a continuation (U3, U5)."""

from __future__ import annotations

from dataclasses import replace

from sequencer_spec.continuation.exports import VerifiedExport
from sequencer_spec.continuation.states import States, encode_states, hash_states
from sequencer_spec.encoding import U64_MAX, require
from sequencer_spec.execution.claims import compute_supplies
from sequencer_spec.execution.transfers import list_queued
from sequencer_spec.execution.vm import State
from sequencer_spec.types.genesis import Genesis, Predecessor, Rollup
from sequencer_spec.types.outcome import Status
from sequencer_spec.types.transfer import Transfer

KEPT_PREFIXES = ("deposit/", "sequence/", "exit/", "reserve/", "withdrawn/")
KEPT_KEYS = ("burned", "inbox_count", "inbox_hash", "ether_deposited", "bridge_frozen")


def derive_states(export: VerifiedExport) -> States:
    """Return the inherited state (U3)."""
    states = keep_entries(export)
    return_stakes(export, states)
    conclude_pending_items(export, states)
    empty_queues(export, states)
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
    """Step 3: return the deposits of the undecided bundles, and credit the undecided deliveries."""
    for record in (each for each in export.pending if each.status is Status.PENDING):
        if record.transfer is not None:
            credit(states, record.transfer)
        elif record.bundle is not None:
            _add(states[0], f"deposit/{record.bundle.payer.hex()}", record.deposit)


def empty_queues(export: VerifiedExport, states: States) -> None:
    """Step 4: credit the queued transfers."""
    for transfer in list_queued(export.states[0]):
        credit(states, transfer)


def credit(states: States, transfer: Transfer) -> None:
    """Add a transfer's amount to its recipient and to the destination's reserve."""
    _add(states[transfer.destination], f"balance/{transfer.asset}/{transfer.to.hex()}", transfer.amount)
    _add(states[0], f"reserve/{transfer.destination}/{transfer.asset}", transfer.amount)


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


def _add(state: State, key: str, amount: int) -> None:
    value = state.get(key)
    state[key] = min((value if isinstance(value, int) else 0) + amount, U64_MAX)
