"""A call frame of py-evm, changed so that no bytecode can raise a Python error or run long without a pause (A34)."""

from __future__ import annotations

from functools import lru_cache
from typing import Any

from eth.vm.code_stream import CodeStream
from eth.vm.forks.cancun.computation import CancunComputation
from eth.vm.logic.call import BaseCall
from eth.vm.logic.system import Create

from sequencer.execution.vm.evm.execution import GAS_PER_SLICE
from sequencer.execution.vm.evm.pyevm.precompiles import ALL_PRECOMPILES, BOUNDED_PRECOMPILES
from sequencer.execution.vm.evm.pyevm.state import TransactionState

_PUSH1, _PUSH32 = 0x60, 0x7F


@lru_cache(maxsize=256)
def _find_instructions(code: bytes) -> bytearray:
    """Return 1 for each byte that starts an instruction, and 0 for the operands of PUSH."""
    starts, position = bytearray(len(code)), 0
    while position < len(code):
        starts[position] = 1
        position += 2 + code[position] - _PUSH1 if _PUSH1 <= code[position] <= _PUSH32 else 1
    return starts


class _Code(CodeStream):
    """Replaces py-evm's jump analysis, which recurses once per byte."""

    def is_valid_opcode(self, position: int) -> bool:
        return position < len(self) and bool(_find_instructions(self._raw_code_bytes)[position])


class Computation(CancunComputation):
    """One call frame."""

    state: TransactionState
    # Calling a bound method keeps nested calls off the C stack, whose limit differs between Python versions.
    opcodes = {  # noqa: RUF012
        number: opcode.__call__ if isinstance(opcode, BaseCall | Create) else opcode
        for number, opcode in CancunComputation.opcodes.items()
    }

    def __init__(self, state: TransactionState, message: Any, context: Any) -> None:
        super().__init__(state, message, context)
        self.code = _Code(message.code)
        self._precompiles = ALL_PRECOMPILES if state.environment.has_slow_precompiles else BOUNDED_PRECOMPILES
        self._destroyed: list[bytes] = []

    def consume_gas(self, amount: int, reason: str) -> None:
        self._gas_meter.consume_gas(amount, reason)
        state = self.state
        state.gas_since_pause += amount
        if state.gas_since_pause >= GAS_PER_SLICE:
            state.gas_since_pause = 0
            state.pause()

    @classmethod
    def consume_initcode_gas_cost(cls, computation: Any) -> None:
        """Do nothing, because the intrinsic gas includes this cost (EIP-3860)."""

    def add_child_computation(self, child_computation: Any) -> None:
        """Merge a finished call into this frame. py-evm would keep the call tree and walk it recursively at the end."""
        super().add_child_computation(child_computation)
        self.children.clear()
        if child_computation.is_success:
            self._log_entries += child_computation._log_entries
            self._destroyed += child_computation.get_accounts_for_deletion()
            self.refund_gas(child_computation.get_gas_refund())

    def get_accounts_for_deletion(self) -> list[Any]:
        return [] if self.is_error else sorted({*self._destroyed, *self.accounts_to_delete})
