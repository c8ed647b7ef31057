"""Translation of ERC-7796 conditional options into the conditions of a leg or of Ethereum transactions.

ERC-7796 lets an Ethereum client make a transaction conditional on account state, block number and timestamp. There the
options only filter submissions. Here they become signed conditions that are enforced at the bundle's position in the
log (A10). Options that have no equivalent are rejected, so that a client never relies on a condition that is ignored.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Annotated, Any

import msgspec

from sequencer.api.encoding import Hex32, StateKey, StrictStruct, documented_as, from_json, read_amount, read_hex
from sequencer.api.ethereum import read_address, read_data, read_quantity
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.items.bundle import MAX_CONDITIONS_PER_LEG, Condition, Equals, HeightWindow, TimeWindow
from sequencer.protocol.items.extensions.evm_bundle import MAX_CONDITIONS, EvmCondition, EvmConditionKind
from sequencer.protocol.primitives import MAX_VALUE_BYTES, Address, StateValue
from sequencer.vm.builtin.conditions import make_account_nonce_key

_MAX_SECONDS = U64_MAX // 1_000 - 1
_UNSUPPORTED_ACCOUNT_FIELDS = ("code", "codeHash", "storageRoot")
_EVM_ACCOUNT_FIELDS = {
    "balance": EvmConditionKind.BALANCE,
    "nonce": EvmConditionKind.NONCE,
    "codeHash": EvmConditionKind.CODE_HASH,
}


class ConditionLimitError(DecodeError):
    """A leg has too many conditions. ERC-7796 reports this as an exceeded limit instead of an invalid parameter."""


class ConditionalOptions(StrictStruct, frozen=True, rename="camel"):
    """The ERC-7796 options object. Bounds are inclusive, and are numbers, decimal strings or hex quantities."""

    known_accounts: dict[str, Annotated[Any, documented_as(dict[str, Any])]] = msgspec.field(default_factory=dict)
    """Maps an address to the expected `balance`, `nonce` and state keys."""
    block_number_min: int | str | None = None
    block_number_max: int | str | None = None
    timestamp_min: int | str | None = None
    """In seconds."""
    timestamp_max: int | str | None = None

    def to_conditions(self, path: str) -> tuple[Condition, ...]:
        """Return the account conditions in the order given, then the height window, then the time window.

        Raises:
            DecodeError: A field below `path` is invalid or unsupported.
            ConditionLimitError: The options need more conditions than a leg may have.
        """
        conditions: list[Condition] = []
        check_condition_count(len(self.known_accounts), f"{path}.knownAccounts")
        for address, state in self.known_accounts.items():
            account_path = f"{path}.knownAccounts.{address[:80]}"
            conditions += _read_account(from_json(address, Hex32, account_path), state, account_path)
        if heights := _read_bounds(self.block_number_min, self.block_number_max, f"{path}.blockNumber", U64_MAX):
            conditions.append(HeightWindow(*heights))
        if seconds := _read_bounds(self.timestamp_min, self.timestamp_max, f"{path}.timestamp", _MAX_SECONDS):
            conditions.append(TimeWindow(seconds[0] * 1_000, seconds[1] * 1_000 + 999))
        check_condition_count(len(conditions), path)
        return tuple(conditions)


def check_condition_count(count: int, path: str, limit: int = MAX_CONDITIONS_PER_LEG) -> None:
    """Raise `ConditionLimitError` if `count` conditions are too many, by default for a leg."""
    if count > limit:
        raise ConditionLimitError(path, f"needs {count} conditions, but at most {limit} are allowed")


def expand_evm_conditions(entries: Sequence[Mapping[str, Any]], path: str = "conditions") -> tuple[EvmCondition, ...]:
    """Return the conditions of a bundle of Ethereum transactions, in the order that its binding covers (A30).

    Each entry is an options object with an additional `chainId`. Raises like `read_evm_options`.
    """
    conditions: list[EvmCondition] = []
    for index, entry in enumerate(entries):
        options = dict(entry)
        chain_id = _read_quantity(options.pop("chainId", None), f"{path}[{index}].chainId")
        conditions += read_evm_options(options, chain_id, f"{path}[{index}]")
        check_condition_count(len(conditions), path, MAX_CONDITIONS)
    return tuple(conditions)


def read_evm_options(value: object, chain_id: int, path: str) -> tuple[EvmCondition, ...]:
    """Return the conditions of one options object, sorted by kind, address, slot and value.

    Sorting makes the result independent of the order of keys, which JSON libraries do not preserve.

    Raises:
        DecodeError: A field below `path` is invalid or unsupported.
        ConditionLimitError: The options need too many conditions.
    """
    options = from_json(value, ConditionalOptions, path)
    bounds = (
        (EvmConditionKind.MIN_BLOCK_NUMBER, "blockNumberMin", options.block_number_min),
        (EvmConditionKind.MAX_BLOCK_NUMBER, "blockNumberMax", options.block_number_max),
        (EvmConditionKind.MIN_TIMESTAMP, "timestampMin", options.timestamp_min),
        (EvmConditionKind.MAX_TIMESTAMP, "timestampMax", options.timestamp_max),
    )
    conditions = [
        EvmCondition(chain_id, kind, _read_quantity(bound, f"{path}.{name}").to_bytes(32))
        for kind, name, bound in bounds
        if bound is not None
    ]
    for key, state in options.known_accounts.items():
        account_path = f"{path}.knownAccounts.{key[:42]}"
        address = read_address(key, account_path)
        if not isinstance(state, dict):
            raise DecodeError(account_path, "must map slots to values; storage roots are not supported")
        check_condition_count(len(conditions) + len(state), path, MAX_CONDITIONS)
        conditions += [_read_evm_field(chain_id, address, *field, account_path) for field in state.items()]
    return tuple(
        sorted(conditions, key=lambda condition: (condition.kind, condition.address, condition.slot, condition.value))
    )


def _read_evm_field(chain_id: int, address: bytes, name: str, value: object, account_path: str) -> EvmCondition:
    path = f"{account_path}.{name[:66]}"
    if name == "code":
        return EvmCondition(chain_id, EvmConditionKind.CODE_HASH, keccak(read_data(value or "0x", path)), address)
    word = read_quantity(value, path).to_bytes(32)
    if name in _EVM_ACCOUNT_FIELDS:
        return EvmCondition(chain_id, _EVM_ACCOUNT_FIELDS[name], word, address)
    if not name.startswith("0x"):
        raise DecodeError(path, "must be balance, nonce, code, codeHash or a storage slot in hex")
    return EvmCondition(chain_id, EvmConditionKind.STORAGE, word, address, read_quantity(name, path).to_bytes(32))


def _read_account(address: Address, state: object, path: str) -> Iterator[Condition]:
    if not isinstance(state, dict):
        raise DecodeError(path, "must be an object of state keys, balance and nonce; storage roots are not supported")
    check_condition_count(len(state), path)
    for name, value in state.items():
        field_path = f"{path}.{name[:128]}"
        if name in _UNSUPPORTED_ACCOUNT_FIELDS:
            raise DecodeError(field_path, "is not supported: accounts have no code or storage; list state keys instead")
        if name == "balance":
            yield from _read_balances(address, value, field_path)
        elif name == "nonce":
            yield Equals(make_account_nonce_key(address), _read_quantity(value, field_path) or None)
        else:
            yield Equals(from_json(name, StateKey, field_path), _read_slot(value, field_path))


def _read_balances(address: Address, value: object, path: str) -> Iterator[Condition]:
    if not isinstance(value, dict):
        raise DecodeError(path, "must map asset names to amounts, because there is no default asset")
    check_condition_count(len(value), path)
    for asset, amount in value.items():
        asset_path = f"{path}.{asset[:80]}"
        key = from_json(f"balance/{asset}/{address.hex()}", StateKey, asset_path)
        yield Equals(key, _read_quantity(amount, asset_path) or None)


def _read_slot(value: object, path: str) -> StateValue | None:
    """Parse a state value. Null, zero, empty bytes and Ethereum's zero word give None, which means an absent key."""
    if value is None:
        return None
    if type(value) is str and value.startswith("0x"):
        data = read_hex(value, path, MAX_VALUE_BYTES)
        return data if data not in (b"", bytes(32)) else None
    return read_amount(value, path) or None


def _read_quantity(value: object, path: str, maximum: int = U64_MAX) -> int:
    """Parse a JSON number, a decimal string or an Ethereum hex quantity."""
    if type(value) is str and not value.startswith("0x"):
        value = read_amount(value, path)
    return read_quantity(value, path, maximum)


def _read_bounds(low: object, high: object, path_prefix: str, maximum: int) -> tuple[int, int] | None:
    """Return the inclusive range, treating a missing bound as open, or None if both bounds are missing."""
    if low is None and high is None:
        return None
    return (
        0 if low is None else _read_quantity(low, f"{path_prefix}Min", maximum),
        maximum if high is None else _read_quantity(high, f"{path_prefix}Max", maximum),
    )
