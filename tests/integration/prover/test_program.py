"""Building and running the prover."""

import pytest

from sequencer.node.extensions.cargo import build_prover
from sequencer.node.extensions.validity_proofs.program import ProverProgram
from sequencer.protocol.errors import LocalError
from sequencer.protocol.validity_proofs.keys import AGGREGATE_KEY, FOLD_KEY, FOLD_KEY_DIGEST
from tests.support.errors import raises
from tests.support.tools import needs_prover


@pytest.mark.release
@needs_prover
def test_circuits_have_the_pinned_keys() -> None:
    with ProverProgram(build_prover()) as program:
        is_pinned = program.compute_keys() == (FOLD_KEY, FOLD_KEY_DIGEST, AGGREGATE_KEY)
    assert is_pinned, "run scripts/pin_verifier_keys.py"


@pytest.mark.release
@needs_prover
def test_death_of_the_program_is_reported() -> None:
    with ProverProgram(build_prover()) as program:
        program.process.kill()
        with raises(LocalError, "prover.exited"):
            program.compute_keys()
