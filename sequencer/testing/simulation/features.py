"""The optional parts of a simulated network. Each seed draws them independently, so that all combinations occur."""

import random
from collections.abc import Mapping
from typing import Literal, NamedTuple, TypeAlias, get_args

Selection: TypeAlias = Literal["never", "mixed", "always"]
"""Which seeds of a campaign have a feature. With "mixed", each seed draws it."""
SELECTIONS: tuple[Selection, ...] = get_args(Selection)


class Feature(NamedTuple):
    """How seeds get one feature."""

    probability: float
    requires: str | None = None
    """A feature that comes with this one."""
    is_native: bool = False
    """Whether it needs the EVM engine."""


FEATURES = {
    "external": Feature(0.3),
    "epochs": Feature(0.2),
    "encrypted": Feature(0.4),
    "evm": Feature(0.2, is_native=True),
    "optimistic": Feature(0.25),
    "validity": Feature(0.2, is_native=True),
    "l1": Feature(0.2, "epochs"),
    "geth": Feature(0.17, "evm", is_native=True),
    "client": Feature(0.2),
    "executor_recovery": Feature(0.2, "external"),
    "backward_sync": Feature(0.2),
    "light_client": Feature(0.5),
    "stored_states": Feature(0.25),
    "init_economics": Feature(0.25),
    "hostile_registrant": Feature(0.17, "epochs", is_native=True),
    "paying_attacker": Feature(0.2),
    "unreliable": Feature(0.17),
}
"""The features by their field names in `SimulationOptions`. The rarest pair occurs about nine times in 300 seeds."""
WITH_EXECUTORS = frozenset({"external", "optimistic", "validity", "geth", "client"})


def draw_features(seed: int, selections: Mapping[str, Selection]) -> set[str]:
    """Return a seed's features. One that is only drawn is left out if it requires one that is "never"."""
    names = set()
    for name, (probability, requires, _) in FEATURES.items():
        may_draw = selections[name] == "mixed" and selections[requires or name] != "never"
        if selections[name] == "always" or (may_draw and random.Random(f"{seed}/has {name}").random() < probability):
            names |= {name, requires or name}
    return names


def selects_evm(selections: Mapping[str, Selection]) -> bool:
    """Return whether a feature that needs the EVM engine is "mixed" or "always"."""
    return any(FEATURES[name].is_native for name, selection in selections.items() if selection != "never")


def make_default_selections(*, has_evm: bool) -> dict[str, Selection]:
    """Return the selections of `sequencer simulate`, with or without `--evm`."""
    return {name: "mixed" if has_evm or not feature.is_native else "never" for name, feature in FEATURES.items()}
