"""The catalogue of Byzantine behaviours, and their random assignment to the Byzantine validators of a run."""

from __future__ import annotations

import random

from sequencer.protocol.committee import Committee
from sequencer.protocol.primitives import ValidatorIndex
from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.closing_withholder import ClosingWithholder
from sequencer.testing.byzantine.conflicting_voter import ConflictingVoter
from sequencer.testing.byzantine.epoch_forger import EpochForger
from sequencer.testing.byzantine.flooding_peer import FloodingPeer
from sequencer.testing.byzantine.forging_certifier import ForgingCertifier
from sequencer.testing.byzantine.forging_server import ForgingServer
from sequencer.testing.byzantine.lanes.false_have import FalseHave
from sequencer.testing.byzantine.lanes.forking_lane import ForkingLane
from sequencer.testing.byzantine.lanes.unscreened_lane import UnscreenedLane
from sequencer.testing.byzantine.lanes.withholding_lane import WithholdingLane
from sequencer.testing.byzantine.leaders.boundary_leader import BoundaryLeader
from sequencer.testing.byzantine.leaders.censoring_leader import CensoringLeader
from sequencer.testing.byzantine.leaders.equivocating_leader import EquivocatingLeader
from sequencer.testing.byzantine.leaders.late_proposer import LateProposer
from sequencer.testing.byzantine.leaders.out_of_turn_proposer import OutOfTurnProposer
from sequencer.testing.byzantine.leaders.silent_leader import SilentLeader
from sequencer.testing.byzantine.leaders.timestamp_manipulator import TimestampManipulator
from sequencer.testing.byzantine.leaders.wrong_parent_leader import WrongParentLeader
from sequencer.testing.byzantine.selective_finalizer import SelectiveFinalizer
from sequencer.testing.byzantine.shares.false_shares import FalseShares
from sequencer.testing.byzantine.shares.flooding_shares import FloodingShares
from sequencer.testing.byzantine.shares.forging_share_server import ForgingShareServer
from sequencer.testing.byzantine.shares.withheld_shares import WithheldShares
from sequencer.testing.byzantine.stale_replayer import StaleReplayer
from sequencer.testing.simulation.byzantine.slow_reader import SlowReader
from sequencer.testing.simulation.byzantine.twins import Twins

BEHAVIOURS: dict[str, type[Behaviour]] = {
    behaviour.name: behaviour
    for behaviour in (
        EquivocatingLeader,
        ConflictingVoter,
        SilentLeader,
        LateProposer,
        SelectiveFinalizer,
        WithholdingLane,
        ForkingLane,
        FalseHave,
        StaleReplayer,
        ForgingCertifier,
        CensoringLeader,
        FloodingPeer,
        SlowReader,
        ForgingServer,
        TimestampManipulator,
        Twins,
        WrongParentLeader,
        OutOfTurnProposer,
        BoundaryLeader,
        ClosingWithholder,
        EpochForger,
        FalseShares,
        WithheldShares,
        ForgingShareServer,
        FloodingShares,
        UnscreenedLane,
    )
}
"""Every behaviour by its command-line name. Reordering the entries changes the behaviours that each seed draws."""
MAX_BEHAVIOURS_PER_VALIDATOR = 2
"""A small limit prevents behaviours from masking each other."""


def draw_behaviours(
    rng: random.Random,
    committee: Committee,
    members: frozenset[ValidatorIndex],
    names: tuple[str, ...],
    has_epochs: bool = False,
    has_encrypted: bool = False,
) -> dict[ValidatorIndex, tuple[str, ...]]:
    """Assign behaviours from `names`, or from all behaviours if it is empty, to each validator in `members`.

    Each validator normally gets one or two. If the members have more voting power than the protocol tolerates, each
    gets all of them, so that they can collude to violate an invariant.
    """
    allowed = names or tuple(
        name
        for name, each in BEHAVIOURS.items()
        if (has_epochs or not each.needs_epochs) and (has_encrypted or not each.needs_encrypted)
    )
    exceeds_tolerance = committee.get_power(members) > committee.fault_power
    return {member: allowed if exceeds_tolerance else _draw_names(rng, allowed) for member in sorted(members)}


def _draw_names(rng: random.Random, names: tuple[str, ...]) -> tuple[str, ...]:
    """Return one or two of the names, in catalogue order."""
    drawn = rng.sample(names, rng.randint(1, min(MAX_BEHAVIOURS_PER_VALIDATOR, len(names))))
    return tuple(name for name in BEHAVIOURS if name in drawn)
