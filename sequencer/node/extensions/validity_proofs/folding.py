"""Extend the fold of one validity rollup by its unproven steps (Z9).

A *saved fold* is the latest fold, which the prover saves after each batch. A prover without a usable saved fold starts
a new fold from the proven state, so it needs nothing but that state's balances and the later steps.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import NamedTuple, Protocol

from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.codec import U64, WireStruct
from sequencer.protocol.errors import VerificationError
from sequencer.protocol.secured_rollups.payments import UnprovenSteps
from sequencer.protocol.secured_rollups.uploads import ProvenSegments
from sequencer.protocol.validity_proofs.ledger import BATCH_STEPS, ValidityLedger
from sequencer.protocol.validity_proofs.proofs import Transition, verify_transitions
from sequencer.protocol.validity_proofs.state import list_genesis_balances
from sequencer.protocol.validity_proofs.step import hash_balance_key


class Circuits(Protocol):
    """The part of `ProverProgram` that makes a fold."""

    def prove_batch(self, inputs: bytes) -> bytes: ...

    def fold(self, batch: bytes, previous: bytes | None) -> bytes: ...


class SavedFold(WireStruct, frozen=True):
    """A fold of the steps from the start of `first_segment` up to but excluding `end_step`."""

    first_segment: U64
    end_step: U64
    fold: bytes


class Folded(NamedTuple):
    """A proof of a rollup's unproven steps, with the segments that it covers."""

    segments: ProvenSegments
    saved: SavedFold


def make_ledger(rollup: Rollup, unproven: UnprovenSteps, balances: Iterable[tuple[str, int]]) -> ValidityLedger:
    """Build a rollup's ledger at its last proven state from the balances in that state.

    `balances` is a result of `iterate_balances`. It may be empty if the proven state is that of the genesis.

    Raises:
        VerificationError: The balances are not those that validators have accepted.
    """
    amounts = list_genesis_balances(rollup.state) | {hash_balance_key(key): amount for key, amount in balances}
    proven = unproven.record.proven
    with suppress(ValueError):  # An amount is not a field element.
        if (
            ledger := ValidityLedger(unproven.record.domain, amounts, proven.step_chain, proven.void_chain)
        ).state == proven:
            return ledger
    raise VerificationError(f"the balances of {rollup.name} do not have the proven root", check="prover.balances")


def fold_unproven_steps(
    circuits: Circuits,
    rollup: Rollup,
    unproven: UnprovenSteps,
    ledger: ValidityLedger,
    saved: SavedFold | None,
    on_batch: Callable[[SavedFold], None],
) -> Folded:
    """Prove a rollup's unproven steps, of which there must be at least one.

    `ledger` must be at the last proven state, and is advanced past these steps.
    """
    ledger.void_steps.clear()
    saved = _resume(unproven, ledger, saved)
    start = 0 if saved is None else saved.end_step - unproven.record.proven_steps
    for offset in range(start, len(unproven.payments), BATCH_STEPS):
        steps = unproven.payments[offset : offset + BATCH_STEPS]
        fold = circuits.fold(circuits.prove_batch(ledger.run_batch(steps)), saved.fold if saved else None)
        first_segment = saved.first_segment if saved else unproven.first_segment
        on_batch(saved := SavedFold(first_segment, steps[-1].number + 1, fold))
    assert saved is not None
    state = ledger.state
    void_steps = tuple(ledger.void_steps)
    segments = ProvenSegments(rollup.id, saved.first_segment, unproven.end_segment, state.root, state.size, void_steps)
    return Folded(segments, saved)


def _resume(unproven: UnprovenSteps, ledger: ValidityLedger, saved: SavedFold | None) -> SavedFold | None:
    """Return the saved fold and advance the ledger to its end, or return None if validators would refuse that fold."""
    record = unproven.record
    if saved is None or saved.first_segment not in (0, unproven.first_segment):
        return None
    if not 0 <= (count := saved.end_step - record.proven_steps) <= len(unproven.payments):
        return None
    ahead = ledger.copy() if count else ledger
    for step in unproven.payments[:count]:
        ahead.run(step)
    if saved.first_segment == 0:
        first = record.genesis_digest
    else:
        first = record.proven.compute_digest(record.domain)
    try:
        verify_transitions(saved.fold, [Transition(first, ahead.state.compute_digest(record.domain))])
    except VerificationError:
        return None  # The file is damaged, or from another history with the same genesis.
    for step in unproven.payments[:count]:
        ledger.run(step)
    return saved
