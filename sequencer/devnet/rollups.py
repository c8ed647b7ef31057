"""Read what a person says of rollups: `name[:machine][:split=N]`, separated by commas.

A rollup without `split=N` is native: every validator executes it. With it, N executors of its own do, and attest.
"""

from __future__ import annotations

from dataclasses import dataclass

from sequencer.errors import LocalError
from sequencer.types.genesis import MAX_EXECUTORS, NAME_PATTERN

MAX_ROLLUPS = 64
DEFAULT_ROLLUPS = "alpha,beta,gamma"
DEFAULT_VM_BY_ROLLUP = {"alpha": "transfer", "beta": "amm", "gamma": "key_value"}
DEFAULT_VM = "transfer"
"""Machine of a rollup whose name says nothing else."""
MAX_LOCAL_EXECUTORS = 32
"""Executor processes that one machine is asked to run."""
_SPLIT = "split="


@dataclass(frozen=True, slots=True)
class RollupConfig:
    """One rollup as asked for."""

    name: str
    vm: str
    executors: int = 0
    """Executors of a split rollup, 1..16; 0 for a native one."""


def parse_rollups(text: str) -> tuple[RollupConfig, ...]:
    """Return every rollup of the list; raises `LocalError` naming the wrong part."""
    rollups = tuple(_parse_rollup(part) for part in text.split(","))
    if len({rollup.name for rollup in rollups}) != len(rollups):
        raise LocalError(f"--rollups {text}: names must be distinct")
    if len(rollups) > MAX_ROLLUPS:
        raise LocalError(f"--rollups: at most {MAX_ROLLUPS}, got {len(rollups)}")
    if sum(rollup.executors for rollup in rollups) > MAX_LOCAL_EXECUTORS:
        raise LocalError(f"--rollups: at most {MAX_LOCAL_EXECUTORS} executors in all")
    return rollups


def _parse_rollup(part: str) -> RollupConfig:
    name, *options = part.split(":")
    if not NAME_PATTERN.match(name):
        raise LocalError(f"--rollups {part}: the name must be 1..32 characters a-z 0-9 - starting with a letter")
    executors = _parse_executor_count(part, options.pop()) if options and options[-1].startswith("split") else 0
    if len(options) > 1:
        raise LocalError(f"--rollups {part}: must be name, name:machine or name:machine:split=N")
    return RollupConfig(name, options[0] if options else DEFAULT_VM_BY_ROLLUP.get(name, DEFAULT_VM), executors)


def _parse_executor_count(part: str, option: str) -> int:
    count = option.removeprefix(_SPLIT)
    if not count.isdecimal() or not 1 <= int(count) <= MAX_EXECUTORS:
        raise LocalError(f"--rollups {part}: must be split=N with N of 1..{MAX_EXECUTORS} executors")
    return int(count)
