"""Parse the `--rollups` option, a comma-separated list of `NAME[:VM][:executors=N]` entries.

By default a rollup is embedded, and every validator executes it. With `executors=N` it is external, and N dedicated
nodes execute it and attest to the results. The VM `data` orders opaque entries without executing them.
"""

from __future__ import annotations

from dataclasses import dataclass

from sequencer.errors import LocalError
from sequencer.types.genesis import DATA_VM, MAX_EXECUTORS, NAME_PATTERN

MAX_ROLLUPS = 64
DEFAULT_ROLLUPS = "alpha,beta,gamma"
DEFAULT_VM_BY_ROLLUP = {"alpha": "transfer", "beta": "amm", "gamma": "key_value"}
DEFAULT_VM = "transfer"
MAX_LOCAL_EXECUTORS = 32
"""Limit on the total number of executors across all rollups."""


@dataclass(frozen=True, slots=True)
class RollupConfig:
    """One entry of the `--rollups` option."""

    name: str
    vm: str
    executors: int = 0
    """Number of executors, or 0 for an embedded rollup."""


def parse_rollups(text: str) -> tuple[RollupConfig, ...]:
    """Parse the option's value. Raise `LocalError` if it is invalid."""
    rollups = tuple(_parse_rollup(part) for part in text.split(","))
    if len({rollup.name for rollup in rollups}) != len(rollups):
        raise LocalError(f"--rollups {text}: duplicate rollup name")
    if len(rollups) > MAX_ROLLUPS:
        raise LocalError(f"--rollups: expected at most {MAX_ROLLUPS} rollups, got {len(rollups)}")
    if sum(rollup.executors for rollup in rollups) > MAX_LOCAL_EXECUTORS:
        raise LocalError(f"--rollups: expected at most {MAX_LOCAL_EXECUTORS} executors in total")
    return rollups


def _parse_rollup(part: str) -> RollupConfig:
    name, *options = part.split(":")
    if not NAME_PATTERN.match(name):
        raise LocalError(f"--rollups {part}: names must start with a letter and have 1..32 characters from [a-z0-9-]")
    executors = _parse_executor_count(part, options.pop()) if options and options[-1].startswith("executors") else 0
    if len(options) > 1:
        raise LocalError(f"--rollups {part}: expected NAME[:VM][:executors=N]")
    if executors and options == [DATA_VM]:
        raise LocalError(f"--rollups {part}: a data rollup has nothing to execute; remove executors={executors}")
    return RollupConfig(name, options[0] if options else DEFAULT_VM_BY_ROLLUP.get(name, DEFAULT_VM), executors)


def _parse_executor_count(part: str, option: str) -> int:
    count = option.removeprefix("executors=")
    if not count.isdecimal() or not 1 <= int(count) <= MAX_EXECUTORS:
        raise LocalError(f"--rollups {part}: expected executors=N with N in 1..{MAX_EXECUTORS}")
    return int(count)
