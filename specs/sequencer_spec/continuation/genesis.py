"""The genesis of a continuation (U3). Every check raises `InvalidError` to refuse it."""

from __future__ import annotations

from dataclasses import replace

from sequencer_spec.continuation.exports import VerifiedExport
from sequencer_spec.encoding import U64_MAX, decode, require
from sequencer_spec.execution.staking import list_keys
from sequencer_spec.execution.vm import State
from sequencer_spec.types.committee import Validator
from sequencer_spec.types.genesis import Genesis, Predecessor, Rollup
from sequencer_spec.types.primitives import MAX_COMMITTEE_SIZE, Epoch


def name_predecessor(export: VerifiedExport, is_recovery: bool = True) -> Predecessor:
    """Return what the genesis of a continuation says about the export."""
    old, epoch = export.genesis, int(export.system.get("epoch", 0))
    return Predecessor(
        commitment=export.commitment,
        committees=(read_validators(export, epoch), read_validators(export, epoch + 1)),
        first_founder_id=int(export.system["validator_ids"]) if is_recovery else old.founders.validators[0].id,
        network_id=old.network_id,
        first_time_ms=old.first_time_ms,
        first_parameters=old.first_parameters,
        is_recovery=is_recovery,
    )


def read_validators(export: VerifiedExport, epoch: Epoch) -> tuple[Validator, ...]:
    """Return the members of a committee (E1)."""
    if epoch in export.genesis.committees:
        return export.genesis.committees[epoch].validators
    keys = (f"committee/{epoch}/{index}" for index in range(MAX_COMMITTEE_SIZE))
    return tuple(decode(bytes(export.system[key]), Validator) for key in keys if key in export.system)


def verify_genesis(genesis: Genesis, export: VerifiedExport) -> None:
    """Check that the genesis can resume from the export."""
    old, system = export.genesis, export.system
    require(genesis.predecessor == name_predecessor(export, not genesis.is_upgrade), "wrong predecessor")
    for field in ("scheme", "fee_balances", "l1", "is_development", "ethereum_state"):
        require(getattr(genesis, field) == getattr(old, field), f"other {field}")
    require([*map(_get_fixed_fields, genesis.rollups)] == [*map(_get_fixed_fields, old.rollups)], "other rollups")
    require(genesis.l1 is None or export.last_epoch == genesis.first_epoch, "no last checkpoint")
    if genesis.is_upgrade:
        verify_upgrade(genesis, export)
        return
    verify_validators(genesis, system)
    gas = int(system.get("rollup_budgets", 0)) * genesis.parameters.evm_gas_per_second
    require(gas <= genesis.registration.gas_per_second, "too little gas for the registered rollups")


def verify_upgrade(genesis: Genesis, export: VerifiedExport) -> None:
    """Check what only a recovery may change. None of this depends on the exported state."""
    old = export.genesis
    require((genesis.name, genesis.validators) == (old.name, old.validators), "other name or founders")
    require(genesis.time_ms == export.commitment.time_ms, "other time")
    require(genesis.parameters.stake_unit <= old.parameters.stake_unit, "higher stake unit")


def verify_validators(genesis: Genesis, system: State) -> None:
    """Check that the validators can be registered in the exported system state."""
    kinds = ("deposit", "staked", "held", "burned", "upload_deposits", "rewards")
    supply = sum(int(value) for key, value in system.items() if key.split("/")[0] in kinds)
    for each in genesis.committee.validators:
        consensus, l1, encryption, *hosts = list_keys(each)
        executor = f"key/executor/{each.public_key.hex()}"
        require(system.keys().isdisjoint([consensus, l1, encryption, executor]), "old key")
        for host in system.keys() & hosts:
            require(bytes(system[host]).startswith(each.account), "old key")
        require(system.get(f"name/{each.name}", each.account) == each.account, "name taken")
        stake = bytes(system.get(f"stake/{each.account.hex()}", bytes(33)))
        bonded, is_slashed = int.from_bytes(stake[:8]), stake[32]
        require(not is_slashed, "slashed")
        supply += max(0, each.power * genesis.parameters.stake_unit - bonded)
    require(supply <= U64_MAX, "supply too large")


def _get_fixed_fields(rollup: Rollup) -> Rollup:
    if rollup.plugin is not None and not rollup.is_secured:
        rollup = replace(rollup, plugin=replace(rollup.plugin, version=""))
    return replace(rollup, state_quota=0)
