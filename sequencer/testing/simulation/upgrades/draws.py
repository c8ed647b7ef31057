"""Draw the genesis of a recovery and the plan of an upgrade."""

from __future__ import annotations

import random
from dataclasses import replace

from msgspec import structs

from p2p.addresses import encode_peer_id
from sequencer.execution.atomicity.system.capacity import BUDGETS_KEY
from sequencer.execution.continuation.export import VerifiedExport
from sequencer.execution.continuation.genesis import continue_genesis, verify_continuation
from sequencer.execution.continuation.plan import UpgradePlan
from sequencer.execution.staking import ledger
from sequencer.protocol.chain.genesis import Genesis, GenesisValidator, Rollup
from sequencer.protocol.crypto.pvss import derive_public_key
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.parameters import MAX_STATE_QUOTA, Parameters
from sequencer.protocol.primitives import Epoch
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.testing.simulation.encryption import make_decryption_key
from sequencer.testing.simulation.l1 import make_l1_key
from sequencer.testing.simulation.operators import make_hosts
from sequencer.testing.simulation.options import draw_upgraded_parameters
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme

COMMITTEE_SIZES = (4, 4, 4, 5, 5, 7)
"""The sizes from which a recovery's committee is drawn.

A plan can remove a fifth validator, and seven have a longer minimum timeout (A21).
"""
EPOCH_LENGTHS_MS = (2_000, 3_000, 4_000)
DOWNTIMES_MS = (1, 60_000, 86_400_000)


def draw_recovery(
    rng: random.Random, scheme: SimulatedScheme, export: VerifiedExport, number: int
) -> tuple[Genesis, list[tuple[PrivateKeys, ...]]]:
    """Return a genesis that keeps some stake accounts, and each founder's keys. `number` makes those keys unique."""
    old = export.genesis
    validators = []
    keys: list[tuple[PrivateKeys, ...]] = []
    staying = [
        validator
        for validator in export.committee.validators
        if not ledger.read_stake(export.system.get, validator.account).is_slashed
    ]
    for index in range(100 * number, 100 * number + rng.choice(COMMITTEE_SIZES)):
        signer = scheme.make_signer(f"val{index}")
        l1_key = make_l1_key(index)
        secret = make_decryption_key(index)
        votes, data, public = (encode_peer_id(host.public_key) for host in make_hosts(scheme, index))
        new = GenesisValidator(
            name=f"val{index}",
            public_key=signer.public_key,
            power=2,
            votes=votes,
            data=data,
            open=public,
            account=None,
            l1_address=get_address(l1_key),
            encryption_key=derive_public_key(secret),
        )
        if staying and rng.random() < 0.5:
            previous = staying.pop()
            new = replace(new, name=previous.name, account=previous.account)
        validators.append(new)
        keys.append((PrivateKeys(signer, l1_key, secret),))
    parameters = _draw_parameters(rng, old)
    registered_gas = ledger.read_amount(export.system.get, BUDGETS_KEY) * parameters.evm_gas_per_second
    draft = replace(
        old,
        time_ms=export.commitment.time_ms,
        validators=tuple(validators),
        rollups=tuple(replace(rollup, state_quota=_draw_quota(rng, rollup)) for rollup in old.rollups),
        parameters=parameters,
        registration=replace(old.registration, gas_per_second=max(old.registration.gas_per_second, registered_gas)),
    )
    genesis = continue_genesis(draft, export)
    verify_continuation(genesis, export)
    return genesis, keys


def draw_plan(rng: random.Random, genesis: Genesis, last_epoch: Epoch) -> UpgradePlan:
    """Return a valid plan with new parameters and quotas. Half of the plans close the validator set and remove one."""
    parameters = structs.asdict(_draw_parameters(rng, genesis))
    for name in ("stake_unit", "max_batch_bytes"):
        parameters[name] = min(parameters[name], getattr(genesis.parameters, name))
    is_open = rng.random() < 0.5
    accounts = sorted(genesis.allowed_accounts or (founder.account for founder in genesis.founders.validators))
    return UpgradePlan(
        genesis_hash=genesis.hash,
        last_epoch=last_epoch,
        protocol_version=PROTOCOL_VERSION,
        parameters=parameters,
        state_quotas={rollup.name: _draw_quota(rng, rollup) for rollup in genesis.rollups},
        open_staking=is_open,
        remove_validators=() if is_open or len(accounts) == 1 else (rng.choice(accounts),),
        registration_gas_per_second=rng.choice((None, None, 0)),
    )


def _draw_parameters(rng: random.Random, genesis: Genesis) -> Parameters:
    """Return random parameters for a continuation.

    They scale those of the first genesis, so that the factors of several continuations do not multiply.
    """
    return replace(draw_upgraded_parameters(rng, genesis.first_parameters), epoch_ms=rng.choice(EPOCH_LENGTHS_MS))


def _draw_quota(rng: random.Random, rollup: Rollup) -> int:
    return min(rng.choice((1, rollup.state_quota, rollup.state_quota, 2 * rollup.state_quota)), MAX_STATE_QUOTA)
