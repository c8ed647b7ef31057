"""The description of a VM, which is the same for built-in VMs and for plug-ins."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field

from sequencer.protocol.chain.genesis import Genesis, Plugin, Rollup
from sequencer.protocol.items.bundle import SEND
from sequencer.protocol.primitives import Address, StateValue
from sequencer.vm.builtin.context import OperationTable
from sequencer.vm.interface import VMFactory


@dataclass(frozen=True, kw_only=True)
class VMDefinition:
    """A VM that rollups can name in the genesis. A package publishes one in the entry point group `sequencer.vms`.

    Example:
        from sequencer import vm

        def count(context: vm.LegContext, arguments: tuple[vm.Value, ...]) -> None:
            vm.expect_count(arguments, 1)
            total = context.get_amount("total") + vm.parse_amount(arguments, 0)
            if total > 100:
                context.fail("FULL", expected="at most 100", actual=str(total))
            context.set("total", total)
            context.outputs["total"] = total

        TALLY = vm.VMDefinition(operations={"count": count})
    """

    version: str = "1"
    """Identifies the VM's behaviour in 1 to 32 characters. A node refuses a genesis that records another version."""
    operations: OperationTable = field(default_factory=dict)
    """The operations by name."""
    dynamic_operations: Collection[str] = ()
    """The operations whose keys depend on stored values, on outputs of other legs or on the block (A7c, A26)."""
    genesis: Callable[[Mapping[str, Address]], Mapping[str, StateValue]] | None = None
    """Receives the addresses of a new network's accounts by name, and returns entries of the initial state."""
    make_factory: Callable[[Rollup, Genesis], VMFactory] | None = None
    """Supplies an implementation of the whole `VM` protocol, which replaces the interpreter of `operations`."""

    def describe(self) -> Plugin:
        """Return what the genesis records about this VM if it is a plug-in."""
        return Plugin(self.version, has_balances=SEND in self.operations)
