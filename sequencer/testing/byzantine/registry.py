"""The behaviours that any host can run, by their names in `sequencer devnet --misbehave`."""

from __future__ import annotations

from sequencer.testing.byzantine.behaviour import Behaviour
from sequencer.testing.byzantine.closing_withholder import ClosingWithholder
from sequencer.testing.byzantine.epoch_forger import EpochForger
from sequencer.testing.byzantine.flooding_peer import FloodingPeer
from sequencer.testing.byzantine.forging_certifier import ForgingCertifier
from sequencer.testing.byzantine.forging_server import ForgingServer
from sequencer.testing.byzantine.lanes import FalseHave, ForkingLane, UnscreenedLane, WithholdingLane
from sequencer.testing.byzantine.leaders import (
    BoundaryLeader,
    CensoringLeader,
    EquivocatingLeader,
    LateProposer,
    OutOfTurnProposer,
    SilentLeader,
    TimestampManipulator,
    WrongParentLeader,
)
from sequencer.testing.byzantine.sandwiching_validator import SandwichingValidator
from sequencer.testing.byzantine.shares import FalseShares, FloodingShares, ForgingShareServer, WithheldShares
from sequencer.testing.byzantine.stale_replayer import StaleReplayer
from sequencer.testing.byzantine.voters import ConflictingVoter, EchoingVoter, SelectiveFinalizer

VALIDATOR_BEHAVIOURS: dict[str, type[Behaviour]] = {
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
        ForgingServer,
        TimestampManipulator,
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
        EchoingVoter,
        SandwichingValidator,
    )
}
"""Add new entries at the end, because their order determines the behaviours that each seed of the simulator draws."""
