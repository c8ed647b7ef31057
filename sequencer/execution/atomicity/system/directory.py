"""The system operations that change the directory, and the directory that results from them (A50-A53).

`sequencer.protocol.chain.directory` lists the keys that clients read. In addition, the system state has:

    rollups                   the number of registered rollups
    rollup_quotas             the sum of their state quotas
    rollup_chain/<chain id>   the id of a registered Ethereum rollup
    key/executor/<hex key>    the account that has set this key
    directory_epoch           the latest epoch for which an operation has changed the directory
"""

from __future__ import annotations

from msgspec import structs

from sequencer.execution.atomicity.system.stake_operations import parse_encoded
from sequencer.execution.staking import ledger
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.directory import (
    DIRECTORY_KEY,
    NO_KEY,
    DirectoryEntry,
    ExecutorKey,
    Listing,
    RollupRequest,
    SeatKeys,
    amend_genesis,
    derive_chain_id,
    hash_directory,
    list_entries,
    make_listing_key,
    make_rollup_name_key,
    make_seat_key,
    make_start_key,
)
from sequencer.protocol.chain.genesis import MAX_ROLLUPS, Genesis, Rollup
from sequencer.protocol.chain.staking import KeyRole
from sequencer.protocol.codec import U32_MAX, decode, encode
from sequencer.protocol.items.assets import BURNED_KEY, make_fee_balance_key
from sequencer.protocol.items.bundle import REGISTER, SET_EXECUTOR
from sequencer.protocol.primitives import Epoch, ReadState, RollupId
from sequencer.protocol.state.journal import Journal
from sequencer.vm.builtin.context import LegContext, OperationTable, Revert, Value

_COUNT_KEY, _QUOTAS_KEY, _CHANGED_KEY = "rollups", "rollup_quotas", "directory_epoch"


def make_directory_operations(genesis: Genesis) -> OperationTable:
    """Return the operations of the system VM that change the directory."""
    operations = _Operations(genesis.original)
    return {REGISTER: operations.register, SET_EXECUTOR: operations.set_executor}


class _Operations:
    """No operation reads more than a few keys, because one that reverts pays only the ordinary fee."""

    def __init__(self, genesis: Genesis) -> None:
        self._genesis = genesis
        self._rollups = {entry.rollup.id: entry.rollup for entry in list_entries(genesis)}
        self._names = {rollup.name for rollup in genesis.rollups}
        self._chain_ids = {rollup.chain_id for rollup in genesis.rollups}
        self._keys = {seat.public_key for rollup in genesis.rollups for seat in rollup.executors}

    def register(self, context: LegContext, arguments: tuple[Value, ...]) -> None:
        request: RollupRequest = parse_encoded(arguments, RollupRequest)
        system, balance_key = context.journal, make_fee_balance_key(context.signer)
        rules = self._genesis.registration
        if rules.accounts is not None and context.signer not in rules.accounts:
            raise Revert("NOT_ALLOWED", "an account that the genesis allows to register", f"0x{context.signer.hex()}")
        deposit, count = request.compute_deposit(self._genesis.parameters), system.get_amount(_COUNT_KEY)
        if (balance := system.get_amount(balance_key)) < deposit:
            raise Revert("INSUFFICIENT", f"a fee balance of at least {deposit} after the fee", str(balance))
        rollup = self._genesis.rollups[-1].id + count + 1
        if len(self._rollups) + count >= MAX_ROLLUPS or rollup > U32_MAX:
            raise Revert("DIRECTORY_FULL", f"fewer than {MAX_ROLLUPS} rollups and a free id", "a full directory")
        if request.name in self._names or system.get(make_rollup_name_key(request.name)):
            raise Revert("NAME_TAKEN", "a name that no rollup has", request.name)
        if request.state_quota > (free := rules.state_bytes - system.get_amount(_QUOTAS_KEY)):
            raise Revert("QUOTA_FULL", f"a state quota of at most {free} bytes, or seats", str(request.state_quota))
        chain_id = derive_chain_id(self._genesis.network_id, rollup, context.signer) if request.supports.ethereum else 0
        if chain_id:
            if chain_id in self._chain_ids or system.get(f"rollup_chain/{chain_id}"):
                raise Revert("CHAIN_ID_TAKEN", "a new chain id, which another payer would get", str(chain_id))
            system.set(f"rollup_chain/{chain_id}", rollup)
        system.add(balance_key, -deposit)
        system.add(BURNED_KEY, deposit)
        system.add(_COUNT_KEY, 1)
        system.add(_QUOTAS_KEY, request.state_quota)
        system.set(make_rollup_name_key(request.name), rollup)
        system.set(make_listing_key(rollup), encode(Listing(request, chain_id)))
        system.set(_CHANGED_KEY, system.get_amount(ledger.EPOCH_KEY) + 1)

    def set_executor(self, context: LegContext, arguments: tuple[Value, ...]) -> None:
        new: ExecutorKey = parse_encoded(arguments, ExecutorKey)
        system, rollup = context.journal, self._rollups.get(new.rollup)
        if rollup is None and (entry := _read_registered(system.get, new.rollup)) is not None:
            rollup = entry.rollup
        if rollup is None or new.seat >= len(rollup.executors):
            raise Revert("UNKNOWN_SEAT", "a seat of an external rollup", f"seat {new.seat} of rollup {new.rollup}")
        if (owner := rollup.executors[new.seat].account or b"") != context.signer:
            raise Revert("NOT_ALLOWED", f"the seat's account 0x{owner.hex()}", f"0x{context.signer.hex()}")
        record_key = make_executor_record_key(new.public_key)
        consensus_key = ledger.make_record_key(KeyRole.CONSENSUS, new.public_key)
        if new.public_key in self._keys or system.get(record_key) or system.get(consensus_key):
            raise Revert("KEY_TAKEN", "a key that no executor or validator has ever had", f"0x{new.public_key.hex()}")
        epoch = system.get_amount(ledger.EPOCH_KEY)
        current = read_seat(system.get, rollup, new.seat).get_key(epoch)
        system.set(make_seat_key(new.rollup, new.seat), SeatKeys(current, new.public_key, epoch + 1).to_bytes())
        system.set(record_key, context.signer)
        system.set(_CHANGED_KEY, epoch + 1)


def make_executor_record_key(public_key: bytes) -> str:
    """Return the system key of the account that has set an executor's key."""
    return f"key/executor/{public_key.hex()}"


def _read_registered(read: ReadState, rollup: RollupId) -> DirectoryEntry | None:
    if not isinstance(data := read(make_listing_key(rollup)), bytes):
        return None
    return decode(data, Listing, "listing").to_entry(rollup, ledger.read_amount(read, make_start_key(rollup)))


def read_seat(read: ReadState, rollup: Rollup, seat: int) -> SeatKeys:
    """Return a seat's keys. One whose account has set none has the key that `rollup` lists."""
    data = read(make_seat_key(rollup.id, seat))
    return SeatKeys.from_bytes(data) if isinstance(data, bytes) else SeatKeys(newest=rollup.executors[seat].public_key)


def list_rollups(read: ReadState, genesis: Genesis, epoch: Epoch) -> list[tuple[DirectoryEntry, bool]]:
    """Return all rollups with their keys in the current or next epoch, and whether each has started."""
    first_id = genesis.original.rollups[-1].id + 1
    ids = range(first_id, first_id + ledger.read_amount(read, _COUNT_KEY))
    found = []
    for entry in (*list_entries(genesis.original), *filter(None, (_read_registered(read, each) for each in ids))):
        rollup = entry.rollup
        keys = (read_seat(read, rollup, seat).get_key(epoch) for seat in range(len(rollup.executors)))
        seats = tuple(structs.replace(each, public_key=key) for each, key in zip(rollup.executors, keys, strict=True))
        has_started = rollup.id < first_id or entry.first_height > 0
        found.append((structs.replace(entry, rollup=structs.replace(rollup, executors=seats)), has_started))
    return found


def record_directory(system: Journal, genesis: Genesis, closing: BlockHeader) -> None:
    """Start the rollups whose seats all have keys, and record the next epoch's directory if it may have changed."""
    if system.get_amount(_CHANGED_KEY) != closing.epoch + 1:
        return
    directory = []
    for entry, has_started in list_rollups(system.get, genesis, closing.epoch + 1):
        # mutant: rollup_starts_with_vacant_seat
        is_staffed = all(each.public_key != NO_KEY for each in entry.rollup.executors)
        if has_started:
            directory.append(entry)
        elif is_staffed:
            system.set(make_start_key(entry.rollup.id), closing.height + 1)
            directory.append(structs.replace(entry, first_height=closing.height + 1))
    system.set(DIRECTORY_KEY, hash_directory(encode(directory)))


def read_amended_genesis(read: ReadState, genesis: Genesis) -> Genesis:
    """Return the genesis with the directory under which the block after this system state runs."""
    if (digest := read(DIRECTORY_KEY)) is None:
        return genesis.original
    if digest == genesis.directory_digest:
        return genesis
    found = list_rollups(read, genesis, ledger.read_amount(read, ledger.EPOCH_KEY))
    return amend_genesis(genesis, [entry for entry, has_started in found if has_started])
