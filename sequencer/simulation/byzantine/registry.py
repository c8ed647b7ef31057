"""The catalogue of Byzantine behaviours, and their random assignment to the Byzantine validators of a run."""

from __future__ import annotations

import random

from sequencer.byzantine.behaviour import Behaviour
from sequencer.byzantine.boundary_leader import BoundaryLeader
from sequencer.byzantine.censoring_leader import CensoringLeader
from sequencer.byzantine.closing_withholder import ClosingWithholder
from sequencer.byzantine.conflicting_voter import ConflictingVoter
from sequencer.byzantine.epoch_forger import EpochForger
from sequencer.byzantine.equivocating_leader import EquivocatingLeader
from sequencer.byzantine.false_have import FalseHave
from sequencer.byzantine.false_shares import FalseShares
from sequencer.byzantine.flooding_peer import FloodingPeer
from sequencer.byzantine.flooding_shares import FloodingShares
from sequencer.byzantine.forging_certifier import ForgingCertifier
from sequencer.byzantine.forging_server import ForgingServer
from sequencer.byzantine.forging_share_server import ForgingShareServer
from sequencer.byzantine.forking_lane import ForkingLane
from sequencer.byzantine.late_proposer import LateProposer
from sequencer.byzantine.out_of_turn_proposer import OutOfTurnProposer
from sequencer.byzantine.selective_finalizer import SelectiveFinalizer
from sequencer.byzantine.silent_leader import SilentLeader
from sequencer.byzantine.stale_replayer import StaleReplayer
from sequencer.byzantine.timestamp_manipulator import TimestampManipulator
from sequencer.byzantine.unscreened_lane import UnscreenedLane
from sequencer.byzantine.withheld_shares import WithheldShares
from sequencer.byzantine.withholding_lane import WithholdingLane
from sequencer.byzantine.wrong_parent_leader import WrongParentLeader
from sequencer.simulation.byzantine.slow_reader import SlowReader
from sequencer.simulation.byzantine.twins import Twins
from sequencer.types.committee import Committee
from sequencer.types.primitives import ValidatorIndex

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
