"""The calls that an executor makes to its execution client, and their results (A37).

The replica emits a call as an effect and receives its result as an event. geth stores only sealed blocks, and
every call but `OpenGeth` and `FetchBlocks` refers to the last of them, its *head*.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple, TypeAlias

from sequencer.protocol.ethereum.block import Log
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.primitives import Digest

RECENT_HASHES = 256
"""The number of blocks whose hashes an executor can compare with certified ones."""


@dataclass(frozen=True, slots=True)
class OpenGeth:
    """Check geth's settings and restore the blocks that it has lost. The result is a `GethHead`."""


@dataclass(frozen=True, slots=True)
class FetchBlocks:
    """Obtain the blocks up to a certified one from other executors. The result is a `GethHead`."""

    number: int
    hash: Digest


@dataclass(frozen=True, slots=True)
class ReadAccounts:
    """Read accounts at the head. The result is `GethAccounts`."""

    head: Digest
    addresses: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class SimulateBlock:
    """Run valid transactions as the next block, and store nothing. The result is a `SimulatedBlock`."""

    head: Digest
    timestamp: int
    transactions: tuple[Transaction, ...]


@dataclass(frozen=True, slots=True)
class SealBlock:
    """Build the next block from valid transactions and make it final. The result is a `GethHead`."""

    head: Digest
    timestamp: int
    extra_data: bytes
    transactions: tuple[bytes, ...]
    needs_receipts: bool


class GethReceipt(NamedTuple):
    """The result of one transaction."""

    hash: Digest
    is_success: bool
    logs: tuple[Log, ...]
    """The logs that the mailbox has emitted."""
    revert_data: bytes | None = None
    """The start of the output, if a simulated transaction reverted."""
    error: str = ""
    """Why a simulated transaction failed. It only serves explanations."""


class GethAccount(NamedTuple):
    """The fields of an account in geth that decide whether its transactions are valid."""

    nonce: int
    balance: int
    has_code: bool = False


@dataclass(frozen=True, slots=True)
class GethHead:
    """geth's last block."""

    number: int
    hashes: tuple[Digest, ...]
    """The hashes of up to `RECENT_HASHES` consecutive blocks, of which this is the last."""
    next_base_fee: int
    receipts: tuple[GethReceipt, ...]
    """The block's receipts, which may be omitted if `SealBlock` does not need them."""

    @property
    def hash(self) -> Digest:
        return self.hashes[-1]


@dataclass(frozen=True, slots=True)
class GethAccounts:
    """The requested accounts by address."""

    accounts: Mapping[bytes, GethAccount]


@dataclass(frozen=True, slots=True)
class SimulatedBlock:
    """The result of `SimulateBlock`, with one receipt per transaction."""

    receipts: tuple[GethReceipt, ...]


@dataclass(frozen=True, slots=True)
class ExecutionCallError:
    """The call failed or timed out. This says nothing about the transactions, and geth must be opened again."""

    message: str


ExecutionCall: TypeAlias = OpenGeth | FetchBlocks | ReadAccounts | SimulateBlock | SealBlock
ExecutionCallResult: TypeAlias = GethHead | GethAccounts | SimulatedBlock | ExecutionCallError


def adjust_base_fee(base_fee: int, gas_used: int, gas_limit: int) -> int:
    """Return the base fee of the child of geth's block (EIP-1559)."""
    target = gas_limit // 2
    change = base_fee * abs(gas_used - target) // target // 8
    if gas_used > target:
        return base_fee + max(1, change)
    return base_fee - change
