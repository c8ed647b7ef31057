"""What a leg does on one rollup, and the public interface for the authors of VMs (docs/guides/custom-vm.md).

A *VM* defines a rollup's operations. `builtin` and `extensions` hold those of this project. Another package publishes
a `VMDefinition` in the entry point group `sequencer.vms`. Most VMs need only a table of operations, each a function of
a `LegContext` and a tuple of arguments. Others implement the `VM` protocol.

To run the example of `VMDefinition`, save it as `tally_vm.py` in a directory `tally`, beside this `pyproject.toml`:

    [project]
    name = "tally-vm"
    version = "1"

    [project.entry-points."sequencer.vms"]
    tally = "tally_vm:TALLY"

Then `uv run --with-editable ./tally sequencer devnet --rollups alpha,mine:tally` starts a rollup `mine`, on which a leg
can run `operation("count", 60)`. With `mine:tally:executors=1`, an executor runs the same VM instead of the validators.
Add `TRANSFER_OPERATIONS` to the table to give the rollup balances, which a devnet funds. Add `KEY_VALUE_OPERATIONS` if
`sequencer.testing.Checker` should send bundles to it.

An operation must be deterministic, so it must not use a clock, randomness, files or variables that outlive the call.
It must also leave the total of each asset unchanged. An unexpected exception fails the leg with `VM_ERROR`, and
`sequencer bundle trace ID` shows the exception with its file and line. If a leg without an access set fails with
`ACCESS`, the operation probably belongs in `VMDefinition.dynamic_operations`.
"""

from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.primitives import Address, StateValue
from sequencer.protocol.state.journal import Journal
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.builtin.context import (
    LegContext,
    OperationFunction,
    OperationTable,
    Revert,
    Value,
    expect_count,
    parse_address,
    parse_amount,
    parse_argument,
    parse_asset,
)
from sequencer.vm.builtin.interpreter import BuiltinVM
from sequencer.vm.builtin.key_value import OPERATIONS as KEY_VALUE_OPERATIONS
from sequencer.vm.builtin.transfer import OPERATIONS as TRANSFER_OPERATIONS
from sequencer.vm.builtin.transfer import credit, debit
from sequencer.vm.definition import VMDefinition
from sequencer.vm.interface import VM, BlockContext, LegFailure, Outputs, VMFactory

__all__ = [
    "KEY_VALUE_OPERATIONS",
    "TRANSFER_OPERATIONS",
    "VM",
    "Address",
    "BlockContext",
    "BuiltinVM",
    "Journal",
    "LegContext",
    "LegFailure",
    "OperationFunction",
    "OperationTable",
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
