"""The test controls of a development network (evm.md, A44)."""

from dataclasses import dataclass
from typing import Annotated, ClassVar, TypeAlias

from sequencer_spec.encoding import U32, U64, DecodeError, Range, convert, decode, require
from sequencer_spec.types.bundle import Bundle

MAX_SECONDS = 2**40

Seconds: TypeAlias = Annotated[int, Range(0, MAX_SECONDS)]
Word: TypeAlias = Annotated[bytes, Range(32, 32)]


@dataclass(frozen=True)
class TakeSnapshot:
    """Record the states of all EVM rollups and the clock."""

    KIND: ClassVar = 1
    id: U64


@dataclass(frozen=True)
class RestoreSnapshot:
    """Return to a snapshot, and discard it and all later ones."""

    KIND: ClassVar = 2
    id: U64


@dataclass(frozen=True)
class EditAccount:
    """Change an account in the state of a rollup's latest block. None keeps a field."""

    KIND: ClassVar = 3
    rollup: U32
    address: Annotated[bytes, Range(20, 20)]
    balance: Annotated[bytes, Range(30, 30)] | None = None
    nonce: U64 | None = None
    code: Annotated[bytes, Range(0, 49_152)] | None = None
    storage: tuple[Word, Word] | None = None


@dataclass(frozen=True)
class IncreaseTime:
    """Move the clock forward."""

    KIND: ClassVar = 4
    duration: Seconds


@dataclass(frozen=True)
class SetTime:
    """Set the clock. If `is_exact`, it stops until a rollup seals a block."""

    KIND: ClassVar = 5
    timestamp: Seconds
    is_exact: bool


@dataclass(frozen=True)
class Mine:
    """Seal empty blocks on every EVM rollup."""

    KIND: ClassVar = 6
    count: Annotated[int, Range(1, 256)]
    interval: Seconds


@dataclass(frozen=True)
class SetMining:
    """Set the mining mode. An interval of 0 is none."""

    KIND: ClassVar = 7
    is_automatic: bool
    interval: Seconds


@dataclass(frozen=True)
class Release:
    """Let the mempools pass on the transactions that they hold."""

    KIND: ClassVar = 8


Control: TypeAlias = TakeSnapshot | RestoreSnapshot | EditAccount | IncreaseTime | SetTime | Mine | SetMining | Release


def read_control(bundle: Bundle) -> Control:
    """Return the control of a bundle for which `is_control` holds, or raise `DecodeError`."""
    require(not bundle.legs[0].operations[0].arguments, "a control has no arguments", DecodeError)
    (entry,) = convert(bundle.legs[0].entries, tuple[bytes])
    control: Control = decode(entry, Control)
    return control
