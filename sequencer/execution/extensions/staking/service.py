"""Count the views that validators miss, and decide from them who is signing and who is offline (K5).

    service/<hex account>   a `Service`, for each account that has been elected

A view is *skipped* if the finalized chain has no block of it. Headers show this, because each names its own view and
its parent's. A block that skips no view writes nothing. The closing block derives the proposed views from the schedule.
"""

import struct
from collections import Counter
from typing import NamedTuple

from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.committee import Committee
from sequencer.protocol.primitives import Address, ReadState, ValidatorIndex
from sequencer.protocol.state.journal import Journal
from sequencer.vm.builtin.context import Revert

_SERVICE = struct.Struct(">QQQQQQ??")


class Service(NamedTuple):
    """How much of an account's stake counts, in fee units, and how its validator has led its views."""

    proven: int = 0
    """The counted stake with which the validator has been seen to sign."""
    current: int = 0
    """The stake that counts in the current committee."""
    next: int = 0
    """The stake that counts in the next committee."""
    proposed: int = 0
    """Its finalized blocks in the ended epochs of the window. The window ends once it has enough views to jail."""
    missed: int = 0
    """Its skipped views in the window that the network as a whole is not to blame for."""
    skipped: int = 0
    """All its skipped views in the current epoch."""
    is_offline: bool = False
    """Whether it had missed more than two thirds of the window's views when an epoch last ended."""
    is_jailed: bool = False

    def to_bytes(self) -> bytes:
        return _SERVICE.pack(*self)


def make_service_key(account: Address) -> str:
    """Return the state key of an account's `Service`."""
    return f"service/{account.hex()}"


def read_service(read: ReadState, account: Address) -> Service:
    """Return an account's record, which is empty if it was never elected."""
    value = read(make_service_key(account))
    if isinstance(value, bytes):
        return Service(*_SERVICE.unpack(value))
    return Service()


def count_leaders(committee: Committee, views: range) -> Counter[ValidatorIndex]:
    """Return how many of the views each validator leads. The work does not grow with the number of views."""
    cycles, rest = divmod(len(views), len(committee.schedule))
    counts = Counter(map(committee.get_leader, views[:rest]))
    return counts + Counter({index: cycles * count for index, count in Counter(committee.schedule).items()})


def record_skipped_views(system: Journal, committee: Committee, header: BlockHeader) -> None:
    """Add each view between a block and its parent to its leader's record of skipped views."""
    leaders = count_leaders(committee, range(header.parent_view + 1, header.view))
    # If a correct leader is among them, the network was slow or split, which says nothing about any one validator.
    is_excused = committee.is_weak_quorum(leaders)
    for index, count in leaders.items():
        account = committee.validators[index].account
        service = read_service(system.get, account)
        service = service._replace(
            missed=service.missed + (0 if is_excused else count), skipped=service.skipped + count
        )
        system.set(make_service_key(account), service.to_bytes())


def assess(service: Service, views_led: int) -> Service:
    """Return a validator's record at the end of an epoch, updated with its proposals and whether it was offline."""
    blocks = views_led - service.skipped
    service = service._replace(proposed=service.proposed + blocks, skipped=0)
    if service.proposed or service.missed:
        service = service._replace(is_offline=service.missed > 2 * service.proposed)
    if blocks and not service.is_offline:
        service = service._replace(proven=min(service.current, service.next))
    return service


def unjail(system: Journal, account: Address) -> None:
    """Let an account be elected again, or revert with NOT_JAILED."""
    service = read_service(system.get, account)
    if not service.is_jailed:
        raise Revert("NOT_JAILED", "an account that is jailed", "one that is not")
    system.set(make_service_key(account), service._replace(is_jailed=False).to_bytes())
