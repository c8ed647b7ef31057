"""The validity rollups of a simulated network, and the behaviour that a seed draws for their dishonest seats."""

import random
from collections.abc import Sequence
from dataclasses import replace

from sequencer.protocol.chain.genesis import Genesis, GenesisExecutor, Rollup, RollupKind
from sequencer.protocol.chain.kinds import MIN_GAS_PER_SECOND, Security
from sequencer.protocol.primitives import Address, RollupId
from sequencer.testing.simulation.allocation import FEE_BALANCE, make_state
from sequencer.testing.simulation.optimistic.allocation import BOND, DEPOSIT
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme

RHO: RollupId = 12
"""The id of the validity rollup rho. Two of its three seats may be dishonest."""
SIGMA: RollupId = 13
SEAT_COUNTS = {RHO: 3, SIGMA: 1}
PROVERS = ("prover0", "prover1")
FORGER = "forger"
"""The names of the keys that upload proofs."""
_NAMES = {RHO: "rho", SIGMA: "sigma"}
_BEHAVIOURS = ("honest_seats", "silent_seats", "false_yes", "false_yes", "false_no")


def draw_validity_behaviour(seed: str) -> str:
    """Return the key in `SEAT_SCENARIOS` of the first two seats of rho."""
    return random.Random(f"{seed}/validity behaviour").choice(_BEHAVIOURS)


def add_validity_rollups(genesis: Genesis, scheme: SimulatedScheme, accounts: Sequence[Address]) -> Genesis:
    """Return the genesis with the rollups, their parameters, and the fee balances of their seats and provers."""
    rollups = list(genesis.rollups)
    state = tuple(sorted(make_state("transfer", accounts)))
    payers = [scheme.make_signer(name).public_key for name in (*PROVERS, FORGER)]
    for number, name in _NAMES.items():
        names = (f"{name}-{seat}" for seat in range(SEAT_COUNTS[number]))
        seats = tuple(GenesisExecutor(name, scheme.make_signer(name).public_key) for name in names)
        payers += [seat.public_key for seat in seats]
        rollup = Rollup(number, name, "transfer", RollupKind.EXTERNAL, state, seats)
        rollups.append(replace(rollup, gas_per_second=MIN_GAS_PER_SECOND, security=Security.VALIDITY))
    parameters = replace(genesis.parameters, executor_bond=BOND, upload_deposit=DEPOSIT)
    balances = tuple(sorted((*genesis.fee_balances, *((key, FEE_BALANCE) for key in payers))))
    return replace(genesis, rollups=tuple(rollups), fee_balances=balances, parameters=parameters)
