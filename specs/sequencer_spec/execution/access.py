"""Derive a bundle's access sets, the keys that it may read or write (A7).

The keys of a leg that declares none follow from the arguments of its conditions and operations.
"""

from collections.abc import Iterator
from typing import Any, TypeAlias

from sequencer_spec.execution.layout import make_balance_key, make_pool_key
from sequencer_spec.execution.rollup_table import RollupTable
from sequencer_spec.execution.vm import OPERATIONS, Kind, LegView, Revert, check_arguments, is_key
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
from sequencer_spec.types.primitives import Address, RollupId

MAX_IMPLIED_KEYS = 256
Access: TypeAlias = dict[str, bool] | None
"""Maps each key to whether it is written. None means write access to the whole rollup."""
READING_OPERATIONS = ("read", "read_balance")
REFERENCE_PLACEHOLDER = 1
"""The integer as which a reference counts in an implied access set."""


def read_access(bundle: Bundle, rollups: RollupTable) -> dict[RollupId, Access]:
    """Merge the legs' access sets by rollup. A leg whose keys are unknown claims its whole rollup (A7c)."""
    access: dict[RollupId, Access] = {rollup: {} for rollup in bundle.rollups}
    for leg in bundle.legs:
        leg_access = leg.access
        if leg_access is None and leg.rollup not in rollups.external:
            leg_access = find_implied_access(leg, rollups)

        merged = access[leg.rollup]
        if leg_access is None or merged is None:
            access[leg.rollup] = None
            continue
        for key, mode in leg_access:
            merged[key] = merged.get(key, False) or mode is AccessMode.WRITE
    return access


def find_implied_access(leg: Leg, rollups: RollupTable) -> tuple[tuple[str, AccessMode], ...] | None:
    """Return the leg's implied access set, or None if its plug-in cannot determine it (A7c)."""
    keys = [*_list_condition_keys(leg), *_list_operation_keys(leg, rollups)]

    plugin = rollups.plugins.get(leg.rollup)
    if plugin is not None:
        for operation in leg.operations:
            if operation.name in plugin.dynamic_operations:
                return None
            if operation.name in plugin.implied_keys:
                keys += plugin.implied_keys[operation.name](*operation.arguments)
        if len(dict(keys)) > MAX_IMPLIED_KEYS:
            return None
        keys = [(key, mode) for key, mode in keys if is_key(key)]

    modes: dict[str, AccessMode] = {}
    for key, mode in keys:
        if modes.get(key) is not AccessMode.WRITE:
            modes[key] = mode
    return tuple(modes.items())


def _list_condition_keys(leg: Leg) -> Iterator[tuple[str, AccessMode]]:
    """Yield the keys that a leg's conditions add to its implied access set (A7c)."""
    for condition in leg.conditions:
        match condition:
            case Equals() | AtLeast() | InRange():
                yield condition.key, AccessMode.READ
            case NonceIs() if condition.account == leg.signer:
                yield f"nonce/{leg.signer.hex()}", AccessMode.WRITE
            case NonceIs() | HeightWindow() | TimeWindow():
                pass


def _list_operation_keys(leg: Leg, rollups: RollupTable) -> Iterator[tuple[str, AccessMode]]:
    """Yield the keys that a leg's built-in operations with valid arguments add to its implied access set (A7c)."""
    vm = rollups.vms.get(leg.rollup)
    if vm is None or vm not in OPERATIONS:
        return

    builtins = OPERATIONS[vm]
    view = LegView({}, leg, rollups.vms)
    for operation in leg.operations:
        builtin = builtins.get(operation.name)
        if builtin is None:
            continue

        if Kind.DESTINATION in builtin.kinds:  # Every integer is a valid destination here.
            kinds = [Kind.INTEGER if kind is Kind.DESTINATION else kind for kind in builtin.kinds]
            builtin = builtin._replace(kinds=kinds)
        arguments = [
            REFERENCE_PLACEHOLDER if isinstance(argument, OutputReference) else argument
            for argument in operation.arguments
        ]
        try:
            check_arguments(view, arguments, builtin)
        except Revert:
            continue

        mode = AccessMode.READ if operation.name in READING_OPERATIONS else AccessMode.WRITE
        for key in _list_keys(operation.name, arguments, leg.signer):
            yield key, mode


def _list_keys(name: str, arguments: list[Any], signer: Address) -> list[str]:
    """Return the implied keys of a built-in operation, which are those that it touches when it succeeds (A7c)."""
    match name, arguments:
        case "set" | "delete" | "add" | "read", [key, *_]:
            return [key]
        case "mint" | "read_balance", [asset, address, *_]:
            return [make_balance_key(asset, address)]
        case "transfer", [asset, address, _]:
            return [make_balance_key(asset, signer), make_balance_key(asset, address)]
        case ("burn", [asset, _]) | ("send", [_, asset, _, _]):
            return [make_balance_key(asset, signer)]
        case "withdraw", [payee, _]:
            return [make_balance_key("eth", signer), f"withdrawn/{payee.hex()}"]
        case "swap" | "add_liquidity", [asset_a, asset_b, *_] if asset_a != asset_b:
            return [
                make_pool_key(asset_a, asset_b),
                make_balance_key(asset_a, signer),
                make_pool_key(asset_b, asset_a),
                make_balance_key(asset_b, signer),
            ]
    return []
