"""Format the command that reproduces a seed."""

from collections.abc import Iterable

from sequencer.testing.simulation.behaviour_registry import select_executor_behaviours
from sequencer.testing.simulation.faults.plan import ALL_FAULTS
from sequencer.testing.simulation.features import make_default_selections, selects_evm
from sequencer.testing.simulation.options import SimulationOptions


def format_command(seed: int, options: SimulationOptions, mutant: str | None = None) -> str:
    """Return the command line that reproduces a seed.

    A mutant has its own default options, so with a mutant the command spells out every option that could differ.
    """
    faults = "all" if options.faults == ALL_FAULTS else ",".join(options.faults) or "none"
    powers = f" --powers {_join(options.powers)}" if options.powers else ""
    byzantine = f" --byzantine {options.byzantine}" if options.byzantine or mutant else ""
    if options.byzantine:
        is_named = bool(options.behaviours or mutant)
    else:  # The command refuses a validator's behaviour that no validator would run.
        is_named = 0 < len(options.behaviours) == len(select_executor_behaviours(options.behaviours))
    behaviours = f" --behaviours {','.join(options.behaviours) or 'all'}" if is_named else ""
    seeds = f"--seeds {seed}:{seed + 1} --validators {options.validators}{powers}"
    is_custom = mutant or options.faults != ALL_FAULTS or options.behaviours or options.byzantine > 1
    selections = options.get_selections()
    has_evm = selects_evm(selections)
    defaults = make_default_selections(has_evm=has_evm)
    evm_flag = " --evm" if has_evm and not mutant else ""
    entries = [
        name if selection == "always" else f"{name}={selection}"
        for name, selection in selections.items()
        if selection != defaults[name] or is_custom
    ]
    features = f" --features {','.join(entries)}" if entries else ""
    mutant_flag = f" --mutant {mutant}" if mutant else ""
    return f"sequencer simulate {seeds} --faults {faults}{byzantine}{behaviours}{evm_flag}{features}{mutant_flag}"


def _join(numbers: Iterable[int]) -> str:
    return ",".join(map(str, numbers))
