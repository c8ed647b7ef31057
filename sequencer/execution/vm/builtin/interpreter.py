"""Know every machine by the name that the genesis gives it.

access            what a leg sees of its rollup's state, and what reverts it
arguments         read arguments, or revert
key_value         set, delete, add under kv/ (part of every machine)
guards            read values, demand something of them (part of every machine)
transfer          balances of several assets
sending           amounts that leave for another rollup (part of transfer and amm)
amm               balances and constant-product pools
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import TypeAlias

from sequencer.errors import LocalError
from sequencer.execution.vm.builtin import amm, guards, key_value, sending, transfer
from sequencer.execution.vm.builtin.context import LegContext, Value

OperationTable: TypeAlias = Mapping[str, Callable[[LegContext, tuple[Value, ...]], None]]
"""Name of an operation → what it does; an operation raises nothing but `Revert`."""

_COMMON: OperationTable = {**key_value.OPERATIONS, **guards.OPERATIONS}
_TRANSFER: OperationTable = {**_COMMON, **transfer.OPERATIONS, **sending.OPERATIONS}

OPERATION_TABLES: Mapping[str, OperationTable] = {
    "amm": {**_TRANSFER, **amm.OPERATIONS},
    "key_value": _COMMON,
    "transfer": _TRANSFER,
}


def get_operations(name: str) -> OperationTable:
    """Return the machine registered under `name`; raises `LocalError` if there is none."""
    machine = OPERATION_TABLES.get(name)
    if machine is None:
        raise LocalError(f"no machine is called {name!r}; there are {', '.join(sorted(OPERATION_TABLES))}")
    return machine
