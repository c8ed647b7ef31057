"""The public interface for the authors of VMs. `docs/guides/custom-vm.md` explains it with an example.

A package publishes a `VMDefinition` in the entry point group `sequencer.vms`. Most VMs need only a table of operations,
each a function of a `LegContext` and a tuple of arguments. Others implement the `VM` protocol, usually by extending
`BuiltinVM`.
"""

from sequencer.execution.vm.builtin.context import (
    LegContext,
    Revert,
    Value,
    expect_count,
    parse_address,
    parse_amount,
    parse_argument,
    parse_asset,
)
from sequencer.execution.vm.builtin.interpreter import BuiltinVM
from sequencer.execution.vm.builtin.key_value import OPERATIONS as KEY_VALUE_OPERATIONS
from sequencer.execution.vm.builtin.transfer import OPERATIONS as TRANSFER_OPERATIONS
from sequencer.execution.vm.builtin.transfer import credit, debit, make_balance_key
from sequencer.execution.vm.definition import VMDefinition
from sequencer.execution.vm.interface import VM, BlockContext, LegFailure, Outputs, VMFactory
from sequencer.state.state_tree import StateTree
from sequencer.types.primitives import Address, StateValue

__all__ = [
    "KEY_VALUE_OPERATIONS",
    "TRANSFER_OPERATIONS",
    "VM",
    "Address",
    "BlockContext",
    "BuiltinVM",
    "LegContext",
    "LegFailure",
    "Outputs",
    "Revert",
    "StateTree",
    "StateValue",
    "VMDefinition",
    "VMFactory",
    "Value",
    "credit",
    "debit",
    "expect_count",
    "make_balance_key",
    "parse_address",
    "parse_amount",
    "parse_argument",
    "parse_asset",
]
