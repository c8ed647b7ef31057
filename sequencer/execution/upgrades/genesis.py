"""Derive the genesis of a continuation from a verified export, and check it against the exported state (U3)."""

from collections.abc import Iterator
from dataclasses import replace

from sequencer.execution.committees import read_committee
from sequencer.execution.extensions.directory.capacity import BUDGETS_KEY
from sequencer.execution.extensions.directory.operations import make_executor_record_key
from sequencer.execution.extensions.secured_rollups.rewards import REWARDS_PREFIX
from sequencer.execution.extensions.secured_rollups.uploads import DEPOSITS_KEY
from sequencer.execution.extensions.staking import ledger
from sequencer.execution.extensions.staking.genesis import map_genesis_stakes
from sequencer.execution.upgrades.export import VerifiedExport
from sequencer.protocol.chain.genesis import Genesis, Predecessor
from sequencer.protocol.chain.staking import HOST_ROLES
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.committee import Validator
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.assets import BURNED_KEY, FEE_BALANCE_PREFIX
from sequencer.protocol.primitives import ReadState
from sequencer.protocol.version import PROTOCOL_VERSION


def make_predecessor(export: VerifiedExport, *, is_recovery: bool) -> Predecessor:
    """Return what the genesis of a continuation records about the exported network."""
    old = export.genesis
    read = export.system.get
    first_epoch = export.commitment.epoch + export.commitment.is_closing
    current = read_committee(read, old, first_epoch)
    following = read_committee(read, old, first_epoch + 1)
    unused_id = ledger.read_amount(read, ledger.VALIDATOR_IDS_KEY)
    return Predecessor(
        commitment=export.commitment,
        committees=(current.validators, following.validators),
        first_founder_id=unused_id if is_recovery else old.founders.validators[0].id,
        network_id=old.network_id,
        first_time_ms=old.first_time_ms,
        first_parameters=old.first_parameters,
        is_recovery=is_recovery,
    )


def continue_genesis(draft: Genesis, export: VerifiedExport, *, is_recovery: bool = True) -> Genesis:
    """Return the genesis that continues an exported network, taking from `draft` the settings that may change.

    Which settings those are depends on whether this is a recovery or an upgrade.
    """
    old = export.genesis
    rollups = []
    drafts = {rollup.id: rollup for rollup in draft.rollups}
    for rollup in old.rollups:
        new = drafts.get(rollup.id, rollup)
        plugin = rollup.plugin
        # Another version could prove an honest assertion false.
        if plugin is not None and new.plugin is not None and not rollup.is_secured:
            plugin = replace(plugin, version=new.plugin.version)
        rollups.append(replace(rollup, plugin=plugin, state_quota=new.state_quota))
    return replace(
        old,
        protocol_version=PROTOCOL_VERSION,
        name=draft.name if is_recovery else old.name,
        time_ms=draft.time_ms if is_recovery else export.commitment.time_ms,
        validators=draft.validators if is_recovery else old.validators,
        rollups=tuple(rollups),
        parameters=draft.parameters,
        allowed_validators=draft.allowed_validators,
        registration=draft.registration,
        predecessor=make_predecessor(export, is_recovery=is_recovery),
    )


def verify_continuation(genesis: Genesis, export: VerifiedExport) -> None:
    """Raise `VerificationError` unless the genesis can resume from the export."""
    for field, problem in _find_problems(genesis, export):
        raise VerificationError(f"genesis.{field}: {problem}", check=f"continuation.{field}")


def count_liquid_units(export: VerifiedExport) -> int:
    """Return the fee units of an export that are neither staked nor burned."""
    prefixes = FEE_BALANCE_PREFIX, REWARDS_PREFIX
    balances = (int(value) for key, value in export.system.iterate_entries() if key.startswith(prefixes))
    deposits = sum(item.deposit for item in export.snapshot.pending)
    return sum(balances) + deposits + ledger.read_amount(export.system.get, DEPOSITS_KEY)


def count_created_stake(genesis: Genesis, export: VerifiedExport) -> int:
    """Return the fee units that a recovery creates, because its validators' accounts have not bonded them."""
    if genesis.is_upgrade:
        return 0
    stakes = map_genesis_stakes(genesis).items()
    return sum(max(0, stake - ledger.read_stake(export.system.get, account).bonded) for account, stake in stakes)


def _find_problems(genesis: Genesis, export: VerifiedExport) -> Iterator[tuple[str, str]]:
    expected = continue_genesis(genesis, export, is_recovery=not genesis.is_upgrade)
    for field in ("predecessor", *Genesis.__struct_fields__):
        if getattr(genesis, field) != getattr(expected, field):
            yield field, f"does not follow from the export of height {export.commitment.height}"
    if genesis.l1 is not None and export.committee.epoch != genesis.first_epoch:
        yield "l1", "needs the last checkpoint, which the export lacks; export from another node, or a lower --height"
    if not genesis.is_upgrade:
        yield from _find_recovery_problems(genesis, export)
    elif genesis.parameters.stake_unit > export.genesis.parameters.stake_unit:
        yield "parameters", "an upgrade cannot raise stake_unit"


def _reuses_key(founder: Validator, read: ReadState) -> bool:
    """Return whether the founder of a recovery has a known key, other than a host key of its own account.

    A recovery can repeat an epoch, in which the signatures of a reused L1 key would count twice.
    """
    for role, key in ledger.map_record_keys(founder).items():
        record = ledger.read_key_record(read, key)
        if record is not None and not (role in HOST_ROLES and record.account == founder.account):
            return True
    return read(make_executor_record_key(founder.public_key)) is not None


def _find_recovery_problems(genesis: Genesis, export: VerifiedExport) -> Iterator[tuple[str, str]]:
    read = export.system.get
    for validator in genesis.founders.validators:
        name = validator.name
        account = validator.account
        if _reuses_key(validator, read):
            yield "validators", f"{name} reuses a key of this network; generate new keys"
        if read(ledger.make_name_key(name)) not in (None, account):
            yield "validators", f"the name {name} belongs to another stake account; use that account or another name"
        if ledger.read_stake(read, account).is_slashed:
            yield "validators", f"the stake account of {name} has been slashed; use another name and account"
    held = count_liquid_units(export) + sum(ledger.read_amount(read, key) for key in (ledger.STAKED_KEY, BURNED_KEY))
    if held + count_created_stake(genesis, export) > U64_MAX:
        yield "validators", "would raise the supply of fee units beyond 64 bits; lower the stake"
    gas = ledger.read_amount(read, BUDGETS_KEY) * genesis.parameters.evm_gas_per_second
    if gas > genesis.registration.gas_per_second:
        yield "registration", f"the registered rollups need {gas} gas per second; raise that limit"
