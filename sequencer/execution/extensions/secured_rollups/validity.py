"""Record the steps of a validity rollup as payments, and finalize those that a proof covers (Z3, Z6)."""

from collections.abc import Mapping
from dataclasses import replace
from functools import reduce

from sequencer.execution.extensions.secured_rollups.context import RollupContext
from sequencer.execution.extensions.secured_rollups.finality import finalize_segment
from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.items.bundle import OutputReference
from sequencer.protocol.items.extensions.payments import AMOUNT_LIMIT
from sequencer.protocol.items.extensions.steps import Applied, Step, StepResult, Void
from sequencer.protocol.primitives import Address, Digest, RollupId
from sequencer.protocol.secured_rollups.payments import (
    PaymentRecord,
    ValidityRecord,
    make_earlier_state_key,
    make_payment_key,
    make_proven_key,
    read_earlier_state,
    read_payment,
    read_validity,
)
from sequencer.protocol.secured_rollups.records import make_effect_key
from sequencer.protocol.secured_rollups.uploads import ProvenSegments, ValidityProof
from sequencer.protocol.state.state_tree import build_tree
from sequencer.protocol.validity_proofs.proofs import Transition, verify_transitions
from sequencer.protocol.validity_proofs.state import ProvenState
from sequencer.protocol.validity_proofs.step import (
    KEY_BYTES,
    NOBODY,
    UNFUNDED,
    Payment,
    extend_step_chain,
    extend_void_chain,
    hash_balance_key,
)
from sequencer.vm.extensions.ethereum.execution import Sliced
from sequencer.vm.extensions.secured_rollups import StepVM
from sequencer.vm.extensions.secured_rollups.payments import find_movement
from sequencer.vm.interface import VMFactory


def record_payment(context: RollupContext, step: Step, make_vm: VMFactory) -> None:
    """Extend the rollup's step chain by a step that commits, and hold its transfer until the step is proven."""
    system = context.system
    rollup = context.rollup.id
    record = read_validity(system.get, rollup)
    payment, result = _make_payment(record.steps, step, rollup, make_vm)
    chain = extend_step_chain(record.step_chain, payment)
    payer = payment.payer.to_bytes(KEY_BYTES)
    recipient = payment.recipient.to_bytes(KEY_BYTES)
    stored = PaymentRecord(step.item_id, payer, recipient, payment.amount, chain)
    system.set(make_payment_key(rollup, record.steps), encode(stored))
    system.set(make_proven_key(rollup), encode(replace(record, step_chain=chain, steps=record.steps + 1)))
    if isinstance(result, Applied) and result.transfer is not None:
        _set_effect(context, record.steps, Applied(ZERO_DIGEST, result.transfer))  # No step has a root of its own.


def _make_payment(number: int, step: Step, rollup: RollupId, make_vm: VMFactory) -> tuple[Payment, StepResult]:
    """Return a step as a payment for the circuit, together with its result.

    The step runs on a state in which its payer has enough, so that the circuit agrees with the executors' VM.
    """
    payer, recipient, amount = find_movement(step, rollup)
    vm = make_vm(build_tree([] if payer is None else [(payer, AMOUNT_LIMIT - 1)]))
    assert isinstance(vm, StepVM)
    result = vm.apply(step).result
    if isinstance(result, Void):
        return Payment(number, UNFUNDED, NOBODY, 1), result
    if isinstance(amount, OutputReference):
        amount = next(value for leg, name, value in step.inputs if (leg, name) == (amount.leg, amount.name))
    payer_key, recipient_key = (NOBODY if key is None else hash_balance_key(key) for key in (payer, recipient))
    return Payment(number, payer_key, recipient_key, amount), result


def _set_effect(context: RollupContext, step: int, result: StepResult) -> None:
    context.system.set(make_effect_key(context.rollup.id, step), encode(result))


def is_current(contexts: Mapping[RollupId, RollupContext], proof: ValidityProof) -> bool:
    """Return whether a proof starts from states that validators know, and advances each of its rollups."""
    for rollup in proof.rollups:
        if (context := contexts.get(rollup.rollup)) is None or not context.rollup.has_validity_proofs:
            return False
        progress = context.progress
        if not progress.final < rollup.end_segment <= progress.closed:
            return False
        if rollup.first_segment not in (0, progress.final) and _read_earlier_state(context, rollup) is None:
            return False
    return True


def _read_earlier_state(context: RollupContext, proven: ProvenSegments) -> Digest | None:
    return read_earlier_state(context.system.get, proven.rollup, proven.first_segment)


def decide_proof(contexts: Mapping[RollupId, RollupContext], proof: ValidityProof, prover: Address) -> Sliced[bool]:
    """Return whether a proof that `is_current` is valid. If so, make the segments that it covers final."""
    records = []
    transitions = []
    for rollup in proof.rollups:
        before = read_validity(contexts[rollup.rollup].system.get, rollup.rollup)
        if (after := _advance(contexts[rollup.rollup], before, rollup)) is None:
            return False
        proven = _read_earlier_state(contexts[rollup.rollup], rollup) or before.proven.compute_digest(before.domain)
        first = before.genesis_digest if rollup.first_segment == 0 else proven
        records.append(after)
        transitions.append(Transition(first, after.proven.compute_digest(before.domain)))
        yield None
    try:
        verify_transitions(proof.proof, transitions)
    except VerificationError:
        return False
    for rollup, record in zip(proof.rollups, records, strict=True):
        yield from _finalize(contexts[rollup.rollup], rollup, record, prover)
    return True


def _advance(context: RollupContext, record: ValidityRecord, proven: ProvenSegments) -> ValidityRecord | None:
    """Return the record that results if the proof is valid. The step chain never comes from the prover."""
    end = context.get_segment(proven.end_segment - 1).steps.stop
    void_steps = [step for step in proven.void_steps if step >= record.proven_steps]
    if any(step >= end for step in void_steps):
        return None
    step_chain = read_payment(context.system.get, context.rollup.id, end - 1).step_chain
    void_chain = reduce(extend_void_chain, void_steps, record.proven.void_chain)
    return replace(record, proven=ProvenState(proven.root, proven.size, step_chain, void_chain), proven_steps=end)


def _finalize(context: RollupContext, proven: ProvenSegments, record: ValidityRecord, prover: Address) -> Sliced[None]:
    system = context.system
    rollup = context.rollup.id
    void_steps = frozenset(proven.void_steps)
    if final := context.progress.final:  # Other provers may be working on longer folds from the replaced state.
        replaced = read_validity(system.get, rollup).proven.compute_digest(record.domain)
        system.set(make_earlier_state_key(rollup, final), final.to_bytes(8) + replaced)
    system.set(make_proven_key(rollup), encode(record))
    context.set_progress(replace(context.progress, asserted=proven.end_segment, asserted_root=proven.root))
    for number in range(context.progress.final, proven.end_segment):
        for step in context.get_segment(number).steps:
            if step in void_steps:
                _set_effect(context, step, Void(read_payment(system.get, rollup, step).item_id))
            system.set(make_payment_key(rollup, step), None)
        finalize_segment(context, proven.root, [prover])
        yield None
