"""A seed produces the same run in every process and with any number of workers (I15)."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.runner import Campaign, simulate

ROOT = Path(__file__).resolve().parents[2]


def get_hash_in_new_process(hash_seed: str, *arguments: str) -> str:
    command = [sys.executable, "-m", "tests.simulation.hash_of_seeds", *arguments]
    environment = {**os.environ, "PYTHONHASHSEED": hash_seed}
    return subprocess.run(
        command, cwd=ROOT, env=environment, capture_output=True, text=True, check=True, timeout=60
    ).stdout.strip()


def test_I15_trace_hash_does_not_depend_on_pythonhashseed() -> None:
    assert get_hash_in_new_process("1") == get_hash_in_new_process("2")


@pytest.mark.release
def test_I15_trace_hash_detects_iteration_over_a_set() -> None:
    assert get_hash_in_new_process("1", "--shuffled") != get_hash_in_new_process("2", "--shuffled")


@pytest.mark.release
def test_I15_aggregate_does_not_depend_on_the_number_of_workers() -> None:
    options = SimulationOptions()
    serial, parallel = (simulate(Campaign(0, 2, options, workers)).to_json() for workers in (1, 2))
    for result in (serial, parallel):
        del result["cpu_seconds"], result["seeds_per_minute"]
    assert serial == parallel
