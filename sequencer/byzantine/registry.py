"""The behaviours that any host can run, by their names in `sequencer devnet --misbehave`."""

from __future__ import annotations

from sequencer.byzantine.behaviour import Behaviour
from sequencer.byzantine.boundary_leader import BoundaryLeader
from sequencer.byzantine.censoring_leader import CensoringLeader
from sequencer.byzantine.closing_withholder import ClosingWithholder
from sequencer.byzantine.conflicting_voter import ConflictingVoter
from sequencer.byzantine.echoing_voter import EchoingVoter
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
from sequencer.byzantine.sandwiching_validator import SandwichingValidator
from sequencer.byzantine.selective_finalizer import SelectiveFinalizer
from sequencer.byzantine.silent_leader import SilentLeader
from sequencer.byzantine.stale_replayer import StaleReplayer
from sequencer.byzantine.timestamp_manipulator import TimestampManipulator
from sequencer.byzantine.unscreened_lane import UnscreenedLane
from sequencer.byzantine.withheld_shares import WithheldShares
from sequencer.byzantine.withholding_lane import WithholdingLane
from sequencer.byzantine.wrong_parent_leader import WrongParentLeader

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
