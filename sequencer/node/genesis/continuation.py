"""Assemble the genesis of a continuation from an export, its members and the options of `init`."""

from __future__ import annotations

import secrets
import time
from collections.abc import Collection, Sequence
from dataclasses import replace
from typing import NamedTuple

from sequencer.execution.continuation.export import VerifiedExport
from sequencer.execution.continuation.inheritance import continue_genesis, derive_states
from sequencer.execution.engine.genesis_state import sum_fee_balances
from sequencer.execution.staking.genesis import map_genesis_stakes
from sequencer.execution.staking.ledger import make_name_key
from sequencer.node.genesis.accounts import STAKE_SUFFIX, make_stake_accounts
from sequencer.node.genesis.executors import (
    ExecutorConfig,
    check_executor_rollups,
    generate_executors,
    list_genesis_executors,
)
from sequencer.node.genesis.network import NetworkSpec, make_validator_keys
from sequencer.node.genesis.overrides import override_parameters
from sequencer.node.genesis.stakes import set_stakes
from sequencer.node.home.member import Member, ValidatorMember, describe_validator
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.chain.inherited_state import encode_states
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.assets import make_fee_balance_key
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, Address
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


def generate_continuation(
    continuation: Continuation, names: Sequence[str], executor_configs: Sequence[ExecutorConfig] | None
) -> NetworkSpec:
    """Generate all keys, and the genesis. A validator keeps the stake account that its name had in the predecessor."""
    old, system = continuation.export.genesis, continuation.export.system
    keys = tuple(make_validator_keys(secrets.token_bytes(32), name) for name in names)
    known = {name: account for name in names if isinstance(account := system.get(make_name_key(name)), bytes)}
    owners = make_stake_accounts([name for name in names if name not in known], lambda _: secrets.token_bytes(32))
    known |= {owner.name.removesuffix(STAKE_SUFFIX): owner.address for owner in owners}
    if executor_configs is None:
        executor_configs = [
            ExecutorConfig(rollup.name, each.name) for rollup in old.original.rollups for each in rollup.executors
        ]
    executors = generate_executors(executor_configs, lambda _: secrets.token_bytes(32))
    validators = [describe_validator(name, None, each, known[name]) for name, each in zip(names, keys, strict=True)]
    network = assemble_continuation(continuation, [*validators, *(each.member for each in executors)])
    return replace(network, keys=keys, executors=executors, stake_accounts=owners)


def assemble_continuation(continuation: Continuation, members: Sequence[Member]) -> NetworkSpec:
    """Return the genesis and the state that it inherits, without any private key, or raise `LocalError`."""
    export, name, parameters, quotas, allowed, stake = continuation
    old, states = export.genesis, derive_states(export)
    check_executor_rollups(members, [rollup.name for rollup in old.rollups if rollup.supports.attestations])
    sizes = dict(_parse_quota(entry, old) for entry in quotas)
    draft = replace(
        old.original,
        name=name or old.name,
        time_ms=max(time.time_ns() // 1_000_000, export.commitment.time_ms),
        validators=tuple(each.to_genesis() for each in members if isinstance(each, ValidatorMember)),
        rollups=tuple(
            _update_rollup(old, each, members, sizes.get(each.name, each.state_quota)) for each in old.rollups
        ),
        parameters=override_parameters(old.parameters, parameters),
    )
    state, system = encode_states(states), states[SYSTEM_NAMESPACE]
    genesis = continue_genesis(draft, export, state)
    stake = stake or max(map_genesis_stakes(old).values())
    own = (int(system.get(make_fee_balance_key(each.account), 0)) for each in genesis.committee.validators)
    liquid = sum_fee_balances(system) - sum(min(balance, stake) for balance in own)
    genesis = set_stakes(genesis, allowed, stake, keeps_unit=True, liquid=liquid)
    return NetworkSpec(genesis, (), (), inherited_state=state)


def _update_rollup(old: Genesis, rollup: Rollup, members: Sequence[Member], quota: int) -> Rollup:
    """Return the rollup with its new executors and quota, and with the installed version of its plug-in."""
    executors = list_genesis_executors(members, rollup.name)
    if rollup.supports.attestations and not executors:
        if old.get_first_height(rollup.id):
            return rollup  # The accounts of a registered rollup keep their seats.
        raise LocalError(f"the external rollup {rollup.name} needs at least one executor among the members")
    plugin = rollup.plugin and load_vm(rollup.vm).describe()
    return replace(rollup, executors=executors, plugin=plugin, state_quota=quota)


def _parse_quota(entry: str, genesis: Genesis) -> tuple[str, int]:
    name, _, size = entry.partition("=")
    names = [rollup.name for rollup in genesis.rollups if not rollup.supports.attestations]
    if name not in names or not (size.isascii() and size.isdecimal() and len(size) < 20):
        raise LocalError(f"--state-quota {entry}: expected ROLLUP=BYTES with one of {', '.join(names)}")
    return name, int(size)
