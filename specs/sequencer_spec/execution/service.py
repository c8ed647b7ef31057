"""The evidence of who is signing, and jailing (staking.md, K5)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import astuple, dataclass, replace
from typing import TypeAlias

from sequencer_spec.types.committee import Committee
from sequencer_spec.types.primitives import Address, View


@dataclass(frozen=True)
class Service:
    """An account's counted stakes, and the views that its validator has led."""

    proven: int = 0
    current: int = 0
    next: int = 0
    proposed: int = 0
    missed: int = 0
    skipped: int = 0
    is_offline: bool = False
    is_jailed: bool = False

    def to_bytes(self) -> bytes:
        return b"".join(each.to_bytes(8) for each in astuple(self)[:6]) + bytes([self.is_offline, self.is_jailed])


Services: TypeAlias = dict[Address, Service]


def charge_skipped_views(services: Services, committee: Committee, parent_view: View, view: View) -> None:
    """Count the views between a block and its parent."""
    leaders = [committee.get_leader(each) for each in range(parent_view + 1, view)]
    is_missed = not committee.is_weak_quorum(leaders)
    for account in (committee.validators[index].account for index in leaders):
        old = services[account]
        services[account] = replace(old, skipped=old.skipped + 1, missed=old.missed + is_missed)


def list_observed(ending: Committee, sitting: Committee) -> list[Address]:
    """Return the members of `ending` that have the same consensus key in `sitting`."""
    keys = [each.public_key for each in sitting.validators]
    return [each.account for each in ending.validators if each.public_key in keys]


def assess(services: Services, ending: Committee, sitting: Committee, last_view: View, min_views: int) -> list[Address]:
    """Update the members' records at the end of an epoch, and return those that are due to be jailed."""
    leaders, due = [ending.get_leader(view) for view in range(1, last_view + 1)], []
    observed, incumbents = list_observed(ending, sitting), [each.account for each in sitting.validators]
    for index, member in enumerate(ending.validators):
        old = services[member.account]
        blocks = leaders.count(index) - old.skipped
        proposed, missed = old.proposed + blocks, old.missed
        is_offline = missed > 2 * proposed if proposed + missed > 0 else old.is_offline
        proven = min(old.current, old.next) if blocks > 0 and not is_offline else old.proven
        if is_offline and proposed + missed >= min_views and member.account in observed:
            due.append(member.account)
        if proposed + missed >= min_views or member.account not in observed:
            proposed = missed = 0
        is_offline = is_offline and member.account in incumbents
        services[member.account] = Service(
            proven, old.current, old.next, proposed, missed, 0, is_offline, old.is_jailed
        )
    return due


def jail(
    services: Services, due: Sequence[Address], sitting: Committee, full: Sequence[Address], min_size: int
) -> None:
    """Jail as many of the accounts as the limits allow. `full` lists the full members."""
    powers = {each.account: each.power for each in sitting.validators}
    jailed: list[Address] = []
    for account in due:
        is_needed = account in full and len(set(full) - {*jailed, account}) < min_size
        if not is_needed and sum(powers[each] for each in (*jailed, account)) <= sitting.fault_power:
            jailed.append(account)
            services[account] = replace(services[account], is_jailed=True)
