"""Secured rollups that check each of their steps against a replay from its witness."""

from collections.abc import Sequence

from sequencer.protocol.items.extensions.steps import Applied, Step, StepResult, Void
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.extensions.ethereum.execution import run_to_end
from sequencer.vm.extensions.secured_rollups import AppliedStep, make_witness, replay_step
from tests.support.core.secured_rollup import SecuredEvm, SecuredRollup


class CheckedRollup(SecuredRollup):
    """A secured rollup that asserts that each step can be replayed and undone."""

    def apply(self, step: Step) -> AppliedStep:
        before = self.state
        blocks = len(self.vm.journal.sealed)
        witness = make_witness(self.vm, before, step)
        applied = self.vm.apply(step)
        assert self.replay(step, witness, before) == applied.result
        assert self.state.update(applied.undo).root == before.root
        if applied.failure is None:
            assert isinstance(applied.result, Applied)
            assert applied.result.root == self.state.root
        else:
            assert (applied.result, applied.undo, len(self.vm.journal.sealed)) == (Void(step.item_id), {}, blocks)
        return applied

    def replay(self, step: Step, witness: Sequence[bytes], state: StateTree | None = None) -> StepResult | None:
        """Run a step from its witness and a state's root. Return None if the witness is incomplete."""
        return run_to_end(replay_step(self.vm, (state or self.state).root, witness, step))

    def get_reason(self, step: Step) -> str | None:
        """Apply a step and return why it is void."""
        failure = self.apply(step).failure
        return None if failure is None else failure.reason

    def get_transfer(self, step: Step) -> Transfer | None:
        """Apply a step, which must not be void."""
        applied = self.apply(step)
        assert isinstance(applied.result, Applied), applied.failure
        return applied.result.transfer

    def check_every_node_is_needed(self, step: Step) -> None:
        """Assert that a step's witness also works in reverse order, but not without any one of its nodes."""
        witness = make_witness(self.vm, self.state, step)
        assert self.replay(step, witness[::-1]) is not None
        for index in range(len(witness)):
            assert self.replay(step, witness[:index] + witness[index + 1 :]) is None


class CheckedEvm(CheckedRollup, SecuredEvm):
    """A `CheckedRollup` with the EVM."""
