"""Challenges that dishonest accounts send, built from the steps that the reference interpreter has run (W12)."""

import random
from dataclasses import replace

from sequencer.protocol.items.assets import ETHER
from sequencer.protocol.items.attestation import Assertion
from sequencer.protocol.items.extensions.steps import Applied, Step
from sequencer.protocol.items.transfer import Transfer
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, RollupId
from sequencer.protocol.secured_rollups.uploads import Challenge
from sequencer.protocol.state.state_tree import build_tree
from sequencer.testing.simulation.reference import ReferenceInterpreter, translate_back
from sequencer.testing.simulation.vms import make_step_vm
from sequencer.vm.extensions.secured_rollups import make_witness
from sequencer_spec.execution.secured_rollups.execution import list_executed, make_true_assertion


def list_open_assertions(reference: ReferenceInterpreter, rollup: RollupId) -> list[Assertion]:
    """Return the assertions that can be challenged, oldest first."""
    secured = reference.secured[rollup]
    return [translate_back(assertion.assertion, Assertion) for assertion in secured.assertions[secured.final :]]


def find_lie(reference: ReferenceInterpreter, assertion: Assertion) -> int | None:
    """Return the index of the first false result, if there is one."""
    true = translate_back(make_true_assertion(reference, assertion.rollup, assertion.segment), Assertion)
    return next((index for index, result in enumerate(assertion.results) if result != true.results[index]), None)


def make_challenge(
    reference: ReferenceInterpreter, assertion: Assertion, index: int, step: Step | None = None
) -> Challenge:
    """Return the challenge of one result, with a witness from the true state. `step` replaces the true step."""
    executed = list_executed(reference, assertion.rollup, assertion.segment)
    step = step or translate_back(executed[index].step, Step)
    witness = make_witness(
        make_step_vm(reference.network, assertion.rollup), build_tree(executed[index].before.items()), step
    )
    return Challenge(assertion, tuple(executed_step.step.digest for executed_step in executed), index, step, witness)


def draw_invalid_challenge(reference: ReferenceInterpreter, assertion: Assertion, rng: random.Random) -> Challenge:
    """Return a challenge that would slash the signers of a true assertion if validators omitted one check."""
    index = rng.randrange(1 + (find_lie(reference, assertion) or len(assertion.results) - 1))
    match rng.randrange(4):
        case 0:
            deposit = Transfer(
                source=SYSTEM_NAMESPACE,
                destination=assertion.rollup,
                asset=ETHER,
                sender=bytes(32),
                to=bytes(32),
                amount=1,
                bundle_id=bytes(32),
                leg=0,
                operation=0,
            )
            return make_challenge(reference, assertion, index, Step(None, deposit))
        case 1:
            results = (*assertion.results[:index], Applied(rng.randbytes(32)), *assertion.results[index + 1 :])
            return make_challenge(reference, replace(assertion, results=results), index)
        case 2:
            challenge = make_challenge(reference, assertion, index)
            return replace(challenge, witness=challenge.witness[:-1])
        case _:
            return replace(make_challenge(reference, assertion, index), index=len(assertion.results) % 256)
