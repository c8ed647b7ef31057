"""Derive the genesis of a continuation from a verified export, and check it against the exported state (U3)."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from sequencer.execution.atomicity.system.directory import make_executor_record_key
from sequencer.execution.atomicity.system.rent import BUDGETS_KEY
from sequencer.execution.continuation.export import VerifiedExport
from sequencer.execution.security.rewards import REWARDS_PREFIX
from sequencer.execution.security.uploads import DEPOSITS_KEY
from sequencer.execution.staking import ledger
from sequencer.execution.staking.committees import read_committee
from sequencer.execution.staking.genesis import map_genesis_stakes
from sequencer.protocol.chain.genesis import Genesis, Predecessor
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.assets import BURNED_KEY, FEE_BALANCE_PREFIX


def continue_genesis(draft: Genesis, export: VerifiedExport) -> Genesis:
    """Return the exported genesis with those choices of `draft` that an upgrade can change."""
    old, last, read = export.genesis, export.commitment, export.system.get
    committees = (read_committee(read, old, last.epoch + last.is_closing + each) for each in (0, 1))
    validators = tuple(each for committee in committees for each in committee.validators)
    next_id = ledger.read_amount(read, ledger.VALIDATOR_IDS_KEY)
    rollups, drafts = [], {each.id: each for each in draft.rollups}
    for rollup in old.rollups:
        new, plugin = drafts.get(rollup.id, rollup), rollup.plugin
        # Another version could prove an honest assertion false.
        if plugin is not None and new.plugin is not None and not rollup.supports.steps:
            plugin = replace(plugin, version=new.plugin.version)
        rollups.append(replace(rollup, plugin=plugin, state_quota=new.state_quota))
    return replace(
        old,
        name=draft.name,
        time_ms=draft.time_ms,
        validators=draft.validators,
        rollups=tuple(rollups),
        parameters=draft.parameters,
        allowed_validators=draft.allowed_validators,
        registration=draft.registration,
        predecessor=Predecessor(last, validators, next_id, old.network_id, old.first_time_ms, old.first_parameters),
    )


def verify_continuation(genesis: Genesis, export: VerifiedExport) -> None:
    """Raise `VerificationError` unless the genesis can resume from the export."""
    for field, problem in _find_problems(genesis, export):
        raise VerificationError(f"genesis.{field}: {problem}", check=f"continuation.{field}")


def count_liquid_units(export: VerifiedExport) -> int:
    """Return the fee units of an export that are neither staked nor burned."""
    prefixes = FEE_BALANCE_PREFIX, REWARDS_PREFIX
    balances = (int(value) for key, value in export.system.iterate_entries() if key.startswith(prefixes))
    deposits = sum(each.deposit for each in export.snapshot.pending)
    return sum(balances) + deposits + ledger.read_amount(export.system.get, DEPOSITS_KEY)


def count_created_stake(genesis: Genesis, export: VerifiedExport) -> int:
    """Return the fee units that a continuation creates, because its validators' accounts have not bonded them."""
    stakes = map_genesis_stakes(genesis).items()
    return sum(max(0, stake - ledger.read_stake(export.system.get, account).bonded) for account, stake in stakes)


def _find_problems(genesis: Genesis, export: VerifiedExport) -> Iterator[tuple[str, str]]:
    expected, read = continue_genesis(genesis, export), export.system.get
    for field in ("predecessor", *Genesis.__struct_fields__):
        if getattr(genesis, field) != getattr(expected, field):
            yield field, f"does not follow from the export of height {export.commitment.height}"
    if genesis.l1 is not None and export.committee.epoch != genesis.first_epoch:
        yield "l1", "needs the last checkpoint, which the export lacks; export from another node, or a lower --height"
    for validator in genesis.committee.validators:
        name, account = validator.name, validator.account
        # A continuation can repeat an epoch, in which the signatures of a reused L1 key would count twice.
        if any(
            map(read, (*ledger.map_record_keys(validator).values(), make_executor_record_key(validator.public_key)))
        ):
            yield "validators", f"{name} reuses a key of this network; generate new keys"
        if read(ledger.make_name_key(name)) not in (None, account):
            yield "validators", f"the name {name} belongs to another stake account; use that account or another name"
        if ledger.read_stake(read, account).is_slashed:
            yield "validators", f"the stake account of {name} has been slashed; use another name and account"
    held = count_liquid_units(export) + sum(ledger.read_amount(read, key) for key in (ledger.STAKED_KEY, BURNED_KEY))
    if held + count_created_stake(genesis, export) > U64_MAX:
        yield "validators", "would raise the supply of fee units beyond 64 bits; lower the stake"
    if genesis.parameters.upload_deposit != export.genesis.parameters.upload_deposit and read(DEPOSITS_KEY):
        yield "parameters", "cannot change upload_deposit while uploads hold deposits; keep its value"
    gas = ledger.read_amount(read, BUDGETS_KEY) * genesis.parameters.evm_gas_per_second
    if gas > genesis.registration.gas_per_second:
        yield "registration", f"the registered rollups need {gas} gas per second; pass that to --registered-gas"
