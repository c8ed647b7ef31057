"""The keys and the owners of executors' seats (A52).

A transfer needs the consent of the new owner, whose stake backs the seat's signatures on a secured rollup. Steps name
their signers by seat (W6), so it also waits until all that the old owner has signed is final.
"""

from msgspec import structs

from sequencer.execution.extensions.staking import ledger
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.directory import ExecutorKey, SeatKeys, make_seat_key
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.primitives import Address, Epoch, PublicKey, ReadState, RollupId
from sequencer.protocol.secured_rollups.records import is_liable
from sequencer.protocol.state.journal import Journal
from sequencer.vm.builtin.context import Revert


def read_seat(read: ReadState, rollup: Rollup, seat: int) -> SeatKeys:
    """Return the keys of an executor's seat. Until its owner sets one, it has the key that `rollup` lists."""
    data = read(make_seat_key(rollup.id, seat))
    if isinstance(data, bytes):
        return SeatKeys.from_bytes(data)
    return SeatKeys(newest=rollup.executors[seat].public_key)


def read_offer(read: ReadState, rollup: RollupId, seat: int) -> tuple[Address | None, PublicKey | None]:
    """Return the account to which a seat is offered, and the key with which it has accepted."""
    data = read(_make_offer_key(rollup, seat))
    if isinstance(data, bytes):
        return (data[:32], data[32:] or None)
    return (None, None)


def fill_seats(read: ReadState, rollup: Rollup, epoch: Epoch) -> Rollup:
    """Return the rollup with the owners of its seats, and their keys in the current or next epoch."""
    seats = []
    for index, seat in enumerate(rollup.executors):
        key = read_seat(read, rollup, index).get_key(epoch)
        owner = read(_make_owner_key(rollup.id, index))
        seats.append(structs.replace(seat, public_key=key, account=owner or seat.account))
    return structs.replace(rollup, executors=tuple(seats))


def set_key(system: Journal, rollup: Rollup, new: ExecutorKey, payer: Address) -> None:
    """Replace the key of the payer's seat, or accept one that is offered to it. Raise `Revert` for any other."""
    epoch = system.get_amount(ledger.EPOCH_KEY)
    keys = read_seat(system.get, rollup, new.seat)
    if payer == (owner := rollup.seat_accounts[new.seat]):
        newest = new.public_key
    elif payer == read_offer(system.get, rollup.id, new.seat)[0]:
        newest = keys.newest
        system.set(_make_offer_key(rollup.id, new.seat), payer + new.public_key)
    else:
        raise Revert("NOT_ALLOWED", f"the seat's account 0x{owner.hex()}", f"0x{payer.hex()}")
    system.set(make_seat_key(rollup.id, new.seat), SeatKeys(keys.get_key(epoch), newest, epoch + 1).to_bytes())


def offer(system: Journal, rollup: Rollup, seat: int, account: Address, payer: Address) -> None:
    """Offer an executor's seat to `account`, replacing any earlier offer. Raise `Revert` unless `payer` may do so.

    Only the owner may, except that on a secured rollup this right passes from a slashed owner to the other owners.
    """
    accounts = rollup.seat_accounts
    owner = rollup.seat_accounts[seat]
    unslashed = [account for account in accounts if not ledger.read_stake(system.get, account).is_slashed]
    allowed = unslashed if rollup.is_secured and unslashed and owner not in unslashed else [owner]
    if payer not in allowed:
        raise Revert(
            "NOT_ALLOWED", f"an account in charge of the seat, such as 0x{allowed[0].hex()}", f"0x{payer.hex()}"
        )
    system.set(_make_offer_key(rollup.id, seat), account)


def complete_transfers(system: Journal, rollup: Rollup, closing: BlockHeader) -> None:
    """Give each accepted seat its new owner and key from the next epoch on, unless its old owner is still liable."""
    for seat, owner in enumerate(rollup.seat_accounts):
        account, key = read_offer(system.get, rollup.id, seat)
        if key is not None and not is_liable(system.get, rollup.id, owner, closing.height):
            system.set(_make_offer_key(rollup.id, seat), None)
            system.set(_make_owner_key(rollup.id, seat), account)
            system.set(make_seat_key(rollup.id, seat), SeatKeys(key, key, closing.epoch + 1).to_bytes())


def has_due_transfer(read: ReadState, rollup: Rollup, closing: BlockHeader) -> bool:
    """Return whether a seat can change its owner at the end of a later epoch, even if no further step becomes final."""
    return any(
        read_offer(read, rollup.id, seat)[1] is not None and not is_liable(read, rollup.id, owner, closing.height + 1)
        for seat, owner in enumerate(rollup.seat_accounts)
    )


def _make_offer_key(rollup: RollupId, seat: int) -> str:
    return f"{make_seat_key(rollup, seat)}/offer"


def _make_owner_key(rollup: RollupId, seat: int) -> str:
    return f"{make_seat_key(rollup, seat)}/owner"
