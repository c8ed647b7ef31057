"""The inputs and the result of running one Ethereum transaction, independently of the engine that runs it."""

from __future__ import annotations

from collections.abc import Generator, Mapping
from typing import NamedTuple, Protocol, TypeAlias, TypeVar

from sequencer.protocol.ethereum.block import BASE_FEE, COINBASE, Log
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.state.journal import Journal

GAS_PER_SLICE = 20_000
"""A running transaction pauses whenever it has consumed this much gas, which takes about 20 ms at worst."""

_T = TypeVar("_T")
Sliced: TypeAlias = Generator[None, None, _T]
"""A computation that yields after each bounded slice of work and finally returns its result."""
TransientStorage: TypeAlias = Mapping[tuple[bytes, int], bytes]
"""Values of 32 bytes by address and slot (EIP-1153)."""


class Environment(NamedTuple):
    """The block in which a transaction runs, as its opcodes see it."""

    chain_id: int
    number: int
    timestamp: int
    gas_limit: int
    has_slow_precompiles: bool = False
    """Whether the precompiles that cannot be sliced are enabled and unbounded."""
    base_fee: int = BASE_FEE
    coinbase: bytes = COINBASE
    prev_randao: bytes = bytes(32)
    excess_blob_gas: int = 0


class Execution(NamedTuple):
    """The result of a transaction."""

    error: str | None
    """None for a success, "execution reverted" for REVERT, or geth's name of the exceptional halt."""
    output: bytes
    gas_spent: int
    """The gas consumed before refunds, which measures the work done."""
    gas_used: int
    """The gas that the sender pays for."""
    logs: tuple[Log, ...]


REVERTED = "execution reverted"


class Interpreter(Protocol):
    """An EVM implementation."""

    def __call__(
        self, journal: Journal, environment: Environment, transaction: Transaction, transient: TransientStorage
    ) -> Sliced[Execution]:
        """Apply a transaction, including its nonce and fees, to the journal, which must not be flushed meanwhile.

        The caller has checked the intrinsic gas and that the sender can pay. `transient` is the initial content of the
        transient storage. All slices must run in one thread. The caller may abandon the generator, and must then
        revert or discard the journal.
        """


def run_to_end(computation: Generator[object, None, _T]) -> _T:
    """Run all slices without a pause and return the result."""
    while True:
        try:
            next(computation)
        except StopIteration as stop:
            result: _T = stop.value
            return result
