"""The calls that an executor makes to its execution client, and their results (A37).

The replica emits a call as an effect and receives its result as an event. `sequencer.api.execution` has the JSON form.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from sequencer.protocol.codec import U64, WireStruct
from sequencer.protocol.primitives import Digest

MAX_TENTATIVE_BLOCKS = 64
"""A client never has to hold more blocks than this above its last final one."""


@dataclass(frozen=True, slots=True)
class OpenExecutionClient:
    """Start a session, which discards all tentative blocks. The result is a `FinalBlock`."""


class ExecuteBlock(WireStruct, frozen=True):
    """Discard the blocks above the parent and build one on it. The result is a `BuiltBlock` or `InvalidTransaction`."""

    number: U64
    parent_hash: Digest
    """Zero for block 1, because only the client knows the hash of its genesis block."""
    timestamp: U64
    """In seconds. It may equal the parent's."""
    transactions: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class FinalizeBlock:
    """Make a tentative block and its ancestors permanent. The result is a `FinalBlock`."""

    number: int
    hash: Digest


@dataclass(frozen=True, slots=True)
class FinalBlock:
    """The client's last final block."""

    number: int
    hash: Digest


@dataclass(frozen=True, slots=True)
class BuiltBlock:
    """A tentative block that contains exactly the requested transactions."""

    hash: Digest
    state_root: Digest
    first_revert: int | None = None
    """The index of the first transaction whose receipt has status 0."""
    revert_data: bytes = b""
    """That transaction's output. It only serves explanations."""


@dataclass(frozen=True, slots=True)
class InvalidTransaction:
    """No block was built, because a transaction cannot be included, for example with a wrong nonce."""

    index: int
    message: str
    """It only serves explanations."""


@dataclass(frozen=True, slots=True)
class ExecutionCallError:
    """The call failed or timed out. This says nothing about the transactions, and it ends the session."""

    message: str


ExecutionCall: TypeAlias = OpenExecutionClient | ExecuteBlock | FinalizeBlock
BlockResult: TypeAlias = BuiltBlock | InvalidTransaction
ExecutionCallResult: TypeAlias = FinalBlock | BlockResult | ExecutionCallError
