"""Save a failing run to a JSON file that `sequencer simulate --replay` can run again.

The file holds the seed, the options with an explicit fault plan, and the expected violation and trace hash.
"""

from pathlib import Path
from typing import Literal

import msgspec
from msgspec.structs import replace

from sequencer.api.user_files import read_json
from sequencer.protocol.errors import LocalError, MissingEngineError, SequencerError
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.simulator import SeedResult, Simulation

MAX_BYTES = 1 << 20


class RecordedRun(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The inputs and expected result of one run."""

    seed: int
    options: SimulationOptions
    """The options, including the fault plan."""
    rule: str
    """The id of the first violated rule, or an empty string."""
    trace_hash: str
    commit: str
    """The git commit that produced the run, or "unknown"."""
    mutant: str | None = None
    """The name of the mutant that was applied, if any."""
    format: Literal[2] = 2
    """The version of the file format."""


def make_replay(result: SeedResult, options: SimulationOptions, commit: str, mutant: str | None = None) -> RecordedRun:
    """Return a replay that pins the faults injected in `result`."""
    rule = result.violations[0].rule if result.violations else ""
    return RecordedRun(result.seed, replace(options, plan=result.faults), rule, result.trace_hash, commit, mutant)


def write_replay(replay: RecordedRun, path: Path) -> None:
    """Write a replay file, creating its directory if necessary."""
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(msgspec.json.format(msgspec.json.encode(replay)) + b"\n")


def read_replay(path: Path) -> RecordedRun:
    """Read a replay file. Raise `LocalError`, naming the field, if it is invalid."""
    fields = read_json(path, MAX_BYTES)
    try:
        replay = msgspec.convert(fields, RecordedRun, str_keys=True)
        Simulation(replay.seed, replay.options)  # Only the seed's network shows which nodes a fault may name.
    except MissingEngineError:
        raise
    except (msgspec.ValidationError, SequencerError) as error:
        raise LocalError(f"{path}: {error}") from error
    return replay
