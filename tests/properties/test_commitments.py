"""The engine and the executable specification compute the same commitment for every block of a random log."""

from __future__ import annotations

from dataclasses import replace
from random import Random

import pytest

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.items.outcome import Status
from sequencer.testing.simulation.log_fuzzer.generator import LogGenerator, draw_config

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("has_false_verdicts", [False, True])
def test_A11_commitments_equal_those_of_the_specification(has_false_verdicts: bool) -> None:
    statuses: set[Status] = set()
    for seed in range(10):
        config = draw_config(Random(seed))
        generator = LogGenerator(seed, replace(config, compromised=config.external) if has_false_verdicts else config)
        engine = ExecutionEngine(generator.genesis)
        for _ in range(15):
            generator.add_block(5, hostile=1)
            expected = generator.reference.compute_commitment_digest(engine.commitment.digest)
            engine.begin(*generator.blocks[-1])
            while not engine.step(100):
                pass
            assert engine.finish().commitment.digest == expected, f"seed {seed}, height {engine.height}"
            statuses.update(record.status for record in engine.pending)
    assert statuses == {Status.PENDING, Status.ABORT}
