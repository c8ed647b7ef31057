"""The system operations that change the directory, and the directory that results from them (A50-A53).

`sequencer.protocol.chain.directory` lists the keys that clients read. In addition, the system state has:

    rollups                   the number of registered rollups
    rollup_chain/<chain id>   the id of a registered Ethereum rollup
    key/executor/<hex key>    the account that has set this key
    directory_epoch           the latest epoch for which an operation has changed the directory
"""

from functools import cached_property

from msgspec import structs

from sequencer.execution.extensions.directory import capacity, seats
from sequencer.execution.extensions.staking import ledger
from sequencer.execution.extensions.staking.operations import parse_encoded
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.directory import (
    DIRECTORY_KEY,
    MAX_DIRECTORY_ENTRIES,
    NO_KEY,
    DirectoryEntry,
    ExecutorKey,
    Listing,
    RollupRequest,
    amend_genesis,
    derive_chain_id,
    find_entry,
    list_entries,
    make_listing_key,
    make_rollup_name_key,
    make_start_key,
)
from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.chain.staking import KeyRole
from sequencer.protocol.codec import U32_MAX, encode
from sequencer.protocol.items.assets import BURNED_KEY, make_fee_balance_key, sum_assets
from sequencer.protocol.items.bundle import REGISTER, SET_EXECUTOR, TRANSFER_SEAT
from sequencer.protocol.items.extensions.payments import AMOUNT_LIMIT
from sequencer.protocol.primitives import Address, Epoch, ReadState, RollupId
from sequencer.protocol.state.journal import Journal
from sequencer.vm.builtin.context import (
    LegContext,
    OperationTable,
    Revert,
    Value,
    expect_count,
    parse_address,
    parse_argument,
)

_COUNT_KEY = "rollups"
_CHANGED_KEY = "directory_epoch"


def make_directory_operations(genesis: Genesis) -> OperationTable:
    """Return the operations of the system VM that change the directory."""
    operations = _Operations(genesis.original)
    return {
        REGISTER: operations.register,
        SET_EXECUTOR: operations.set_executor,
        TRANSFER_SEAT: operations.transfer_seat,
    }


class _Operations:
    """Implements the system operations that register rollups, and change their executors' seats.

    None reads more than a few keys, because one that reverts pays only the ordinary fee.
    """

    def __init__(self, genesis: Genesis) -> None:
        self._genesis = genesis
        self._rollups = {entry.rollup.id: entry.rollup for entry in list_entries(genesis)}
        self._names = {rollup.name for rollup in genesis.rollups}
        self._chain_ids = {rollup.chain_id for rollup in genesis.rollups}
        self._keys = {seat.public_key for rollup in genesis.rollups for seat in rollup.executors}

    def register(self, context: LegContext, arguments: tuple[Value, ...]) -> None:
        request: RollupRequest = parse_encoded(arguments, RollupRequest)
        system = context.journal
        self._check_allowed(request, context.signer)
        count = system.get_amount(_COUNT_KEY)
        rollup = self._genesis.rollups[-1].id + count + 1
        if len(self._rollups) + count >= MAX_DIRECTORY_ENTRIES or rollup > U32_MAX:
            raise Revert("DIRECTORY_FULL", f"fewer than {MAX_DIRECTORY_ENTRIES} rollups and a free id", "none left")
        if request.name in self._names or system.get(make_rollup_name_key(request.name)):
            raise Revert("NAME_TAKEN", "a name that no rollup has", request.name)
        if request.is_ethereum:
            chain_id = derive_chain_id(self._genesis.network_id, rollup, context.signer)
        else:
            chain_id = 0
        if chain_id:
            if chain_id in self._chain_ids or system.get(f"rollup_chain/{chain_id}"):
                raise Revert("CHAIN_ID_TAKEN", "a new chain id, which another payer would get", str(chain_id))
            system.set(f"rollup_chain/{chain_id}", rollup)
        self._burn_fee(system, request, context.signer)
        capacity.reserve(system, self._genesis, request)
        system.add(_COUNT_KEY, 1)
        system.set(make_rollup_name_key(request.name), rollup)
        system.set(make_listing_key(rollup), encode(Listing(request, chain_id)))
        system.set(_CHANGED_KEY, system.get_amount(ledger.EPOCH_KEY) + 1)

    def _burn_fee(self, system: Journal, request: RollupRequest, payer: Address) -> None:
        fee = request.compute_fee(self._genesis.parameters)
        balance_key = make_fee_balance_key(payer)
        balance = system.get_amount(balance_key)
        if balance < fee:
            raise Revert("INSUFFICIENT", f"a fee balance of at least {fee} for the registration fee", str(balance))
        system.add(balance_key, -fee)
        system.add(BURNED_KEY, fee)

    def _check_allowed(self, request: RollupRequest, payer: Address) -> None:
        rules = self._genesis.registration
        supports = request.supports
        if rules.accounts is not None and payer not in rules.accounts:
            raise Revert("NOT_ALLOWED", "an account that the genesis allows to register", f"0x{payer.hex()}")
        if request.seats and len(request.seats) % 2 == 0:
            raise Revert(
                "NOT_ALLOWED", "an odd number of seats, so that only a majority can sign", str(len(request.seats))
            )
        if request.call_group and request.call_group not in rules.call_groups:
            raise Revert("NOT_ALLOWED", "no call group, or one that the genesis has opened", str(request.call_group))
        if request.funded_address and supports.takes_deposits and self._genesis.l1 is not None:
            raise Revert("NOT_ALLOWED", "no funded address, because ether comes from the L1", "a funded address")
        if supports.is_secured and not rules.gas_per_second:
            raise Revert("NOT_ALLOWED", "an attested rollup, because the genesis provides no gas", supports.name)
        if supports.has_validity_proofs and self._largest_supply >= AMOUNT_LIMIT:
            raise Revert("NOT_ALLOWED", f"no validity proofs, because a supply reaches {AMOUNT_LIMIT}", supports.name)

    @cached_property
    def _largest_supply(self) -> int:
        return max(sum_assets(entry for rollup in self._genesis.rollups for entry in rollup.state).values(), default=0)

    def transfer_seat(self, context: LegContext, arguments: tuple[Value, ...]) -> None:
        expect_count(arguments, 3)
        rollup = parse_argument(arguments, 0, int)
        seat = parse_argument(arguments, 1, int)
        account = parse_address(arguments, 2)
        system = context.journal
        seats.offer(system, self._find_seat(system, rollup, seat), seat, account, context.signer)

    def _find_seat(self, system: Journal, rollup_id: RollupId, seat: int) -> Rollup:
        rollup = self._rollups.get(rollup_id)
        if rollup is None and (entry := _read_registered(system.get, rollup_id)) is not None:
            rollup = entry.rollup
        if rollup is None or seat >= len(rollup.executors):
            raise Revert("UNKNOWN_SEAT", "a seat of an external rollup", f"seat {seat} of rollup {rollup_id}")
        return seats.fill_seats(system.get, rollup, system.get_amount(ledger.EPOCH_KEY))

    def set_executor(self, context: LegContext, arguments: tuple[Value, ...]) -> None:
        new: ExecutorKey = parse_encoded(arguments, ExecutorKey)
        system = context.journal
        seats.set_key(system, self._find_seat(system, new.rollup, new.seat), new, context.signer)
        record_key = make_executor_record_key(new.public_key)
        consensus_key = ledger.make_record_key(KeyRole.CONSENSUS, new.public_key)
        if new.public_key in self._keys or system.get(record_key) or system.get(consensus_key):
            raise Revert("KEY_TAKEN", "a key that no executor or validator has ever had", f"0x{new.public_key.hex()}")
        system.set(record_key, context.signer)
        system.set(_CHANGED_KEY, system.get_amount(ledger.EPOCH_KEY) + 1)


def make_executor_record_key(public_key: bytes) -> str:
    """Return the system key of the account that has set an executor's key."""
    return f"key/executor/{public_key.hex()}"


def read_listing(read: ReadState, rollup: RollupId) -> Listing | None:
    """Return the listing of a registered rollup, or None if the id is not that of one."""
    data = read(make_listing_key(rollup))
    if not isinstance(data, bytes):
        return None
    return Listing.from_bytes(data)


def _read_registered(read: ReadState, rollup: RollupId) -> DirectoryEntry | None:
    if (listing := read_listing(read, rollup)) is None:
        return None
    return listing.to_entry(rollup, ledger.read_amount(read, make_start_key(rollup)))


def list_rollup_ids(read: ReadState, genesis: Genesis) -> list[RollupId]:
    """Return the ids of all rollups in order, including those that have not started."""
    ids = [rollup.id for rollup in genesis.original.rollups]
    first_registered = max(ids, default=0) + 1
    return [*ids, *range(first_registered, first_registered + ledger.read_amount(read, _COUNT_KEY))]


def list_rollups(read: ReadState, genesis: Genesis, epoch: Epoch) -> list[tuple[DirectoryEntry, bool]]:
    """Return all rollups with their keys in the current or next epoch, and whether each has started."""
    return [_read_entry(read, genesis, rollup, epoch) for rollup in list_rollup_ids(read, genesis)]


def _read_entry(read: ReadState, genesis: Genesis, rollup: RollupId, epoch: Epoch) -> tuple[DirectoryEntry, bool]:
    original = find_entry(genesis.original, rollup)
    entry = original or _read_registered(read, rollup)
    assert entry is not None
    has_started = original is not None or entry.first_height > 0
    return structs.replace(entry, rollup=seats.fill_seats(read, entry.rollup, epoch)), has_started


def record_directory(
    system: Journal, amended_genesis: Genesis, closing: BlockHeader, due: set[RollupId]
) -> tuple[Genesis, list[RollupId]]:
    """Record the next epoch's directory. Return the genesis with that directory, and the rollups that start.

    Only the rollups in `due` are visited, and it loses those that cannot change until one of their keys is written.
    """
    if not system.get(_CHANGED_KEY):
        return amended_genesis, []
    changed = {}
    started = []
    for rollup in sorted(due):
        entry, _ = _read_entry(system.get, amended_genesis, rollup, closing.epoch + 1)
        seats.complete_transfers(system, entry.rollup, closing)
        entry, has_started = _read_entry(system.get, amended_genesis, rollup, closing.epoch + 1)
        is_staffed = all(executor.public_key != NO_KEY for executor in entry.rollup.executors)
        if has_started and entry != find_entry(amended_genesis, rollup):
            changed[rollup] = entry
        elif not has_started and is_staffed:
            system.set(make_start_key(rollup), closing.height + 1)
            changed[rollup] = structs.replace(entry, first_height=closing.height + 1)
            started.append(rollup)
        if not seats.has_due_transfer(system.get, entry.rollup, closing):
            due.remove(rollup)
    if changed or not amended_genesis.directory_digest:
        directory = {entry.rollup.id: entry for entry in list_entries(amended_genesis)} | changed
        amended_genesis = amend_genesis(amended_genesis, [directory[rollup] for rollup in sorted(directory)])
        system.set(DIRECTORY_KEY, amended_genesis.directory_digest)
    return amended_genesis, started


def read_amended_genesis(read: ReadState, genesis: Genesis) -> Genesis:
    """Return the genesis with the directory under which the block after this system state runs."""
    if (digest := read(DIRECTORY_KEY)) is None:
        return genesis.original
    if digest == genesis.directory_digest:
        return genesis
    found = list_rollups(read, genesis, ledger.read_amount(read, ledger.EPOCH_KEY))
    return amend_genesis(genesis, [entry for entry, has_started in found if has_started])
