"""The genesis of a continuation (U3). Every check raises `InvalidError` to refuse it."""

from dataclasses import replace

from sequencer_spec.encoding import U64_MAX, decode, require
from sequencer_spec.execution.staking import list_keys, read_stake
from sequencer_spec.execution.vm import State
from sequencer_spec.types.committee import Validator
from sequencer_spec.types.genesis import Genesis, Predecessor, Rollup
from sequencer_spec.types.primitives import MAX_COMMITTEE_SIZE, Epoch
from sequencer_spec.upgrades.exports import VerifiedExport

FIXED_FIELDS = ("scheme", "fee_balances", "l1", "is_development", "ethereum_state")
FEE_UNIT_KEYS = ("deposit", "staked", "held", "burned", "upload_deposits", "rewards")
"""The system keys, or their first components, that hold fee units (A17)."""


def name_predecessor(export: VerifiedExport, is_recovery: bool = True) -> Predecessor:
    """Return the predecessor field of a genesis that continues from this export (U3)."""
    old = export.genesis
    epoch = int(export.system.get("epoch", 0))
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
    """Return the members of a committee in an export, for the predecessor field of a continuation (U3)."""
    if epoch in export.genesis.committees:
        return export.genesis.committees[epoch].validators
    keys = (f"committee/{epoch}/{index}" for index in range(MAX_COMMITTEE_SIZE))
    return tuple(decode(bytes(export.system[key]), Validator) for key in keys if key in export.system)


def verify_genesis(genesis: Genesis, export: VerifiedExport) -> None:
    """Check that the genesis of a continuation names the export, and changes only what it may (U3)."""
    old = export.genesis
    system = export.system
    require(genesis.predecessor == name_predecessor(export, is_recovery=not genesis.is_upgrade), "wrong predecessor")
    for field in FIXED_FIELDS:
        require(getattr(genesis, field) == getattr(old, field), f"other {field}")

    new_rollups = [_get_fixed_fields(rollup) for rollup in genesis.rollups]
    old_rollups = [_get_fixed_fields(rollup) for rollup in old.rollups]
    require(new_rollups == old_rollups, "other rollups")
    require(genesis.l1 is None or export.last_epoch == genesis.first_epoch, "no last checkpoint")
    if genesis.is_upgrade:
        verify_upgrade(genesis, export)
        return

    verify_validators(genesis, system)
    gas = int(system.get("rollup_budgets", 0)) * genesis.parameters.evm_gas_per_second
    require(gas <= genesis.registration.gas_per_second, "too little gas for the registered rollups")


def verify_upgrade(genesis: Genesis, export: VerifiedExport) -> None:
    """Check that the genesis of an upgrade keeps what only a recovery may change (U3)."""
    old = export.genesis
    require((genesis.name, genesis.validators) == (old.name, old.validators), "other name or founders")
    require(genesis.time_ms == export.commitment.time_ms, "other time")
    require(genesis.parameters.stake_unit <= old.parameters.stake_unit, "higher stake unit")


def verify_validators(genesis: Genesis, system: State) -> None:
    """Check the founders of a recovery, and that all fee units fit in 64 bits with their new stake (U3)."""
    supply = 0
    for key, value in system.items():
        first_component, _, _ = key.partition("/")
        if first_component in FEE_UNIT_KEYS:
            supply += int(value)

    for founder in genesis.committee.validators:
        verify_founder(founder, system)
        needed_stake = founder.power * genesis.parameters.stake_unit
        supply += max(0, needed_stake - read_stake(system, founder.account).bonded)

    require(supply <= U64_MAX, "supply too large")


def verify_founder(founder: Validator, system: State) -> None:
    """Check that a founder of a recovery has new keys, its own name and an account that is not slashed (U3)."""
    keys = list_keys(founder)
    executor_key = f"key/executor/{founder.public_key.hex()}"
    for key in (keys.consensus, keys.l1, keys.encryption, executor_key):
        require(key not in system, "old key")

    # The host keys of the founder's own account are exempt.
    for key in (keys.votes_host, keys.data_host, keys.open_host):
        if key in system:
            require(bytes(system[key]).startswith(founder.account), "old key")

    require(system.get(f"name/{founder.name}", founder.account) == founder.account, "name taken")
    require(not read_stake(system, founder.account).is_slashed, "slashed")


def _get_fixed_fields(rollup: Rollup) -> Rollup:
    """Return a rollup without the quota and the plug-in version, as far as a continuation may change them (U3)."""
    if rollup.plugin is not None and not rollup.is_secured:
        rollup = replace(rollup, plugin=replace(rollup.plugin, version=""))
    return replace(rollup, state_quota=0)
