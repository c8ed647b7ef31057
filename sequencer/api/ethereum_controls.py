"""The parameters of the methods that only a development network serves (`specs/node/eth-rpc.md`)."""

from typing import TYPE_CHECKING, Any

from msgspec import Struct

from sequencer.api.encoding import StrictStruct, make_scalar
from sequencer.api.ethereum import Address, Code, Data, Quantity, Quantity64, read_quantity
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.items.extensions.control import MAX_SECONDS

MIN_INTERVAL_SECONDS = 0.001


def _read_seconds(value: object, path: str, highest: int = MAX_SECONDS) -> int:
    """Parse a quantity or, as Hardhat does, a decimal string."""
    is_decimal = type(value) is str and value.isascii() and value.isdigit() and len(value) < 20
    return read_quantity(int(str(value)) if is_decimal else value, path, highest)


def _read_date(value: object, path: str) -> int:
    """Parse a timestamp into seconds. As in anvil, a value above 10^12 is in milliseconds."""
    number = _read_seconds(value, path, 1_000 * MAX_SECONDS)
    return number // 1_000 if number > 10**12 else number


def _read_interval(value: object, path: str) -> float:
    """Parse a number of seconds that may have a fraction."""
    if type(value) is not float:
        return _read_seconds(value, path)
    if value != 0 and not MIN_INTERVAL_SECONDS <= value <= MAX_SECONDS:
        raise DecodeError(path, f"must be 0, or from {MIN_INTERVAL_SECONDS} to {MAX_SECONDS} seconds")
    return value


def _read_mine_options(value: object, path: str) -> tuple[int | None, int]:
    """Parse a timestamp, or an object with an optional timestamp and number of blocks."""
    if not isinstance(value, dict):
        return _read_seconds(value, path), 1
    timestamp = value.get("timestamp")
    blocks = value.get("blocks")
    count = 1 if blocks is None else read_quantity(blocks, f"{path}.blocks")
    return None if timestamp is None else _read_seconds(timestamp, f"{path}.timestamp"), count


if TYPE_CHECKING:
    Seconds = int
    Date = int
    Interval = float
    MineOptions = tuple[int | None, int]
else:
    Seconds = make_scalar("Seconds", _read_seconds)
    Date = make_scalar("Date", _read_date)
    Interval = make_scalar("Interval", _read_interval)
    MineOptions = make_scalar("MineOptions", _read_mine_options)


class SnapshotParams(StrictStruct, frozen=True):
    """Selects a snapshot by the id that `evm_snapshot` returned."""

    id: Quantity64


class TimeParams(StrictStruct, frozen=True):
    """A timestamp or a duration."""

    seconds: Seconds


class DateParams(StrictStruct, frozen=True):
    """The new time of the clock."""

    seconds: Date


class IntervalParams(StrictStruct, frozen=True):
    """The time between blocks."""

    seconds: Interval


class SwitchParams(StrictStruct, frozen=True):
    """The parameter of a method that turns a setting on or off."""

    enabled: bool


class MineParams(StrictStruct, frozen=True):
    """A number of blocks, and the seconds between their timestamps."""

    count: Quantity64 | None = None
    interval: Seconds | None = None


class EvmMineParams(StrictStruct, frozen=True):
    """The timestamp of the first block, and the number of blocks."""

    options: MineOptions | None = None


class ValueParams(StrictStruct, frozen=True):
    """A base fee in wei, or a gas limit."""

    value: Quantity


class Forking(Struct, frozen=True, rename="camel"):
    """The provider and the block that the options of a reset name."""

    json_rpc_url: str | None = None
    block_number: Quantity64 | None = None


class ResetParams(StrictStruct, frozen=True):
    """The chain to fork. Libraries send this object with null values if there is none."""

    options: dict[str, Any] | None = None


class DumpParams(StrictStruct, frozen=True):
    """The parameter of `anvil_dumpState`, which says whether to include historical states."""

    has_history: bool | None = None


class LoadParams(StrictStruct, frozen=True):
    """The state to load, in the form that `anvil_dumpState` returns."""

    state: str


class NumberParams(StrictStruct, frozen=True):
    """An account's new balance in wei, or its new nonce."""

    address: Address
    value: Quantity


class TokenBalanceParams(StrictStruct, frozen=True):
    """An account, an ERC-20 token, and the account's new balance in the token's smallest unit."""

    address: Address
    token: Address
    balance: Quantity


class CodeParams(StrictStruct, frozen=True):
    """An account's new code."""

    address: Address
    code: Code


class SlotParams(StrictStruct, frozen=True):
    """A storage slot and its new value."""

    address: Address
    slot: Quantity
    value: Quantity


class SignParams(StrictStruct, frozen=True):
    """A signer and a message."""

    address: Address
    message: Data


class PersonalSignParams(StrictStruct, frozen=True):
    """A message and its signer. The password is ignored."""

    message: Data
    address: Address
    password: str | None = None


class TypedDataParams(StrictStruct, frozen=True):
    """A signer, and EIP-712 data as an object or in JSON."""

    address: Address
    data: str | dict[str, Any]
