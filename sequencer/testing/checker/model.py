"""A small model of execution, which says what a bundle does to a dictionary (specs/core/vms.md).

The model runs one bundle at a time, so it has no pending bundles, no speculation and no certificates. It takes only the
data types of legs from the node, and therefore cannot share a bug with the node's execution. It knows the operations
that the checker sends, and every key starts absent because the checker uses new ones.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Literal, NamedTuple, TypeAlias

from sequencer.protocol.items.bundle import (
    AtLeast,
    Condition,
    Equals,
    HeightWindow,
    InRange,
    Leg,
    NonceIs,
    OutputReference,
    TimeWindow,
)
from sequencer.testing.invariants import Position

PAYER_BALANCE = 1_000
"""What a payer can always spend. The model does not follow its balances, because other tools use those accounts too."""

Value: TypeAlias = int | bytes | None
"""An amount, some bytes, or None for an absent key."""


class Key(NamedTuple):
    """A key in the state of one rollup."""

    rollup: str
    name: str


class BuiltinLeg(NamedTuple):
    """A leg with conditions and built-in operations, and its index among the bundle's legs."""

    rollup: str
    number: int
    leg: Leg


class OpaqueLeg(NamedTuple):
    """What a leg with an Ethereum transaction, or with a transaction of an execution client, is meant to do.

    It writes the marker `key`, or always reverts, or does something that succeeds only once. That is to deploy the
    contract `key`, or to spend an account's whole balance in the payment `key`.
    """

    rollup: str
    action: Literal["mark", "deploy", "spend", "revert"]
    key: str = ""


@dataclass(frozen=True)
class ModelBundle:
    """A bundle as the model sees it. Ids are in hex."""

    id: str
    payer: bytes
    legs: tuple[BuiltinLeg | OpaqueLeg, ...]
    dependencies: tuple[str, ...] = ()
    no_wait: bool = False

    @cached_property
    def rollups(self) -> tuple[str, ...]:
        """The names of the rollups on which it has legs."""
        return tuple(dict.fromkeys(leg.rollup for leg in self.legs))

    @cached_property
    def keys(self) -> dict[Key, bool]:
        """The keys that it names, apart from its payer's balances, and whether it writes each if it commits."""
        keys: dict[Key, bool] = {}
        for leg in self.legs:
            for name, is_written in _list_keys(leg):
                key = Key(leg.rollup, name)
                if not _is_balance_of(key, self.payer):
                    keys[key] = is_written or keys.get(key, False)
        return keys


class Failure(NamedTuple):
    """Why a rollup must refuse a bundle."""

    reason: str | None
    """The code and the path that the outcome must give, or None if the leg is opaque."""
    explanation: str


class _LegFailed(Exception):
    def __init__(self, code: str, finding: str) -> None:
        self.code = code
        self.finding = finding


class BundleRun:
    """Runs the legs of one bundle on top of a state, which it does not change (A8b)."""

    def __init__(self, state: Mapping[Key, Value], position: Position, payer: bytes) -> None:
        self.writes: dict[Key, Value] = {}
        self.failures: dict[str, Failure] = {}
        """The first failure on each rollup. The bundle must commit if there is none."""
        self.conditions: list[tuple[str, Condition, bool]] = []
        """Each condition that was evaluated, after its rollup and before its result."""
        self.passed_outputs = 0
        self._state = state
        self._position = position
        self._payer = payer
        self._outputs: dict[int, int] = {}
        """The output `value` of each leg that has succeeded."""
        self._stopped_rollups: set[str] = set()

    def get(self, key: Key) -> Value:
        """Return a key's value after the legs so far."""
        if _is_balance_of(key, self._payer):
            return PAYER_BALANCE
        return self.writes.get(key, self._state.get(key))

    def get_amount(self, key: Key) -> int:
        """Return the amount under a key, which is 0 if the key is absent."""
        value = self.get(key) or 0
        assert isinstance(value, int), f"the workload has used {key} for both bytes and amounts"
        return value

    def run(self, leg: BuiltinLeg | OpaqueLeg) -> None:
        """Run the next leg, unless an earlier one on its rollup, or one whose output it needs, has not succeeded."""
        if leg.rollup in self.failures or leg.rollup in self._stopped_rollups:
            return
        if isinstance(leg, OpaqueLeg):
            self._run_opaque(leg)
        elif all(reference.leg in self._outputs for reference in _list_references(leg.leg)):
            self._run_builtin(leg)
        else:
            self._stopped_rollups.add(leg.rollup)

    def _run_opaque(self, leg: OpaqueLeg) -> None:
        key = Key(leg.rollup, leg.key)
        if leg.action == "revert":
            self.failures[leg.rollup] = Failure(None, f"its transaction on {leg.rollup} always reverts")
        elif self.get(key) is not None:
            self.failures[leg.rollup] = Failure(None, f"{leg.key} already exists on {leg.rollup}")
        else:
            self.writes[key] = 1

    def _run_builtin(self, builtin: BuiltinLeg) -> None:
        rollup, number, leg = builtin
        for index, condition in enumerate(leg.conditions):
            try:
                self._check(rollup, leg.signer, condition)
            except _LegFailed as error:
                self.conditions.append((rollup, condition, False))
                self._fail(builtin, "condition", index, error)
                return
            self.conditions.append((rollup, condition, True))
        output = 0
        for index, operation in enumerate(leg.operations):
            arguments = [self._resolve(argument) for argument in operation.arguments]
            try:
                output = self._apply(rollup, leg.signer, (operation.name, *arguments), output)
            except _LegFailed as error:
                self._fail(builtin, "operation", index, error)
                return
        self._outputs[number] = output

    def _fail(self, leg: BuiltinLeg, part: str, index: int, error: _LegFailed) -> None:
        self.failures[leg.rollup] = Failure(
            reason=f"{error.code}@legs[{leg.number}].{part}s[{index}]",
            explanation=f"{part} {index} of leg {leg.number} fails on {leg.rollup}, where {error.finding}",
        )

    def _check(self, rollup: str, signer: bytes, condition: Condition) -> None:
        height = self._position.height
        time_ms = self._position.time_ms
        match condition:
            case Equals(name, value):
                key = Key(rollup, name)
                self._require(self.get(key) == value, "NOT_EQUAL", key)
            case AtLeast(name, low):
                key = Key(rollup, name)
                self._require(self.get_amount(key) >= low, "TOO_LOW", key)
            case InRange(name, low, high):
                key = Key(rollup, name)
                self._require(low <= self.get_amount(key) <= high, "OUT_OF_RANGE", key)
            case NonceIs(account, nonce):
                if account != signer:
                    raise _LegFailed("NOT_SIGNER", "the nonce belongs to another account")
                key = Key(rollup, name_nonce(account))
                self._require(self.get_amount(key) == nonce, "WRONG_NONCE", key)
                self.writes[key] = nonce + 1
            case HeightWindow(low, high):
                if not low <= height <= high:
                    raise _LegFailed("OUTSIDE_HEIGHTS", f"the height is {height}")
            case TimeWindow(low_ms, high_ms):
                if not low_ms <= time_ms <= high_ms:
                    raise _LegFailed("OUTSIDE_TIMES", f"the time is {time_ms}")

    def _require(self, holds: bool, code: str, key: Key) -> None:
        if not holds:
            raise _LegFailed(code, f"{key.name} is {format_value(self.get(key))}")

    def _resolve(self, argument: object) -> object:
        if not isinstance(argument, OutputReference):
            return argument
        self.passed_outputs += 1
        return self._outputs[argument.leg]

    def _apply(self, rollup: str, signer: bytes, call: tuple[object, ...], output: int) -> int:
        """Apply an operation, given by its name and its arguments, and return the leg's `output` afterwards."""
        match call:
            case ("set", str(name), int(value) | bytes(value)):
                self.writes[Key(rollup, name)] = value or None
            case ("delete", str(name)):
                self.writes[Key(rollup, name)] = None
            case ("add", str(name), int(amount)):
                return self._add(Key(rollup, name), amount)
            case ("read", str(name)):
                return self.get_amount(Key(rollup, name))
            case ("transfer", str(asset), bytes(recipient), int(amount)):
                self._add(Key(rollup, name_balance(asset, signer)), -amount)
                self._add(Key(rollup, name_balance(asset, recipient)), amount)
            case ("burn", str(asset), int(amount)) | ("send", _, str(asset), self._payer, int(amount)):
                self._add(Key(rollup, name_balance(asset, signer)), -amount)
            case ("mint", str(asset), bytes(recipient), int(amount)):
                self._add(Key(rollup, name_balance(asset, recipient)), amount)
            case _:
                raise NotImplementedError(f"the model does not know the operation {call}")
        return output

    def _add(self, key: Key, amount: int) -> int:
        total = self.get_amount(key) + amount
        self._require(total >= 0, "INSUFFICIENT", key)
        if not _is_balance_of(key, self._payer):
            self.writes[key] = total or None
        return total


def name_balance(asset: str, account: bytes) -> str:
    """Return the name of the key that holds an account's balance."""
    return f"balance/{asset}/{account.hex()}"


def name_nonce(account: bytes) -> str:
    """Return the name of the key that holds an account's nonce."""
    return f"nonce/{account.hex()}"


def format_value(value: Value) -> str:
    """Return a value as the JSON-RPC API writes it, or "absent"."""
    if value is None:
        return "absent"
    return f"0x{value.hex()}" if isinstance(value, bytes) else str(value)


def _is_balance_of(key: Key, account: bytes) -> bool:
    return key.name.startswith("balance/") and key.name.endswith(account.hex())


def _list_references(leg: Leg) -> list[OutputReference]:
    arguments = (argument for operation in leg.operations for argument in operation.arguments)
    return [argument for argument in arguments if isinstance(argument, OutputReference)]


def _list_keys(leg: BuiltinLeg | OpaqueLeg) -> Iterator[tuple[str, bool]]:
    """Yield the name of each key that a leg uses, and whether it writes that key."""
    if isinstance(leg, OpaqueLeg):
        if leg.key:
            yield leg.key, True
        return
    for condition in leg.leg.conditions:
        match condition:
            case Equals() | AtLeast() | InRange():
                yield condition.key, False
            case NonceIs(account):
                yield name_nonce(account), True
            case HeightWindow() | TimeWindow():
                pass
    for operation in leg.leg.operations:
        match (operation.name, *operation.arguments):
            case ("set" | "delete" | "add" | "read", str(name), *_):
                yield name, operation.name != "read"
            case ("transfer", str(asset), bytes(recipient), _):
                yield name_balance(asset, leg.leg.signer), True
                yield name_balance(asset, recipient), True
            case _:
                pass  # The workload burns, mints and sends only its payers' assets.
