"""The checks that turn a mistake of a plug-in VM into a failed leg (A40).

Only a plug-in that is a table of operations is modelled.
"""

import re
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from sequencer_spec.encoding import U64_MAX
from sequencer_spec.execution.layout import get_asset
from sequencer_spec.execution.vm import LegView, Outputs, Revert, State, is_key, require
from sequencer_spec.types.bundle import AccessMode, Leg, NonceIs
from sequencer_spec.types.primitives import MAX_VALUE_BYTES

MAX_OUTPUTS = 32
GROWTH_PER_STEP = 320
GROWTH_PER_PLUGIN_OPERATION = 2_048


@dataclass(frozen=True)
class PluginVm:
    """A plug-in that has the operations of the built-in VM `base`, and further ones (A40)."""

    base: str
    version: str = "1"
    operations: Mapping[str, Callable[..., None]] = field(default_factory=dict)
    """Each takes the leg's view and the arguments."""
    implied_keys: Mapping[str, Callable[..., Iterable[tuple[str, AccessMode]]]] = field(default_factory=dict)
    """The keys that an operation adds to an implied access set, given its arguments (A7c)."""
    dynamic_operations: Collection[str] = ()
    """Those whose keys the VM cannot determine (A7c)."""


def run_plugin_operation(run: Callable[..., None], view: LegView, arguments: Sequence[Any]) -> None:
    """Run an operation that is not built in, and fail it on an error, an invalid write or a change of supply (A40)."""
    before = view.written
    try:
        run(view, *arguments)
    except Revert:
        raise
    except Exception as error:
        raise Revert("VM_ERROR") from error

    after = view.written
    old = {key: before.get(key, view.overwritten[key]) for key in after}
    for key, value in after.items():
        require(value == old[key] or is_valid_write(key, value), "VM_ERROR")

    require(sum_assets(old) == sum_assets(after), "VM_ERROR")


def is_valid_write(key: str, value: int | bytes) -> bool:
    """Return whether an operation of a plug-in may write this value (A40)."""
    if not is_key(key):
        return False
    if isinstance(value, int):
        return 0 <= value <= U64_MAX
    return type(value) is bytes and len(value) <= MAX_VALUE_BYTES and not key.startswith(("balance/", "pool/"))


def sum_assets(entries: State) -> Counter[str]:
    """Return the supply of each asset among state entries, which a plug-in's operation must not change (A40)."""
    totals: Counter[str] = Counter()
    for key, value in entries.items():
        if not isinstance(value, int):
            continue
        if key.startswith(("balance/", "pool/")):
            totals[get_asset(key)] += value
        elif key.startswith("withdrawn/"):
            totals["eth"] += value
    return totals


def is_valid_code(code: str) -> bool:
    """Return whether a leg on a plug-in may fail with this code (A40)."""
    return re.fullmatch(r"[A-Z][A-Z0-9_]{0,31}", code) is not None


def are_valid_outputs(outputs: Outputs) -> bool:
    """Return whether a leg on a plug-in may have these outputs (A40)."""
    are_names = all(re.fullmatch(r"[a-z0-9_]{1,32}", name) for name in outputs)
    are_amounts = all(0 <= value <= U64_MAX for value in outputs.values())
    return len(outputs) <= MAX_OUTPUTS and are_names and are_amounts


def compute_max_growth(leg: Leg, is_plugin: bool) -> int:
    """Return the bytes that the leg's share of the state deposit covers (A28c)."""
    nonce_conditions = [condition for condition in leg.conditions if isinstance(condition, NonceIs)]
    growth = GROWTH_PER_STEP * (len(leg.operations) + len(nonce_conditions))

    for operation in leg.operations:
        growth += sum(len(argument) for argument in operation.arguments if isinstance(argument, bytes))
        if is_plugin:
            growth += GROWTH_PER_PLUGIN_OPERATION
    return growth
