"""The behaviours that any host can run, by their names in `sequencer devnet --misbehave`."""

from __future__ import annotations

from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.closing_withholder import ClosingWithholder
from sequencer.testing.byzantine.conflicting_voter import ConflictingVoter
from sequencer.testing.byzantine.echoing_voter import EchoingVoter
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
from sequencer.testing.byzantine.sandwiching_validator import SandwichingValidator
from sequencer.testing.byzantine.selective_finalizer import SelectiveFinalizer
from sequencer.testing.byzantine.shares.false_shares import FalseShares
from sequencer.testing.byzantine.shares.flooding_shares import FloodingShares
from sequencer.testing.byzantine.shares.forging_share_server import ForgingShareServer
from sequencer.testing.byzantine.shares.withheld_shares import WithheldShares
from sequencer.testing.byzantine.stale_replayer import StaleReplayer

VALIDATOR_BEHAVIOURS: dict[str, type[Behaviour]] = {
    behaviour.name: behaviour
    for behaviour in (
        BoundaryLeader,
        CensoringLeader,
        ClosingWithholder,
        ConflictingVoter,
        EchoingVoter,
        EpochForger,
        EquivocatingLeader,
        FalseHave,
        FalseShares,
        FloodingPeer,
        FloodingShares,
        ForgingCertifier,
        ForgingServer,
        ForgingShareServer,
        ForkingLane,
        LateProposer,
        OutOfTurnProposer,
        SandwichingValidator,
        SelectiveFinalizer,
        SilentLeader,
        StaleReplayer,
        TimestampManipulator,
        UnscreenedLane,
        WithheldShares,
        WithholdingLane,
        WrongParentLeader,
    )
}
