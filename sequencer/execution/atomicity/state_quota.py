"""The quotas that keep the state small enough for state sync, and the exits that they do not refuse (A28).

Each embedded rollup and the system state have a quota of their own. The system key `state_bytes/<namespace>` counts the
entries of a namespace that clients can add.

An *exit* is a write that a user needs to leave. It counts towards the size, but commits even without room. Each kind of
exit either happens at most once per entry that the quota has admitted, or has a cost outside this network.
"""

from collections.abc import Callable, Mapping
from contextlib import suppress
from operator import attrgetter
from typing import NamedTuple, TypeAlias

from sequencer.execution.extensions.secured_rollups.supervisor import SecurityConfig
from sequencer.execution.extensions.staking import ledger
from sequencer.protocol.chain.directory import ExecutorKey, SeatKeys, make_seat_key
from sequencer.protocol.chain.staking import KeyRole
from sequencer.protocol.codec import decode
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.state import make_account_key
from sequencer.protocol.ethereum.withdrawals import WITHDRAWALS_ADDRESS
from sequencer.protocol.items.assets import SYSTEM_SIZE_KEY, WITHDRAWN_PREFIX, make_fee_balance_key, make_size_key
from sequencer.protocol.items.bundle import (
    SET_EXECUTOR,
    SET_EXIT,
    SET_KEYS,
    UNBOND,
    UNJAIL,
    UPLOAD,
    WITHDRAW,
    Argument,
    Bundle,
)
from sequencer.protocol.items.extensions.inbox import WEI_PER_GWEI
from sequencer.protocol.items.fees import DELIVERY_BYTES, NONCE_KEY_BYTES, compute_prepaid_bytes
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, RollupId
from sequencer.protocol.state.journal import Journal

EXIT_OPERATIONS = frozenset({WITHDRAW, UNBOND, SET_EXIT, SET_KEYS, SET_EXECUTOR, UNJAIL, UPLOAD})
LARGE_WITHDRAWAL_GWEI = 1_000_000
"""The amount from which a withdrawal always counts as an exit, 0.001 ether.

For each payee of this amount, an attacker loses the ether or pays for a claim on the L1.
"""
SMALL_WITHDRAWAL_DIVISOR = 16
"""Smaller withdrawals cost almost nothing, so they are exits only until a quota is exceeded by this part of it."""
_WITHDRAWAL_SLOT_PREFIX = f"s/{WITHDRAWALS_ADDRESS.hex()}/"
_get_total: Callable[[Growth], int] = attrgetter("total")

Quotas: TypeAlias = Mapping[RollupId, int]
"""The quota of each namespace that every node holds, in bytes."""


class Growth(NamedTuple):
    """The net bytes that an item adds to one namespace."""

    total: int = 0
    exits: int = 0
    """The part of the total that needs no room."""
    small_withdrawals: int = 0
    """The growth that small withdrawals cause, which needs no room unless the quota is far exceeded."""


NO_GROWTH = Growth()


def measure_growth(journal: Journal, savepoint: int, coinbase: bytes | None = None) -> Growth:
    """Return what the writes since the savepoint have added to a namespace. Only an EVM has a `coinbase`."""
    total = journal.get_growth_since(savepoint)
    if total <= 0:
        return Growth(total) if total else NO_GROWTH
    writes = journal.get_writes_since(savepoint)
    prefix = _WITHDRAWAL_SLOT_PREFIX if coinbase else WITHDRAWN_PREFIX
    # Any transaction with a tip can be the one that creates the coinbase, even a withdrawal.
    exits = writes.keys() & {make_account_key(coinbase)} if coinbase else set()
    small = set[str]()
    for key, value in writes.items():
        if key.startswith(prefix):
            gwei = int.from_bytes(value) // WEI_PER_GWEI if isinstance(value, bytes) else value or 0
            (exits if gwei >= LARGE_WITHDRAWAL_GWEI else small).add(key)
    return Growth(total, *(journal.get_growth_since(savepoint, keys) if keys else 0 for keys in (exits, small)))


def sum_growth(growth: Mapping[RollupId, Growth]) -> int:
    """Return the net growth of all namespaces, which determines the state fee."""
    return sum(map(_get_total, growth.values()))


def find_full_namespace(system: Journal, growth: Mapping[RollupId, Growth], quotas: Quotas) -> RollupId | None:
    """Return the lowest namespace that has no room for its growth, if any."""
    for namespace, (total, exits, small_withdrawals) in sorted(growth.items()):
        if total > exits:
            size = system.get_amount(make_size_key(namespace))
            quota = quotas[namespace]
            is_far_exceeded = size + small_withdrawals > quota + quota // SMALL_WITHDRAWAL_DIVISOR
            if total - exits - (0 if is_far_exceeded else small_withdrawals) > max(quota - size, 0):
                return namespace
    return None


def record_growth(system: Journal, growth: Mapping[RollupId, Growth]) -> None:
    """Add committed growth to the sizes of its namespaces."""
    for namespace, increase in growth.items():
        if increase.total:
            system.add(make_size_key(namespace), increase.total)


def is_system_exit(system: Journal, bundle: Bundle) -> bool:
    """Return whether a system item is one that users need to leave, so that a full state does not refuse it.

    Call this before the item runs.

    Key records are never deleted, so `set_keys` is an exit only if it replaces a consensus key that has been elected.
    An account can therefore use it once per epoch in which it wins a seat. Likewise `set_executor` is an exit once per
    epoch and seat.
    """
    name = bundle.legs[0].operations[0].name
    arguments = bundle.legs[0].operations[0].arguments
    if name == SET_EXECUTOR:
        return _is_first_change(system, arguments)
    if name != SET_KEYS:
        return name in EXIT_OPERATIONS
    if (validator := ledger.read_validator(system.get, bundle.payer)) is None:
        return False
    record = ledger.read_key_record(system.get, ledger.make_record_key(KeyRole.CONSENSUS, validator.public_key))
    return record is not None and record.end_epoch > 0


def _is_first_change(system: Journal, arguments: tuple[Argument, ...]) -> bool:
    """Return whether the seat that `set_executor` names has had no new key in this epoch."""
    with suppress(DecodeError):  # Only a dry run can skip the stateless checks.
        new = decode(b"".join(argument for argument in arguments if isinstance(argument, bytes)), ExecutorKey, "key")
        seat = system.get(make_seat_key(new.rollup, new.seat))
        epoch = system.get_amount(ledger.EPOCH_KEY)
        return not isinstance(seat, bytes) or SeatKeys.from_bytes(seat).first_epoch <= epoch
    return False


def check_prepaid_room(
    bundle: Bundle, read_amount: Callable[[str], int], quotas: Quotas, security: SecurityConfig
) -> Rejection | None:
    """Return a rejection if the bundle opens a nonce key or sends a transfer for which the state has no room.

    Exits need no room in the system state. That covers a send from a secured rollup, and a funded payer's nonce key 0
    if the bundle has an exit.
    """
    for _, destination in bundle.sends:
        if destination not in security.destinations:
            continue  # The operation fails with the true cause, which is that the rollup has no balances.
        if destination in quotas and read_amount(make_size_key(destination)) >= quotas[destination]:
            detail = (
                f"rollup {destination} has reached its quota; burn, and mint to an existing balance, instead of send"
            )
            return Rejection(Reason.STATE_FULL, "item.body.legs", detail)
    if not (prepaid := compute_prepaid_bytes(bundle)):
        return None
    # A secured rollup cannot burn, so `send` is the exit from it.
    exits = sum(count for (source, _), count in bundle.sends.items() if source in security.rollups)
    prepaid -= DELIVERY_BYTES * exits
    if not prepaid or read_amount(SYSTEM_SIZE_KEY) + prepaid <= quotas[SYSTEM_NAMESPACE]:
        return None
    is_first_nonce_key = prepaid == NONCE_KEY_BYTES and bundle.nonce_key == 0
    has_exit = exits or any(operation.name in EXIT_OPERATIONS for leg in bundle.legs for operation in leg.operations)
    if is_first_nonce_key and has_exit and read_amount(make_fee_balance_key(bundle.payer)):
        return None
    detail = "the system state has reached its quota; use an existing nonce key, and burn and mint instead of send"
    return Rejection(Reason.STATE_FULL, "item.body", detail)
