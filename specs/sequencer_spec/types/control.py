"""The test controls of a development network (evm.md, A44)."""

from dataclasses import dataclass
from enum import IntEnum
from typing import Annotated, ClassVar, NamedTuple, TypeAlias

from sequencer_spec.encoding import MAX_ARRAY_LENGTH, U32, U64, DecodeError, Range, convert, decode, require
from sequencer_spec.types.bundle import Bundle

MAX_SECONDS = 2**40
MAX_BASE_FEE = 2**63 - 1

Seconds: TypeAlias = Annotated[int, Range(0, MAX_SECONDS)]
Word: TypeAlias = Annotated[bytes, Range(32, 32)]
EvmAddress: TypeAlias = Annotated[bytes, Range(20, 20)]
GasLimit: TypeAlias = Annotated[int, Range(5_000, 2**63 - 1)]
BaseFee: TypeAlias = Annotated[int, Range(0, MAX_BASE_FEE)]


class ChainSettings(NamedTuple):
    """The value of a rollup's key `settings` (A43)."""

    coinbase: EvmAddress = bytes(20)
    gas_limit: GasLimit | None = None
    base_fee: tuple[U64, BaseFee] | None = None
    """The number of a block, and its base fee."""
    max_code_bytes: Annotated[int, Range(24_576, 524_288)] = 24_576


@dataclass(frozen=True)
class TakeSnapshot:
    """Record the states of all EVM rollups and the clock (A44d)."""

    KIND: ClassVar = 1
    id: U64


@dataclass(frozen=True)
class RestoreSnapshot:
    """Return to a snapshot, and discard it and all later ones (A44d)."""

    KIND: ClassVar = 2
    id: U64


@dataclass(frozen=True)
class AccountEdit:
    """The new values of an account, where None keeps a field (A44)."""

    address: EvmAddress
    balance: Annotated[bytes, Range(30, 30)] | None = None
    nonce: U64 | None = None
    code: Annotated[bytes, Range(0, 524_288)] | None = None
    storage: Annotated[tuple[tuple[Word, Word], ...], Range(0, MAX_ARRAY_LENGTH)] = ()


@dataclass(frozen=True)
class EditAccounts:
    """Change accounts in the state of a rollup's latest block (A44)."""

    KIND: ClassVar = 3
    rollup: U32
    edits: Annotated[tuple[AccountEdit, ...], Range(0, MAX_ARRAY_LENGTH)]


@dataclass(frozen=True)
class IncreaseTime:
    """Move the clock forward (A44g)."""

    KIND: ClassVar = 4
    duration: Seconds


@dataclass(frozen=True)
class SetTime:
    """Set the clock (A44g). If `is_exact`, it stops until a rollup seals a block."""

    KIND: ClassVar = 5
    timestamp: Seconds
    is_exact: bool


@dataclass(frozen=True)
class Mine:
    """Seal empty blocks on every EVM rollup (A44e)."""

    KIND: ClassVar = 6
    count: Annotated[int, Range(1, 256)]
    interval: Seconds


@dataclass(frozen=True)
class SetMining:
    """Set the mining mode (A44e). An interval of 0 turns mining at intervals off."""

    KIND: ClassVar = 7
    is_automatic: bool
    interval_ms: Annotated[int, Range(0, 1_000 * MAX_SECONDS)]


class Trigger(IntEnum):
    """The reason for mining, which determines the rollups that seal a block (A44e)."""

    AUTOMATIC = 0
    MANUAL = 1
    INTERVAL = 2


@dataclass(frozen=True)
class MineItems:
    """Run items of kind 7 as the last items of the block (A44e)."""

    KIND: ClassVar = 8
    items: Annotated[tuple[Annotated[bytes, Range(0, 2**20)], ...], Range(0, 16_384)]
    trigger: Trigger


@dataclass(frozen=True)
class SetStep:
    """Make the clock advance by a step for each block (A44g). None lets it run again."""

    KIND: ClassVar = 9
    step: Seconds | None


@dataclass(frozen=True)
class EditChain:
    """Change a rollup's chain settings (A44). None keeps a field."""

    KIND: ClassVar = 10
    rollup: U32
    coinbase: EvmAddress | None = None
    gas_limit: GasLimit | None = None
    base_fee: BaseFee | None = None


@dataclass(frozen=True)
class Reset:
    """Return every EVM rollup to block 0 (A44d)."""

    KIND: ClassVar = 11


@dataclass(frozen=True)
class Fragment:
    """A piece of a control's encoding (A44f)."""

    KIND: ClassVar = 12
    id: U64
    index: Annotated[int, Range(0, 511)]
    is_last: bool
    data: Annotated[bytes, Range(0, 61_440)]


Control: TypeAlias = (
    TakeSnapshot
    | RestoreSnapshot
    | EditAccounts
    | IncreaseTime
    | SetTime
    | Mine
    | SetMining
    | MineItems
    | SetStep
    | EditChain
    | Reset
)


def read_control(bundle: Bundle) -> Control | Fragment:
    """Return the control of a bundle for which `is_control` holds, or raise `DecodeError` (A44)."""
    require(not bundle.legs[0].operations[0].arguments, "a control has no arguments", DecodeError)
    (entry,) = convert(bundle.legs[0].entries, tuple[bytes])
    control: Control | Fragment = decode(entry, Control | Fragment)
    return control
