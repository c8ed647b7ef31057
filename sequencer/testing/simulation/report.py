"""Format the report of a failing seed: its violations, faults and last actions, and a command that reproduces it."""

from __future__ import annotations

from collections.abc import Iterable

from sequencer.testing.simulation.faults.fault import Fault
from sequencer.testing.simulation.faults.plan import ALL_FAULTS
from sequencer.testing.simulation.options import SimulationOptions
from sequencer.testing.simulation.simulator import SeedResult

MAX_VIOLATIONS_SHOWN = 5


def format_failure(result: SeedResult, options: SimulationOptions) -> list[str]:
    """Return the lines of the full report, starting with the first violation."""
    actions = [f"  {line}" for line in result.last_actions]
    return [*format_violations(result), *format_faults(result.faults), "last actions:", *actions]


def format_violations(result: SeedResult) -> list[str]:
    """Return a line for each of the first violations."""
    return [
        f"seed {result.seed} violated {violation.rule} at {violation.number}: node {violation.node}, "
        f"{violation.time_ms / 1_000:.3f} s: {violation.detail}"
        for violation in result.violations[:MAX_VIOLATIONS_SHOWN]
    ]


def format_faults(faults: Iterable[Fault]) -> list[str]:
    """Return one line for each fault."""
    return [
        f"  fault {fault.kind} {fault.number}: {fault.start_us / 1e6:.3f}..{fault.end_us / 1e6:.3f} s, "
        f"nodes {_join(fault.nodes)}{f' to {_join(fault.targets)}' if fault.targets else ''}"
        f"{f', magnitude {fault.magnitude}' if fault.magnitude else ''}"
        for fault in faults
    ]


def format_command(seed: int, options: SimulationOptions, mutant: str | None = None) -> str:
    """Return the command line that reproduces a seed.

    A mutant has its own default options, so with a mutant the command spells out every option that could differ.
    """
    faults = "all" if options.faults == ALL_FAULTS else ",".join(options.faults) or "none"
    powers = f" --powers {_join(options.powers)}" if options.powers else ""
    byzantine = f" --byzantine {options.byzantine}" if options.byzantine or mutant else ""
    is_named = options.byzantine and (options.behaviours or mutant)
    behaviours = f" --behaviours {','.join(options.behaviours) or 'all'}" if is_named else ""
    seeds = f"--seeds {seed}:{seed + 1} --validators {options.validators}{powers}"
    kinds = f" --external {options.external} --epochs {options.epochs} --encrypted {options.encrypted}"
    kinds += f" --evm {options.evm} --optimistic {options.optimistic} --validity {options.validity}"
    mutant_flag = f" --mutant {mutant}" if mutant else ""
    return f"sequencer simulate {seeds} --faults {faults}{byzantine}{behaviours}{kinds}{mutant_flag}"


def _join(numbers: Iterable[int]) -> str:
    return ",".join(map(str, numbers))
