"""The inputs and the result of running one Ethereum transaction."""

from collections.abc import Generator, Mapping
from types import MappingProxyType
from typing import NamedTuple, TypeAlias

from sequencer.protocol.ethereum.block import DEFAULT_COINBASE, MIN_BASE_FEE, Header, Log
from sequencer.protocol.ethereum.console import ConsoleOutput
from sequencer.protocol.ethereum.state import EvmAccount
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES, MAX_CODE_BYTES
from sequencer.protocol.items.bundle import GAS_PER_WORK
from sequencer.vm.extensions.ethereum.upstream import NotLoadedError

GAS_PER_SLICE = 100_000
"""A running transaction pauses whenever it has consumed this much gas, which takes under 10 ms for most code."""
WORK_PER_SLICE = GAS_PER_SLICE // GAS_PER_WORK
"""The work of one slice of an item that can pause. Most Ethereum transactions end in their first slice."""
PRECOMPILES = frozenset(number.to_bytes(ADDRESS_BYTES) for number in (*range(1, 0x12), 0x100))

type Sliced[T] = Generator[NotLoadedError | None, None, T]
"""A computation that yields after each bounded slice of work and finally returns its result.

On a fork, a slice can end at a value that has not been loaded, and then yields the error. A caller that loads the value
lets the computation go on from there. Otherwise the next slice raises that error (A56).
"""
TransientStorage: TypeAlias = Mapping[tuple[bytes, int], bytes]
"""Values of 32 bytes by address and slot (EIP-1153)."""


class Environment(NamedTuple):
    """The block in which a transaction runs, as its opcodes see it."""

    chain_id: int
    number: int
    timestamp: int
    gas_limit: int
    base_fee: int = MIN_BASE_FEE
    coinbase: bytes = DEFAULT_COINBASE
    prev_randao: bytes = bytes(32)
    max_code_bytes: int = MAX_CODE_BYTES
    """Limit on a new contract's code (EIP-170), also on the chains that are called. Init code gets twice that."""

    @staticmethod
    def from_header(chain_id: int, header: Header) -> Environment:
        """Return the environment in which the transactions of a sealed block ran."""
        return Environment(
            chain_id=chain_id,
            number=header.number,
            timestamp=header.timestamp,
            gas_limit=header.gas_limit,
            base_fee=header.base_fee_per_gas,
            coinbase=header.coinbase,
            prev_randao=header.prev_randao,
        )


class Tracer(NamedTuple):
    """What to record about a transaction."""

    is_parity: bool
    options: str
    """In JSON, a list of Parity's trace types or else geth's tracing options."""
    max_bytes: int
    """Limit on the estimated size of the trace."""


class AccessedAccount(NamedTuple):
    """An account before and after a transaction that read or changed it."""

    address: bytes
    before: EvmAccount
    after: EvmAccount
    slots: Mapping[int, tuple[int, int]]
    """The old and the new value of each storage slot that was accessed."""

    @property
    def changed_slots(self) -> dict[int, tuple[int, int]]:
        return {slot: (old, new) for slot, (old, new) in self.slots.items() if old != new}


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
    trace: bytes = b""
    """The result of the `Tracer` in JSON, if there was one."""
    called_chains: tuple[int, ...] = ()
    """The ids of the other chains that the transaction has called, in ascending order."""
    remote_logs: tuple[tuple[int, tuple[Log, ...]], ...] = ()
    """The id and the logs of each of those on which a write or a log has survived (A46)."""
    console: ConsoleOutput | None = None
    """None unless the engine records the console and the transaction has called it."""
    remote_accounts: Mapping[int, list[AccessedAccount]] = MappingProxyType({})
    """What a traced transaction has accessed on each chain that it called."""


REVERTED = "execution reverted"


def run_to_end[T](computation: Generator[object, None, T]) -> T:
    """Run all slices without a pause and return the result."""
    while True:
        try:
            next(computation)
        except StopIteration as stop:
            result: T = stop.value
            return result
