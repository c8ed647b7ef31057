"""The plan of an upgrade, and the genesis that every node derives from it at the halt (U3).

`check_plan` reads no state, and `derive_genesis` accepts every state. No user can therefore make an upgrade fail after
the operators have agreed on it.

For example, a plan has `last_epoch=7` and `parameters={"fee_base": 500}`. Each node stops after the closing block of
epoch 7 and exports its state. From the plan and that export, all derive the same genesis: the old one with the new fee,
the closing block's time, and a record of that block. The validators that were elected for epoch 8 continue from it.
"""

from dataclasses import replace

import msgspec

from sequencer.execution.extensions.staking.genesis import count_genesis_supply
from sequencer.execution.upgrades.export import VerifiedExport
from sequencer.execution.upgrades.genesis import make_predecessor
from sequencer.protocol.chain.genesis import MAX_GENESIS_BYTES, Genesis, RegistrationRules, Rollup
from sequencer.protocol.codec import U32, U64, U64_MAX
from sequencer.protocol.errors import DecodeError, VerificationError
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Address, Digest, Epoch
from sequencer.protocol.version import PROTOCOL_VERSION

_MAX_PREDECESSOR_BYTES = 256 << 10
"""Enough for a `Predecessor` with two committees of the largest size."""


class UpgradePlan(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """What the operators agree on before an upgrade. Each change defaults to leaving the genesis as it is."""

    genesis_hash: Digest
    """The hash of the genesis that the upgrade replaces."""
    last_epoch: Epoch
    protocol_version: U32
    """The version of the release that runs afterwards."""
    parameters: dict[str, int] = {}
    state_quotas: dict[str, int] = {}
    """New quotas in bytes, by the name of a rollup of the genesis."""
    plugin_versions: dict[str, str] = {}
    """New versions, by the name of a rollup of the genesis."""
    open_staking: bool | None = None
    """Whether any account may validate. Closing an open set allows the founders and `add_validators`."""
    add_validators: tuple[Address, ...] = ()
    remove_validators: tuple[Address, ...] = ()
    """The stake accounts that enter and leave a closed validator set. The next election applies the change."""
    open_registration: bool | None = None
    """Whether any account may register a rollup."""
    registration_accounts: tuple[Address, ...] | None = None
    """The only accounts that may register a rollup."""
    registration_call_groups: tuple[int, ...] | None = None
    registration_gas_per_second: U64 | None = None
    registration_state_bytes: U64 | None = None
    registration_places: U32 | None = None
    """These replace the fields of `RegistrationRules`. Rollups that have already registered keep what they reserve."""


def check_plan(plan: UpgradePlan, genesis: Genesis) -> None:
    """Raise `VerificationError` unless the plan can upgrade this network, whatever its state is at the halt.

    Only the release that a plan names knows all parameters and their ranges. An earlier one checks the other changes.
    """
    genesis = genesis.original
    if plan.genesis_hash != genesis.hash:
        problem = f"is 0x{plan.genesis_hash.hex()}, but this genesis is 0x{genesis.hash.hex()}"
        raise _make_error("genesis_hash", f"{problem}; complete any earlier upgrade, or plan from the current genesis")
    if plan.last_epoch < genesis.first_epoch:
        raise _make_error("last_epoch", f"must be at least {genesis.first_epoch}, the first epoch of this genesis")
    if plan.protocol_version < genesis.protocol_version:
        problem = f"must be at least the network's version, {genesis.protocol_version}"
        raise _make_error("protocol_version", f"{problem}; make the plan with the release that will run afterwards")
    if genesis.pins:
        problem = "a network with a forked rollup cannot be continued; copy its changes with anvil_dumpState"
        raise _make_error("genesis_hash", problem)
    if plan.protocol_version > PROTOCOL_VERSION:
        plan = msgspec.structs.replace(plan, parameters={})
    draft = _apply_changes(plan, genesis)
    try:
        draft.verify()
    except DecodeError as error:
        raise _make_error(error.path.removeprefix("genesis."), error.reason) from None
    if len(draft.to_bytes()) + _MAX_PREDECESSOR_BYTES > MAX_GENESIS_BYTES:
        raise _make_error("genesis_hash", "the genesis file is too large to hold two committees as well")
    if count_genesis_supply(draft) > U64_MAX:  # A new node builds the state of height 0 before it syncs.
        raise _make_error("parameters.executor_bond", "would raise the supply of the genesis beyond 64 bits; lower it")
    _check_committees(draft.parameters, genesis)


def derive_genesis(plan: UpgradePlan, export: VerifiedExport) -> Genesis:
    """Return the genesis that continues a network from the end of the plan's last epoch.

    Raises:
        VerificationError: The plan fails `check_plan` or needs another release, or the export is of another block.
    """
    check_plan(plan, export.genesis)
    if plan.protocol_version != PROTOCOL_VERSION:
        problem = f"is {plan.protocol_version}, but this program has version {PROTOCOL_VERSION}"
        raise _make_error("protocol_version", f"{problem}; use the release that made the plan")
    last = export.commitment
    if last.epoch != plan.last_epoch or export.committee.epoch != plan.last_epoch + 1:
        problem = f"the export of height {last.height} does not end epoch {plan.last_epoch}"
        raise _make_error("last_epoch", f"{problem}; use the export that a node wrote at the halt")
    draft = _apply_changes(plan, export.genesis)
    return replace(draft, time_ms=last.time_ms, predecessor=make_predecessor(export, is_recovery=False))


def _check_committees(parameters: Parameters, genesis: Genesis) -> None:
    """Refuse parameters that would not suit some committee that the network can elect before the halt."""
    unit = genesis.parameters.stake_unit
    if parameters.stake_unit > unit:
        # If no member had the new minimum, the first account to bond it would be elected alone.
        raise _make_error("parameters.stake_unit", f"must be at most {unit}, as more could unseat every validator")
    size = genesis.parameters.max_committee_size
    if genesis.allowed_accounts is not None:
        # A validator that an earlier upgrade has removed may still be waiting for a replacement.
        elected = (*genesis.committee.validators, *genesis.get_committee(genesis.first_epoch + 1).validators)
        size = min(size, len(genesis.allowed_accounts.union(validator.account for validator in elected)))
    if parameters.max_committee_size < size:
        problem = f"leaves room for {parameters.max_committee_size} validators, but the network can elect {size}"
        remedy = "choose a lower value, or limit the validator set in an earlier upgrade"
        raise _make_error("parameters.max_batch_bytes", f"{problem}; {remedy}")


def _apply_changes(plan: UpgradePlan, genesis: Genesis) -> Genesis:
    """Return the changed genesis, still without its new time and predecessor."""
    for name in plan.parameters:
        if name not in Parameters.__struct_fields__:
            raise _make_error(f"parameters.{name}", "is not a parameter of this release; check its spelling")
    names = [rollup.name for rollup in genesis.rollups]
    for field in ("state_quotas", "plugin_versions"):
        for name in getattr(plan, field):
            if name not in names:
                raise _make_error(f"{field}.{name}", f"is not a rollup of the genesis; choose from {', '.join(names)}")
    return replace(
        genesis,
        protocol_version=PROTOCOL_VERSION,
        rollups=tuple(_change_rollup(plan, rollup) for rollup in genesis.rollups),
        parameters=replace(genesis.parameters, **plan.parameters),
        allowed_validators=_list_allowed_validators(plan, genesis),
        registration=_change_registration(plan, genesis.registration),
        predecessor=None,
    )


def _change_rollup(plan: UpgradePlan, rollup: Rollup) -> Rollup:
    plugin = rollup.plugin
    if rollup.name in plan.plugin_versions:
        field = f"plugin_versions.{rollup.name}"
        if plugin is None:
            raise _make_error(field, "the rollup has a built-in VM; remove the entry")
        if rollup.is_secured:
            raise _make_error(field, "another version could prove an honest assertion false; remove the entry")
        plugin = replace(plugin, version=plan.plugin_versions[rollup.name])
    return replace(rollup, plugin=plugin, state_quota=plan.state_quotas.get(rollup.name, rollup.state_quota))


def _list_allowed_validators(plan: UpgradePlan, genesis: Genesis) -> tuple[Address, ...] | None:
    allowed = genesis.allowed_accounts
    is_open = allowed is None if plan.open_staking is None else plan.open_staking
    if is_open:
        if plan.add_validators or plan.remove_validators:
            raise _make_error("open_staking", "accounts can enter or leave only a closed validator set; close it")
        return None
    if allowed is None:
        allowed = frozenset(founder.account for founder in genesis.founders.validators)
    for account in plan.remove_validators:
        if account not in allowed or account in plan.add_validators:
            problem = f"0x{account.hex()} must be in the validator set, and not among the added accounts"
            raise _make_error("remove_validators", problem)
    allowed = allowed.union(plan.add_validators).difference(plan.remove_validators)
    if not allowed:
        raise _make_error("remove_validators", "must leave at least one account")
    return tuple(sorted(allowed))


def _change_registration(plan: UpgradePlan, rules: RegistrationRules) -> RegistrationRules:
    if plan.registration_accounts is not None:
        if plan.open_registration:
            raise _make_error("registration_accounts", "cannot be combined with open registration")
        rules = replace(rules, accounts=tuple(sorted(set(plan.registration_accounts))))
    elif plan.open_registration:
        rules = replace(rules, accounts=None)
    elif plan.open_registration is not None:
        rules = replace(rules, accounts=rules.accounts or ())
    if plan.registration_call_groups is not None:
        rules = replace(rules, call_groups=tuple(sorted(set(plan.registration_call_groups))))
    if plan.registration_gas_per_second is not None:
        rules = replace(rules, gas_per_second=plan.registration_gas_per_second)
    if plan.registration_state_bytes is not None:
        rules = replace(rules, state_bytes=plan.registration_state_bytes)
    if plan.registration_places is not None:
        rules = replace(rules, places=plan.registration_places)
    return rules


def _make_error(field: str, problem: str) -> VerificationError:
    return VerificationError(f"plan.{field}: {problem}", check=f"plan.{field}")
