"""The options of a simulation, and the random protocol parameters that each seed uses by default."""

import random
from dataclasses import replace

from msgspec import Struct

from sequencer.protocol import native
from sequencer.protocol.codec import U32_MAX
from sequencer.protocol.errors import LocalError
from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE, Parameters
from sequencer.testing.simulation.allocation import CANDIDATE_COUNT
from sequencer.testing.simulation.behaviour_registry import get_behaviour
from sequencer.testing.simulation.faults.fault import SimulatedFault
from sequencer.testing.simulation.faults.plan import ALL_FAULTS, CATALOGUE
from sequencer.testing.simulation.features import (
    FEATURES,
    WITH_EXECUTORS,
    Selection,
    draw_features,
    selects_evm,
)

SIMULATION_PARAMETERS = Parameters(
    view_timeout_base_ms=400,
    max_view_timeout_ms=600,
    pace_ms=600,
    idle_ms=1_200,
    batch_interval_ms=100,
    have_interval_ms=150,
    fetch_retry_ms=250,
    batch_target_bytes=131_072,
    max_batch_bytes=262_144,
    snapshot_interval_heights=16,
    commitment_interval_ms=2_000,
    timeout_ticks=1,
)
"""The protocol parameters that each seed varies.

Long intervals keep the event count low, and frequent snapshots exercise recovery. The timeout of bundles is the
shortest that a committee allows, which is two grace periods, because a run has only a few dozen ticks.
"""
EPOCH_LENGTHS_MS = (4_000, 6_000, 8_000)
JAIL_MIN_VIEWS = (1, 1, 2)
"""The choices for `jail_min_views`. A validator leads only one or two views of a simulated epoch."""
NEVER_JAIL_VIEWS = 10**9
UNBONDING_MS = 30_000
"""Long enough for evidence to outlast the faults, and short enough for stake to be released within a run."""


def draw_parameters(rng: random.Random, max_faulty: int = 1, has_executors: bool = False) -> Parameters:
    """Draw protocol parameters. Some timeouts are deliberately too short, so that views also fail without faults.

    The timeouts shrink as `max_faulty` grows, so that a run of faulty leaders takes the same time in every committee.
    """
    max_timeout_ms = 1_440 // (2 + max_faulty)
    # Attestations keep the chain busy, so the shortest timeout would double the cost of a run with executors.
    timeout_ms = min(rng.choice((250 if has_executors else 80, 250, 400)), max_timeout_ms)
    # This is also the length of a tick. An outage of executors must be able to outlast a bundle's timeout.
    idle_choices_ms = (600, 700, 900) if has_executors else (1_300, 1_600, 1_800)
    # Short retention forces lagging nodes to use state sync.
    retain_heights = rng.choice((6, 12, 10_000))
    return replace(
        SIMULATION_PARAMETERS,
        view_timeout_base_ms=timeout_ms,
        max_view_timeout_ms=max_timeout_ms,
        # A pace above three timeouts would make every view time out.
        pace_ms=min(rng.choice((400, 800, 1_000)), 2 * timeout_ms),
        idle_ms=rng.choice(idle_choices_ms) * 3 // (2 + max_faulty),
        max_lane_advance=rng.choice((4, 8)),
        retain_heights=retain_heights,
        snapshot_interval_heights=min(retain_heights, 16),
        lane_window=rng.choice((2, 64, 64, 64)),  # A small window makes lanes wait for finality (L1c, L2).
        lane_window_slack=1,
    )


def draw_gas_budget(rng: random.Random, parameters: Parameters) -> Parameters:
    """Return the parameters with gas budgets that the simulated users usually exhaust."""
    rate = rng.choice((60_000, 60_000, 120_000, 10**7))
    burst = rng.choice((50_000, 200_000))
    return replace(parameters, evm_gas_per_second=rate, evm_gas_burst=burst)


class SimulationOptions(Struct, frozen=True, forbid_unknown_fields=True):
    """The settings that all seeds of a campaign share."""

    validators: int = 4
    """Size of the committee, 2..128."""
    powers: tuple[int, ...] = ()
    """Voting power of each validator; empty means 1 each."""
    faults: tuple[str, ...] = ALL_FAULTS
    """The allowed kinds of fault. Each seed enables a random subset."""
    parameters: Parameters | None = None
    """The protocol's times and limits; None draws them per seed."""
    byzantine: int = 0
    """The number of Byzantine validators. Each seed chooses them, within the tolerated power if possible."""
    behaviours: tuple[str, ...] = ()
    """The behaviours that validators draw, which are all if it names none, and those that one executor runs."""
    external: Selection = "never"
    """External rollups and their executors."""
    epochs: Selection = "never"
    """Short epochs and a changing committee."""
    encrypted: Selection = "never"
    evm: Selection = "never"
    optimistic: Selection = "never"
    """An optimistic rollup. Its VM can be `evm` unless that option is "never"."""
    validity: Selection = "never"
    l1: Selection = "never"
    geth: Selection = "never"
    """A rollup whose executors have a simulated geth."""
    client: Selection = "never"
    """Two client rollups, whose executors run ledgers (A58)."""
    executor_recovery: Selection = "never"
    """An outage after which executors need their rollups' states from the other executors (A49)."""
    backward_sync: Selection = "never"
    light_client: Selection = "never"
    stored_states: Selection = "never"
    """Every state is treated as large, so it is read from the database and synced node by node."""
    init_economics: Selection = "never"
    """The gas budgets, deposits, bonds and unbonding period of `sequencer init`."""
    hostile_registrant: Selection = "never"
    """An account that registers rollups in order to harm the others."""
    paying_attacker: Selection = "never"
    """A rich account that raises the prices of shared resources."""
    unreliable: Selection = "never"
    """A validator with unreliable hardware, even if it has to take the place of a Byzantine one."""

    plan: tuple[SimulatedFault, ...] | None = None
    """A fixed list of faults to inject. If None, each seed generates its own."""
    max_submissions: int | None = None
    """The ordinary clients send new transactions only this many times. The shrinker sets it."""

    def get_selections(self) -> dict[str, Selection]:
        """Return the option of each feature."""
        return {name: getattr(self, name) for name in FEATURES}

    def list_features(self, seed: int) -> tuple[str, ...]:
        """Return the features that a seed draws, and those that the planned faults and chosen behaviours need."""
        names = draw_features(seed, self.get_selections())
        kinds = [CATALOGUE[fault.kind] for fault in self.plan or ()]
        behaviours = list(map(get_behaviour, self.behaviours))
        if any(kind.targets_executors for kind in kinds) and names.isdisjoint(WITH_EXECUTORS):
            names.add("external")
        if any(kind.needs_epochs for kind in kinds) or any(behaviour.needs_epochs for behaviour in behaviours):
            names.add("epochs")
        if any(behaviour.role == "executor" for behaviour in behaviours):
            names.add("external")
        if any(behaviour.needs_encrypted for behaviour in behaviours):
            names.add("encrypted")
        return tuple(name for name in FEATURES if name in names)

    def has(self, feature: str, seed: int) -> bool:
        """Return whether a seed has a feature."""
        return feature in self.list_features(seed)

    def count_byzantine(self, seed: int) -> int:
        """Return the number of Byzantine validators in a seed."""
        lacks_room = self.has_jailing(seed) or not self.allows_unreliable()
        return max(0, self.byzantine - (lacks_room and self.has("unreliable", seed)))

    def has_jailing(self, seed: int) -> bool:
        """Return whether the seed's faults can get validators jailed.

        Jailing correct validators can leave only four, so such a seed has at most one faulty validator. A committee
        that tolerates more therefore has jailing only in its even seeds.
        """
        is_safe = set(self.get_powers()) == {1} and self.byzantine <= 1
        return self.has("epochs", seed) and is_safe and (self.count_tolerated_faulty() == 1 or seed % 2 == 0)

    def count_nodes(self, seed: int) -> int:
        """Return the number of nodes that are or can become validators."""
        return self.validators + CANDIDATE_COUNT * self.has("epochs", seed)

    def get_powers(self) -> tuple[int, ...]:
        """Return the voting power of each validator."""
        return self.powers or (1,) * self.validators

    def get_genesis_powers(self, seed: int) -> tuple[int, ...]:
        """Return the powers in the genesis. Half of the seeds with jailing seat a candidate, as four cannot jail."""
        return self.get_powers() + (1,) * (self.has_jailing(seed) and seed // 3 % 2 == 1)

    def count_tolerated_faulty(self) -> int:
        """Return the largest number of faulty validators that the committee tolerates, or 1 if it tolerates none."""
        powers = self.get_powers()
        left = (sum(powers) - 1) // 3
        count = 0
        for power in sorted(powers):
            left -= power
            count += left >= 0
        return max(1, count)

    def allows_unreliable(self) -> bool:
        """Return whether the committee tolerates unreliable hardware in addition to its Byzantine validators."""
        powers = sorted(self.get_powers())
        return sum(powers[: self.byzantine + 1]) <= (sum(powers) - 1) // 3

    def verify(self) -> None:
        """Raise `LocalError`, naming the option, if an option is invalid.

        Raise `MissingEngineError` if a selected feature needs the engine, and it has not been compiled.
        """
        if not 2 <= self.validators <= MAX_COMMITTEE_SIZE:
            raise LocalError(f"validators: must be 2..{MAX_COMMITTEE_SIZE}, got {self.validators}")
        if self.powers and len(self.powers) != self.validators:
            raise LocalError(f"powers: must be {self.validators} numbers, got {len(self.powers)}")
        if not all(1 <= power <= U32_MAX for power in self.powers):
            raise LocalError(f"powers: must each be 1..{U32_MAX}")
        for name in (*self.faults, *(fault.kind for fault in self.plan or ())):
            if name not in CATALOGUE:
                raise LocalError(f"faults: {name!r} is not one of {', '.join(CATALOGUE)}")
        if not 0 <= self.byzantine <= self.validators:
            raise LocalError(f"byzantine: must be 0..{self.validators}, got {self.byzantine}")
        for name in self.behaviours:
            try:
                get_behaviour(name)
            except LocalError as error:
                raise LocalError(f"behaviours: {error}") from error
        for fault in self.plan or ():
            CATALOGUE[fault.kind].verify(fault)
        if selects_evm(self.get_selections()):
            native.require_engine("a simulation with EVM or validity rollups")

    def verify_targets(self, validators: int, executors: int) -> None:
        """Raise `LocalError` if a planned fault names a node that a network of this size lacks."""
        for fault in self.plan or ():
            size = validators + executors * CATALOGUE[fault.kind].targets_executors
            if (node := max((*fault.nodes, *fault.targets), default=0)) >= size:
                raise LocalError(f"plan: {fault.kind} {fault.number} targets node {node} of 0..{size - 1}")
