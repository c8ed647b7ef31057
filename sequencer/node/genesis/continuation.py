"""Assemble the genesis of a continuation from an export, its members and the options of `init`."""

from __future__ import annotations

import secrets
import time
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import NamedTuple

from sequencer.execution.continuation.export import VerifiedExport
from sequencer.execution.continuation.genesis import continue_genesis, count_liquid_units, verify_continuation
from sequencer.execution.staking.genesis import map_genesis_stakes
from sequencer.execution.staking.ledger import STAKED_KEY, make_name_key, read_amount, read_stake
from sequencer.node.genesis.accounts import STAKE_SUFFIX, make_stake_accounts
from sequencer.node.genesis.network import NetworkSpec, make_validator_keys
from sequencer.node.genesis.overrides import override_parameters
from sequencer.node.genesis.stakes import set_stakes
from sequencer.node.home.member import Member, ValidatorMember, describe_validator
from sequencer.protocol.chain.genesis import Genesis, RegistrationRules, Rollup
from sequencer.protocol.errors import LocalError
from sequencer.protocol.primitives import Address
from sequencer.vm.discovery import load_vm


class Continuation(NamedTuple):
    """An export, and what the new genesis changes apart from its members."""

    export: VerifiedExport
    name: str | None = None
    parameters: Sequence[str] = ()
    """NAME=VALUE entries that replace the predecessor's parameters."""
    quotas: Sequence[str] = ()
    """ROLLUP=BYTES entries that replace its state quotas."""
    allowed: Collection[Address] | None = ()
    """The other stake accounts that may validate, or None if every account may."""
    stake: int | None = None
    """The stake of each validator. It defaults to the largest one in the predecessor's genesis."""
    registration: RegistrationRules | None = None
    """None keeps the predecessor's rules."""


def generate_continuation(continuation: Continuation, names: Sequence[str]) -> NetworkSpec:
    """Generate the validators' keys and the genesis. A known name keeps its stake account."""
    system = continuation.export.system
    keys = tuple(make_validator_keys(secrets.token_bytes(32), name) for name in names)
    known = {name: account for name in names if isinstance(account := system.get(make_name_key(name)), bytes)}
    owners = make_stake_accounts([name for name in names if name not in known], lambda _: secrets.token_bytes(32))
    known |= {owner.name.removesuffix(STAKE_SUFFIX): owner.address for owner in owners}
    validators = [describe_validator(name, None, each, known[name]) for name, each in zip(names, keys, strict=True)]
    network = assemble_continuation(continuation, validators)
    return replace(network, keys=keys, stake_accounts=owners)


def assemble_continuation(continuation: Continuation, members: Sequence[Member]) -> NetworkSpec:
    """Return the genesis and the state from which it resumes, without any private key, or raise `LocalError`."""
    export, name, parameters, quotas, allowed, stake, registration = continuation
    old = export.genesis
    if executors := [each.name for each in members if not isinstance(each, ValidatorMember)]:
        raise LocalError(f"--member: {executors[0]} is an executor; it keeps its seat with `sequencer node upgrade`")
    if taken := {each.name for each in members} & {each.name for rollup in old.rollups for each in rollup.executors}:
        raise LocalError(f"validator {min(taken)}: an executor has this name; choose another")
    sizes = dict(_parse_quota(entry, old) for entry in quotas)
    draft = replace(
        old,
        name=name or old.name,
        time_ms=max(time.time_ns() // 1_000_000, export.commitment.time_ms),
        validators=tuple(each.to_genesis() for each in members if isinstance(each, ValidatorMember)),
        rollups=tuple(_update_rollup(each, sizes.get(each.name, each.state_quota)) for each in old.rollups),
        parameters=override_parameters(old.parameters, parameters),
        registration=registration or old.registration,
    )
    stake, read = stake or max(map_genesis_stakes(old).values()), export.system.get
    # The stakes of the validators that leave can be bonded again, like fee balances.
    seated = sum(read_stake(read, each.account).bonded for each in draft.founders.validators)
    liquid = count_liquid_units(export) + read_amount(read, STAKED_KEY) - seated
    genesis = set_stakes(continue_genesis(draft, export), allowed, stake, keeps_unit=True, liquid=liquid)
    verify_continuation(genesis, export)
    return NetworkSpec(genesis, (), (), snapshot=export.snapshot)


def _update_rollup(rollup: Rollup, quota: int) -> Rollup:
    """Return the rollup with its new quota, and with the installed version of its plug-in."""
    plugin = rollup.plugin and load_vm(rollup.vm).describe()
    if rollup.plugin is not None and rollup.supports.steps and plugin != rollup.plugin:
        raise LocalError(
            f"the secured rollup {rollup.name} keeps its rules; install {rollup.vm} {rollup.plugin.version}"
        )
    return replace(rollup, plugin=plugin, state_quota=quota)


def _parse_quota(entry: str, genesis: Genesis) -> tuple[str, int]:
    name, _, size = entry.partition("=")
    names = [rollup.name for rollup in genesis.rollups if not rollup.supports.attestations]
    if name not in names or not (size.isascii() and size.isdecimal() and len(size) < 20):
        raise LocalError(f"--state-quota {entry}: expected ROLLUP=BYTES with one of {', '.join(names)}")
    return name, int(size)
