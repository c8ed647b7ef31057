"""The execution of one step of a secured rollup, which is the same on executors and in a challenge (W9).

`sequencer.protocol.items.extensions.steps` defines steps, and `sequencer.protocol.state.witness` their witnesses.

function     runs a step on a partial tree with the rollup's ordinary VM, and decides whether it is void
withdrawals  finds what a step withdraws
payments     relates the steps of a validity rollup to its circuit
vm           the `VM` with which executors run steps on the full state
replay       makes the witness of a step, and replays the step from it
"""

from sequencer.vm.extensions.secured_rollups.replay import make_witness, replay_step
from sequencer.vm.extensions.secured_rollups.vm import AppliedStep, StepVM

__all__ = ["AppliedStep", "StepVM", "make_witness", "replay_step"]
