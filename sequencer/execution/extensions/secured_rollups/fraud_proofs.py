"""Decide a challenge, which is a fraud proof, by replaying one step on its witness (W12)."""

from functools import reduce

from sequencer.execution.extensions.secured_rollups import bonds
from sequencer.execution.extensions.secured_rollups.assertions import drop_assertions
from sequencer.execution.extensions.secured_rollups.context import RollupContext
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.items.extensions.steps import extend_chain
from sequencer.protocol.primitives import Address
from sequencer.protocol.secured_rollups.records import AssertionRecord, read_assertion
from sequencer.protocol.secured_rollups.uploads import Challenge
from sequencer.vm.extensions.ethereum.execution import Sliced
from sequencer.vm.extensions.secured_rollups import StepVM, replay_step


def find_target(context: RollupContext, challenge: Challenge) -> AssertionRecord | None:
    """Return the record of the challenged assertion, or None if it is final, dropped or unknown."""
    record = read_assertion(context.system.get, context.rollup.id, challenge.assertion.segment)
    return record if record is not None and record.digest == challenge.assertion.digest else None


def decide_challenge(context: RollupContext, challenge: Challenge, challenger: Address, vm: StepVM) -> Sliced[bool]:
    """Replay the challenged step, and return whether it proves fraud. If so, slash the signers and drop the assertion.

    `find_target` must have found the assertion.
    """
    assertion = challenge.assertion
    digests = challenge.step_digests
    index = challenge.index
    is_segment = reduce(extend_chain, digests, ZERO_DIGEST) == context.get_segment(assertion.segment).chain
    if not is_segment or digests[index : index + 1] != (challenge.step.digest,):
        return False
    # The signers have also signed the root before the step, so they are guilty even if that root is false.
    result = yield from replay_step(vm, assertion.get_root(index), challenge.witness, challenge.step)
    if result is None or result == assertion.results[index]:
        return False
    record = find_target(context, challenge)
    assert record is not None
    bonds.slash(context, record.accounts, "W12", challenger)
    yield from drop_assertions(context, assertion)
    return True
