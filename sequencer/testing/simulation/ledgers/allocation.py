"""The client rollups of a simulated network, and the faults of their executors."""

import random

from sequencer.protocol.chain.genesis import GenesisExecutor, Rollup, RollupKind
from sequencer.protocol.chain.kinds import CLIENT_VM, MIN_GAS_PER_SECOND
from sequencer.protocol.primitives import RollupId
from sequencer.testing.byzantine.executors import ExecutorBehaviour, FalseAttestations
from sequencer.testing.simulation.executors.behaviours import EXECUTOR_SCENARIOS
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme

REPLICATED_LEDGER: RollupId = 15
"""The rollup with three executors, some of which may be faulty."""
SINGLE_LEDGER: RollupId = 16
LEDGER_ROLLUPS = (REPLICATED_LEDGER, SINGLE_LEDGER)
_MINOR_FAULTS = ("dead_executor", "false_attestations", "equivocating_executor", "late_verdicts", "withheld_lists")


def make_ledger_rollups(scheme: SimulatedScheme) -> tuple[Rollup, ...]:
    """Return the two rollups, whose ids follow all others."""
    rollups = []
    for rollup, name, count in ((REPLICATED_LEDGER, "ledger-a", 3), (SINGLE_LEDGER, "ledger-b", 1)):
        seats = [f"{name}-{index}" for index in range(count)]
        executors = tuple(GenesisExecutor(seat, scheme.make_signer(seat).public_key) for seat in seats)
        rollups.append(
            Rollup(rollup, name, CLIENT_VM, RollupKind.EXTERNAL, (), executors, gas_per_second=MIN_GAS_PER_SECOND)
        )
    return tuple(rollups)


def draw_faulty_seats(seed: int) -> tuple[type[ExecutorBehaviour], ...]:
    """Return the behaviours of the first executors of `REPLICATED_LEDGER`. Two liars can certify a false YES."""
    rng = random.Random(f"{seed}/ledger seats")
    minor = EXECUTOR_SCENARIOS[rng.choice(_MINOR_FAULTS)]
    choices: list[tuple[type[ExecutorBehaviour], ...]] = [(), minor, (FalseAttestations, FalseAttestations)]
    return rng.choices(choices, weights=(3, 4, 1))[0]
