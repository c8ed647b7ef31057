"""A call frame of py-evm, changed so that no bytecode can raise a Python error or run long without a pause (A34)."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Any

from eth.exceptions import Halt, InsufficientStack, InvalidJumpDestination, OutOfGas, VMError
from eth.vm.forks.berlin.logic import extcodecopy_eip2929
from eth.vm.forks.cancun.computation import CancunComputation
from eth.vm.logic.invalid import InvalidOpcode
from eth.vm.logic.system import Create
from eth.vm.opcode import _FastOpcode

from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.transaction import MAX_INITCODE_BYTES
from sequencer.vm.evm.execution import GAS_PER_SLICE
from sequencer.vm.evm.pyevm.precompiles import ALL_PRECOMPILES, BOUNDED_PRECOMPILES
from sequencer.vm.evm.pyevm.state import TransactionState

_EXTCODECOPY, _JUMP, _JUMPI, _JUMPDEST, _SELFDESTRUCT = 0x3C, 0x56, 0x57, 0x5B, 0xFF
_PUSH1, _DUP1, _SWAP1, _SWAP16 = 0x60, 0x80, 0x90, 0x9F
_VERY_LOW_GAS, _COLD_ACCOUNT_GAS = 3, 2_600
_MAX_STACK_ITEMS = 1_024
_INSTRUCTION_BYTES = [opcode - _PUSH1 + 2 if _PUSH1 <= opcode < _DUP1 else 1 for opcode in range(256)]
_COPIED_BYTES_PER_GAS = 2_048
"""Copying this many bytes takes about as long as a unit of gas."""


@lru_cache(maxsize=128)  # An entry holds at most twice `MAX_INITCODE_BYTES`, so the cache stays below 13 MB.
def _find_instructions(code: bytes) -> bytes:
    """Return 1 for each byte that starts an instruction, and 0 for the operands of PUSH."""
    starts, position, size = bytearray(len(code)), 0, len(code)
    while position < size:
        starts[position] = 1
        position += _INSTRUCTION_BYTES[code[position]]
    return bytes(starts)


def _jump(frame: Computation) -> None:
    frame.jump(*frame.stack_pop_ints(1))


def _jump_if(frame: Computation) -> None:
    destination, condition = frame.stack_pop_ints(2)
    if condition:
        frame.jump(destination)


def _limit_initcode(create: Callable[[Computation], None]) -> Callable[[Computation], None]:
    """Halt on oversized initcode (EIP-3860). py-evm misses it if the creation fails for another reason first."""

    def run(frame: Computation) -> None:
        value, start, size = frame.stack_pop_ints(3)
        if size > MAX_INITCODE_BYTES:
            raise OutOfGas
        frame._stack.values += size, start, value
        create(frame)

    return run


def _copy_external_code(frame: Computation) -> None:
    """Run EXTCODECOPY if the frame can pay for the account. py-evm loads the code before it charges for that."""
    (address,) = frame.stack_pop_ints(1)
    if frame.get_gas_remaining() < _COLD_ACCOUNT_GAS and not frame.state.is_address_warm(address.to_bytes(32)[12:]):
        raise OutOfGas
    frame.stack_push_int(address)
    extcodecopy_eip2929(frame)


def _make_instruction(number: int) -> tuple[int, Callable[[Computation], None]]:
    """Return the gas to charge for an opcode before it runs, and its implementation."""
    opcode = CancunComputation.opcodes.get(number) or InvalidOpcode(number)
    if number == _SELFDESTRUCT:
        opcode = opcode.__wrapped__  # The wrapper issues a DeprecationWarning, which a filter can turn into an error.
    if isinstance(opcode, _FastOpcode):
        replacements = {_EXTCODECOPY: _copy_external_code, _JUMP: _jump, _JUMPI: _jump_if}
        return opcode.gas_cost, replacements.get(number, opcode.logic_fn)
    # Calling a bound method keeps nested calls off the C stack, whose limit differs between Python versions.
    return 0, _limit_initcode(opcode.__call__) if isinstance(opcode, Create) else opcode.__call__


_INSTRUCTIONS = [_make_instruction(number) for number in range(256)]


class Computation(CancunComputation):
    """One call frame."""

    state: TransactionState
    _outer_gas = 0
    """The gas that the calling frames have kept."""
    _instructions: bytes | None = None

    @classmethod
    def apply_computation(
        cls, state: TransactionState, message: Any, context: Any, parent_computation: Computation | None = None
    ) -> Computation:
        """Run a message's code or precompile in a new frame, and return the frame."""
        frame, parent = cls(state, message, context), parent_computation
        frame.contracts_created = [] if parent is None else parent.contracts_created
        if parent is not None:
            frame._outer_gas = parent._outer_gas + parent._gas_meter.gas_remaining
        if message.is_create:
            frame.contracts_created.append(message.storage_address)
        precompiles = ALL_PRECOMPILES if state.environment.has_slow_precompiles else BOUNDED_PRECOMPILES
        try:
            precompiles.get(message.code_address, cls._run)(frame)
        except Halt:
            pass
        except VMError as error:
            # A traceback would form a cycle that keeps the frame's memory and input alive until a garbage collection.
            error.__traceback__ = error.__context__ = error.__cause__ = None
            frame.error = error
        return frame

    def _run(self) -> None:
        state, stream, meter, stack = self.state, self.code, self._gas_meter, self._stack.values
        code, size, outer_gas, position = self.msg.code, len(self.msg.code), self._outer_gas, 0
        while position < size:
            gas = meter.gas_remaining
            if gas + outer_gas <= state.next_pause:
                state.pause()
                state.next_pause = gas + outer_gas - GAS_PER_SLICE
            opcode = code[position]
            position += 1
            # Most instructions are PUSH, DUP or SWAP. They run here unless they could fail.
            if _PUSH1 <= opcode <= _SWAP16 and gas >= _VERY_LOW_GAS and len(stack) < _MAX_STACK_ITEMS:
                if opcode < _DUP1:
                    start, position = position, position + opcode - _PUSH1 + 1
                    stack.append(int.from_bytes(code[start:position]))
                    meter.gas_remaining = gas - _VERY_LOW_GAS
                    continue
                if (depth := opcode % 16 + 1 + (opcode >= _SWAP1)) <= len(stack):
                    if opcode < _SWAP1:
                        stack.append(stack[-depth])
                    else:
                        stack[-1], stack[-depth] = stack[-depth], stack[-1]
                    meter.gas_remaining = gas - _VERY_LOW_GAS
                    continue
            cost, run = _INSTRUCTIONS[opcode]
            if cost > gas:
                raise OutOfGas
            meter.gas_remaining = gas - cost
            stream.program_counter = position
            run(self)
            position = stream.program_counter

    def jump(self, destination: int) -> None:
        """Continue at a JUMPDEST. This replaces py-evm's jump analysis, which recurses once per byte."""
        code = self.msg.code
        if self._instructions is None:
            # The transaction keeps each result, because cheap calls to many contracts could defeat the shared cache.
            if code not in self.state.instructions:
                self.state.instructions[code] = _find_instructions(code)
            self._instructions = self.state.instructions[code]
        if destination >= len(code) or code[destination] != _JUMPDEST or not self._instructions[destination]:
            raise InvalidJumpDestination
        self.code.program_counter = destination

    def stack_pop_ints(self, count: int) -> list[int]:
        stack = self._stack.values
        if count > len(stack):
            raise InsufficientStack
        values = [value if isinstance(value, int) else int.from_bytes(value) for value in stack[: -count - 1 : -1]]
        del stack[-count:]
        return values

    def extend_memory(self, start: int, size: int) -> None:
        if size and start + size > len(self._memory):
            super().extend_memory(start, size)

    def memory_read_bytes(self, start: int, size: int) -> bytes:
        """Copy from memory and count that towards the next pause, because the input of a call costs no gas."""
        self.state.next_pause += size // _COPIED_BYTES_PER_GAS
        return bytes(self._memory.read(start, size))

    def add_log_entry(self, account: bytes, topics: tuple[int, ...], data: bytes) -> None:
        self.state.logs.append(Log(account, tuple([topic.to_bytes(32) for topic in topics]), data))

    def register_account_for_deletion(self, beneficiary: bytes) -> None:
        self.state.destroyed.append(self.msg.storage_address)

    def add_child_computation(self, child_computation: Any) -> None:
        """Merge a finished call into this frame. py-evm would keep the call tree and walk it recursively at the end."""
        super().add_child_computation(child_computation)
        self.children.clear()
        self.refund_gas(child_computation.get_gas_refund())
