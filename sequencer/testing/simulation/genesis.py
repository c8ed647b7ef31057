"""The genesis of a seed, which follows from its features."""

import random
from dataclasses import replace

from p2p.addresses import encode_peer_id
from sequencer.protocol.chain.genesis import Genesis, GenesisValidator, RegistrationRules
from sequencer.protocol.crypto.pvss import derive_public_key
from sequencer.protocol.crypto.signatures import SCHEME
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.testing.simulation.allocation import FEE_BALANCE, GenesisAllocation
from sequencer.testing.simulation.byzantine.paying_attacker import add_paying_attacker
from sequencer.testing.simulation.client import STOP_US
from sequencer.testing.simulation.encryption import POOR_BALANCE, make_decryption_key
from sequencer.testing.simulation.evm.allocation import make_evm_rollups, make_external_evm_rollups, make_geth_rollup
from sequencer.testing.simulation.executors.hostile import add_hostile_registrant
from sequencer.testing.simulation.executors.registration import REGISTRATION_FEE
from sequencer.testing.simulation.features import WITH_EXECUTORS
from sequencer.testing.simulation.l1 import L1_CONFIG, make_l1_key
from sequencer.testing.simulation.ledgers.allocation import make_ledger_rollups
from sequencer.testing.simulation.operators import make_hosts
from sequencer.testing.simulation.optimistic.allocation import add_optimistic_rollup
from sequencer.testing.simulation.options import (
    EPOCH_LENGTHS_MS,
    JAIL_MIN_VIEWS,
    NEVER_JAIL_VIEWS,
    UNBONDING_MS,
    SimulationOptions,
    draw_gas_budget,
    draw_parameters,
)
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme
from sequencer.testing.simulation.validity.allocation import add_validity_rollups

GENESIS_TIME_MS = 1_700_000_000_000
SHORTEST_RETENTION = 6
"""The retention and snapshot interval, in heights, of the runs that prune soonest."""
_ECONOMIC_PARAMETERS = (
    "evm_gas_per_second",
    "evm_gas_burst",
    "registration_fee",
    "executor_bond",
    "upload_deposit",
    "unbonding_ms",
)


def make_genesis(
    seed: int, options: SimulationOptions, scheme: SimulatedScheme, allocation: GenesisAllocation
) -> Genesis:
    """Return the genesis for a seed. Each seed has its own network id and therefore its own leader schedule."""
    keys = [scheme.make_signer(f"val{index}").public_key for index in range(options.count_nodes(seed))]
    validators = []
    for index, power in enumerate(options.get_genesis_powers(seed)):
        votes, data, open_host = (encode_peer_id(host.public_key) for host in make_hosts(scheme, index))
        validators.append(GenesisValidator(f"val{index}", keys[index], power, votes, data, open_host))
    if options.has("l1", seed):
        validators = [
            replace(validator, l1_address=get_address(make_l1_key(i))) for i, validator in enumerate(validators)
        ]
    balances = [(key, FEE_BALANCE) for key in keys] if options.has("epochs", seed) else []
    if options.has("encrypted", seed):
        for index, validator in enumerate(validators):
            validators[index] = replace(validator, encryption_key=derive_public_key(make_decryption_key(index)))
        balances.append((scheme.make_signer("poor").public_key, POOR_BALANCE))
    rng = random.Random(f"{seed}/parameters")
    parameters = options.parameters or draw_parameters(
        rng,
        options.count_tolerated_faulty(),
        not WITH_EXECUTORS.isdisjoint(options.list_features(seed)),
    )
    if options.has("executor_recovery", seed):
        parameters = replace(
            parameters, retain_heights=SHORTEST_RETENTION, snapshot_interval_heights=SHORTEST_RETENTION
        )
    elif options.has("backward_sync", seed):
        parameters = replace(parameters, retain_heights=10_000, max_delivery_lag=4)  # Lagging voters then wait (L9b).
    if options.has("epochs", seed) and parameters.epoch_ms * MILLISECOND > STOP_US:
        parameters = replace(parameters, epoch_ms=rng.choice(EPOCH_LENGTHS_MS), unbonding_ms=UNBONDING_MS)
        parameters = replace(parameters, registration_fee=REGISTRATION_FEE)
        min_views = random.Random(f"{seed}/jailing").choice(JAIL_MIN_VIEWS)
        parameters = replace(parameters, jail_min_views=min_views if options.has_jailing(seed) else NEVER_JAIL_VIEWS)
    rollups = allocation.rollups
    if options.has("evm", seed):
        has_vault = options.has("external", seed) or options.has("geth", seed)
        rollups += make_evm_rollups(is_funded=not options.has("l1", seed), has_vault=has_vault)
        rollups += make_external_evm_rollups(scheme) if options.has("external", seed) else ()
        parameters = parameters if options.parameters else draw_gas_budget(rng, parameters)
    genesis = Genesis(
        protocol_version=PROTOCOL_VERSION,
        name=f"simulation {seed}",
        time_ms=GENESIS_TIME_MS,
        scheme=SCHEME,
        validators=tuple(validators),
        rollups=rollups,
        fee_balances=tuple(sorted((*allocation.fee_balances, *balances))),
        parameters=parameters,
        l1=L1_CONFIG if options.has("l1", seed) else None,
        allowed_validators=None,
        registration=RegistrationRules(None, gas_per_second=10**9),
    )
    if options.has("optimistic", seed):
        rng = random.Random(f"{seed}/optimistic")
        genesis = add_optimistic_rollup(genesis, rng, scheme, allocation.accounts, allows_evm=options.evm != "never")
    if options.has("validity", seed):
        genesis = add_validity_rollups(genesis, scheme, allocation.accounts)
    if options.has("geth", seed):
        genesis = replace(genesis, rollups=(*genesis.rollups, make_geth_rollup(scheme)))
    if options.has("client", seed):
        genesis = replace(genesis, rollups=(*genesis.rollups, *make_ledger_rollups(scheme)))
    if options.has("hostile_registrant", seed):
        genesis = add_hostile_registrant(genesis, scheme)
    if options.has("paying_attacker", seed):
        genesis = add_paying_attacker(genesis, scheme)
    if options.has("init_economics", seed):
        return _use_init_economics(genesis)
    return genesis


def _use_init_economics(genesis: Genesis) -> Genesis:
    """Restore the default parameters, and give the funded accounts enough for the higher deposits."""
    parameters = replace(genesis.parameters, **{name: getattr(Parameters(), name) for name in _ECONOMIC_PARAMETERS})
    balances = tuple((key, 100 * amount if amount == FEE_BALANCE else amount) for key, amount in genesis.fee_balances)
    return replace(genesis, parameters=parameters, fee_balances=balances)
