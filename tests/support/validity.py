"""Two recorded proofs, and the steps that they cover. `python -m tests.support.validity` records them anew.

The fold covers the first steps of delta in two batches. The aggregate covers the rest of delta and all of epsilon.
"""

from collections.abc import Sequence
from pathlib import Path

from sequencer.node.extensions.cargo import build_prover
from sequencer.node.extensions.validity_proofs.program import ProverProgram
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.primitives import RollupId
from sequencer.protocol.validity_proofs.ledger import ValidityLedger
from sequencer.protocol.validity_proofs.proofs import Transition
from sequencer.protocol.validity_proofs.state import list_genesis_balances, make_domain
from sequencer.protocol.validity_proofs.step import NOBODY, Payment, hash_balance_key
from tests.support.core.execution import ALICE, BOB, GENESIS, UNFUNDED_ACCOUNT
from tests.support.core.external_rollups import DELTA, EPSILON

NETWORK_ID = bytes(range(32))
"""The proofs name this network instead of a real genesis, whose id changes with the protocol."""
FOLD_PATH = Path(__file__).parent / "proofs/fold.bin"
AGGREGATE_PATH = Path(__file__).parent / "proofs/aggregate.bin"

_ALICE, _BOB, _NEWCOMER = (
    hash_balance_key(make_balance_key("USD", address)) for address in (ALICE, BOB, UNFUNDED_ACCOUNT)
)
FIRST_STEPS = (Payment(0, _ALICE, _BOB, 100), Payment(1, _ALICE, NOBODY, 70), Payment(2, _BOB, NOBODY, 500_000))
"""A transfer, a `send` and an unfunded `send` on delta."""
LATER_STEPS = (Payment(3, _BOB, _ALICE, 100_100),)
EPSILON_STEPS = (Payment(0, NOBODY, _NEWCOMER, 70), Payment(1, _NEWCOMER, _BOB, 30))
"""The delivery of the first `send`, and a transfer from its recipient."""


def make_ledger(rollup: RollupId, steps: Sequence[Payment] = (), network_id: bytes = NETWORK_ID) -> ValidityLedger:
    """Return a rollup's ledger after these steps from the genesis."""
    ledger = ValidityLedger(make_domain(network_id, rollup), list_genesis_balances(GENESIS.rollups[0].state))
    for step in steps:
        ledger.run(step)
    return ledger


def make_transition(
    rollup: RollupId, earlier: Sequence[Payment], steps: Sequence[Payment], network_id: bytes = NETWORK_ID
) -> Transition:
    """Return the transition that `steps` cause after the `earlier` ones."""
    before = make_ledger(rollup, earlier, network_id)
    after = make_ledger(rollup, [*earlier, *steps], network_id)
    return Transition(before.state.compute_digest(before.domain), after.state.compute_digest(after.domain))


def record(program: ProverProgram) -> None:
    """Prove the steps, and overwrite both recorded proofs."""

    def fold(ledger: ValidityLedger, steps: Sequence[Payment], previous: bytes | None = None) -> bytes:
        return program.fold(program.prove_batch(ledger.run_batch(steps)), previous)

    delta = make_ledger(DELTA)
    FOLD_PATH.write_bytes(fold(delta, FIRST_STEPS[1:], fold(delta, FIRST_STEPS[:1])))
    AGGREGATE_PATH.write_bytes(program.aggregate([fold(delta, LATER_STEPS), fold(make_ledger(EPSILON), EPSILON_STEPS)]))


if __name__ == "__main__":
    with ProverProgram(build_prover(print)) as running:
        record(running)
