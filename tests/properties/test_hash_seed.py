"""Commitments do not depend on how Python orders its hash tables."""

import os
import subprocess
import sys

from tests.support.repository import ROOT

PROGRAM = """
from sequencer.execution.engine.capture import take_snapshot
from sequencer.testing.simulation.log_fuzzer.log import make_log
from sequencer.testing.simulation.log_fuzzer.nodes import ExecutionNode
from sequencer_spec.draws.logs.network import Feature
log = make_log(1, Feature.EXTERNAL)
node = ExecutionNode(log.genesis, ())
for block in log.blocks:
    node.execute(block.header, block.items)
print(node.engine.state.commitment.digest.hex(), hash(take_snapshot(node.engine.state)))
"""


def run(hash_seed: str) -> tuple[str, str]:
    """Return the last commitment of one fixed log, and a hash that does depend on the seed."""
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed, "PYTHONPATH": f"{ROOT}{os.pathsep}{ROOT / 'specs'}"}
    command = [sys.executable, "-c", PROGRAM]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=60, check=True)
    digest, control = done.stdout.split()
    return digest, control


def test_commitment_is_the_same_under_every_hash_seed() -> None:
    digests, controls = zip(*(run(seed) for seed in ("0", "1", "12345")), strict=True)
    assert len(set(digests)) == 1
    assert len(set(controls)) == 3
