"""Derive a bundle's access sets, the keys that it may read or write (A7).

The keys of a leg that declares none follow from the arguments of its conditions and operations.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, TypeAlias

from sequencer_spec.execution.rollup_table import RollupTable
from sequencer_spec.execution.vm import OPERATIONS, LegView, Revert, check_arguments, is_key
from sequencer_spec.types.bundle import (
    AccessMode,
    AtLeast,
    Bundle,
    Equals,
    HeightWindow,
    InRange,
    Leg,
    NonceIs,
    OutputReference,
    TimeWindow,
)
from sequencer_spec.types.primitives import RollupId

MAX_IMPLIED_KEYS = 256
Access: TypeAlias = dict[str, bool] | None
"""Maps each key to whether it is written. None means write access to the whole rollup."""


def read_access(bundle: Bundle, rollups: RollupTable) -> dict[RollupId, Access]:
    """Merge the legs' access sets by rollup. A leg whose keys are unknown claims its whole rollup (A7)."""
    found: dict[RollupId, Access] = {rollup: {} for rollup in bundle.rollups}
    for leg in bundle.legs:
        keys, merged = leg.access, found[leg.rollup]
        if keys is None and leg.rollup not in rollups.external:
            keys = find_implied_access(leg, rollups)
        if keys is None or merged is None:
            found[leg.rollup] = None
            continue
        for key, mode in keys:
            merged[key] = merged.get(key, False) or mode is AccessMode.WRITE
    return found


def find_implied_access(leg: Leg, rollups: RollupTable) -> tuple[tuple[str, AccessMode], ...] | None:
    """Return the leg's implied access set, or None if its plug-in cannot determine it (A7)."""
    keys, plugin = list(_list_implied_access(leg, rollups)), rollups.plugins.get(leg.rollup)
    for operation in leg.operations:
        if plugin is not None and operation.name in plugin.dynamic_operations:
            return None
        if plugin is not None and operation.name in plugin.implied_keys:
            keys += plugin.implied_keys[operation.name](*operation.arguments)
    if plugin is not None:
        if len(dict(keys)) > MAX_IMPLIED_KEYS:
            return None
        keys = [(key, mode) for key, mode in keys if is_key(key)]
    written = {key for key, mode in keys if mode is AccessMode.WRITE}
    return tuple({key: AccessMode.WRITE if key in written else AccessMode.READ for key, _ in keys}.items())


def _list_implied_access(leg: Leg, rollups: RollupTable) -> Iterator[tuple[str, AccessMode]]:
    for condition in leg.conditions:
        match condition:
            case Equals() | AtLeast() | InRange():
                yield condition.key, AccessMode.READ
            case NonceIs() if condition.account == leg.signer:
                yield f"nonce/{leg.signer.hex()}", AccessMode.WRITE
            case NonceIs() | HeightWindow() | TimeWindow():
                pass
    for operation in leg.operations:
        arguments = [1 if isinstance(each, OutputReference) else each for each in operation.arguments]
        try:
            _, pattern = OPERATIONS[rollups.vms[leg.rollup]][operation.name]
            check_arguments(LegView({}, leg, rollups.vms), arguments, pattern.replace("d", "i"))
        except (KeyError, Revert):
            continue
        for key in _list_keys(operation.name, arguments, leg.signer.hex()):
            yield key, AccessMode.READ if operation.name in ("read", "read_balance") else AccessMode.WRITE


def _list_keys(name: str, arguments: list[Any], signer: str) -> list[str]:
    match name, arguments:
        case "set" | "delete" | "add" | "read", [key, *_]:
            return [key]
        case "mint" | "read_balance" | "transfer", [asset, to, *_] if len(to) == 32:
            owners = (signer, to.hex()) if name == "transfer" else (to.hex(),)
            return [f"balance/{asset}/{owner}" for owner in owners]
        case ("burn", [asset, _]) | ("send", [_, asset, _, _]) if name == "burn" or len(arguments[2]) == 32:
            return [f"balance/{asset}/{signer}"]
        case "withdraw", [payee, _]:
            return [f"balance/eth/{signer}", f"withdrawn/{payee.hex()}"]
        case "swap" | "add_liquidity", [first, second, *_] if first != second:
            pool = "-".join(sorted((first, second)))
            return [key for asset in (first, second) for key in (f"pool/{pool}/{asset}", f"balance/{asset}/{signer}")]
    return []
