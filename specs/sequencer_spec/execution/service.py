"""The evidence of who is signing, and jailing (staking.md, K5)."""

from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import TypeAlias

from sequencer_spec.execution.layout import pack_u64
from sequencer_spec.types.committee import Committee
from sequencer_spec.types.primitives import Address, View


@dataclass(frozen=True)
class Service:
    """An account's counted stakes, and the views that its validator has led (K5)."""

    proven: int = 0
    current: int = 0
    next: int = 0
    proposed: int = 0
    missed: int = 0
    skipped: int = 0
    is_offline: bool = False
    is_jailed: bool = False

    def to_bytes(self) -> bytes:
        """Return the value of the account's key under `service/` (K5)."""
        stakes = pack_u64(self.proven, self.current, self.next)
        views = pack_u64(self.proposed, self.missed, self.skipped)
        return stakes + views + bytes([self.is_offline, self.is_jailed])


Services: TypeAlias = dict[Address, Service]


def charge_skipped_views(services: Services, committee: Committee, parent_view: View, view: View) -> None:
    """Count the views that a block skips against their leaders, and as missed unless those are too many (K5)."""
    leaders = [committee.get_leader(skipped_view) for skipped_view in range(parent_view + 1, view)]
    is_missed = not committee.is_weak_quorum(leaders)

    for leader in leaders:
        account = committee.validators[leader].account
        service = services[account]
        missed = service.missed + 1 if is_missed else service.missed
        services[account] = replace(service, skipped=service.skipped + 1, missed=missed)


def list_observed(committee: Committee, next_committee: Committee) -> list[Address]:
    """Return the observed incumbents, which have the same consensus key in both committees (K1d)."""
    keys = [member.public_key for member in next_committee.validators]
    return [member.account for member in committee.validators if member.public_key in keys]


def assess(
    services: Services, committee: Committee, next_committee: Committee, last_view: View, min_views: int
) -> list[Address]:
    """Assess the members of the committee whose epoch ends, and return those that are due to be jailed (K5)."""
    leaders = [committee.get_leader(view) for view in range(1, last_view + 1)]
    observed = list_observed(committee, next_committee)
    incumbents = [member.account for member in next_committee.validators]

    due = []
    for index, member in enumerate(committee.validators):
        service = record_proposals(services[member.account], views_led=leaders.count(index))

        has_enough_views = service.proposed + service.missed >= min_views
        if service.is_offline and has_enough_views and member.account in observed:
            due.append(member.account)

        if has_enough_views or member.account not in observed:
            service = replace(service, proposed=0, missed=0)
        if member.account not in incumbents:
            service = replace(service, is_offline=False)
        services[member.account] = service
    return due


def record_proposals(service: Service, views_led: int) -> Service:
    """Return a member's record with the epoch's blocks, which show it offline or prove its stake (K5, steps 1 to 3)."""
    blocks = views_led - service.skipped
    proposed = service.proposed + blocks

    is_offline = service.is_offline
    if proposed + service.missed > 0:
        is_offline = service.missed > 2 * proposed

    proven = service.proven
    if blocks > 0 and not is_offline:
        proven = min(service.current, service.next)
    return replace(service, proven=proven, proposed=proposed, skipped=0, is_offline=is_offline)


def jail(
    services: Services, due: Sequence[Address], next_committee: Committee, full: Sequence[Address], min_size: int
) -> None:
    """Jail the due members, except where too few full members would remain or too much power would go (K5)."""
    powers = {member.account: member.power for member in next_committee.validators}
    full_members = set(full)
    jailed_power = 0

    for account in due:
        if account in full_members and len(full_members) <= min_size:
            continue
        if jailed_power + powers[account] > next_committee.fault_power:
            continue

        services[account] = replace(services[account], is_jailed=True)
        full_members.discard(account)
        jailed_power += powers[account]
