"""Assemble the genesis with which new validators resume a network that has lost its quorum (U3)."""

import time
from collections.abc import Collection, Sequence
from dataclasses import replace

from sequencer.execution.extensions.directory.capacity import BUDGETS_KEY
from sequencer.execution.extensions.staking.genesis import map_genesis_stakes
from sequencer.execution.extensions.staking.ledger import STAKED_KEY, read_amount, read_stake
from sequencer.execution.upgrades.export import VerifiedExport
from sequencer.execution.upgrades.genesis import continue_genesis, count_liquid_units, verify_continuation
from sequencer.node.genesis.network import NetworkSpec
from sequencer.node.genesis.overrides import override_parameters
from sequencer.node.genesis.stakes import set_stakes
from sequencer.node.home.member import Member, ValidatorMember
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.errors import LocalError
from sequencer.protocol.primitives import Address
from sequencer.vm.discovery import load_vm


def assemble_recovery(
    export: VerifiedExport,
    members: Sequence[Member],
    *,
    parameters: Sequence[str] = (),
    allowed: Collection[Address] | None = (),
    stake: int | None = None,
) -> NetworkSpec:
    """Return the network of a recovery, without any private key, or raise `LocalError`.

    Args:
        export: The state from which it resumes.
        members: The new validators.
        parameters: NAME=VALUE entries that replace the predecessor's parameters.
        allowed: The other stake accounts that may validate, or None if every account may.
        stake: The stake of each validator. It defaults to the largest one in the predecessor's genesis.
    """
    old = export.genesis
    if executors := [member.name for member in members if not isinstance(member, ValidatorMember)]:
        raise LocalError(f"--member: {executors[0]} is an executor; it keeps its seat with `sequencer node upgrade`")
    if taken := {member.name for member in members} & {
        executor.name for rollup in old.rollups for executor in rollup.executors
    }:
        raise LocalError(f"validator {min(taken)}: an executor has this name; choose another")
    draft = replace(
        old,
        time_ms=max(time.time_ns() // 1_000_000, export.commitment.time_ms),
        validators=tuple(member.to_genesis() for member in members if isinstance(member, ValidatorMember)),
        rollups=tuple(_update_plugin(rollup) for rollup in old.rollups),
        parameters=override_parameters(old.parameters, parameters),
    )
    reserved_gas = read_amount(export.system.get, BUDGETS_KEY) * draft.parameters.evm_gas_per_second
    if reserved_gas > old.registration.gas_per_second:
        draft = replace(draft, registration=replace(old.registration, gas_per_second=reserved_gas))
    stake = stake or max(map_genesis_stakes(old).values())
    read = export.system.get
    # The stakes of the validators that leave can be bonded again, like fee balances.
    seated = sum(read_stake(read, validator.account).bonded for validator in draft.founders.validators)
    liquid = count_liquid_units(export) + read_amount(read, STAKED_KEY) - seated
    genesis = set_stakes(continue_genesis(draft, export), allowed, stake, keeps_unit=True, liquid=liquid)
    verify_continuation(genesis, export)
    return NetworkSpec(genesis, (), ())


def _update_plugin(rollup: Rollup) -> Rollup:
    """Return the rollup with the installed version of its plug-in."""
    plugin = rollup.plugin and load_vm(rollup.vm).describe()
    if rollup.plugin is not None and rollup.is_secured and plugin != rollup.plugin:
        raise LocalError(
            f"the secured rollup {rollup.name} keeps its rules; install {rollup.vm} {rollup.plugin.version}"
        )
    return replace(rollup, plugin=plugin)
