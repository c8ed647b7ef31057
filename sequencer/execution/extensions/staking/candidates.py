"""The bounded table of the largest stakes, which spares the election a scan of the state (K1c).

    candidates/<page>   up to 25 entries `account ‖ bonded u64`, in descending order of stake

An account that does not fit keeps its stake. It competes for a place again with its next staking operation.
"""

import struct
from collections.abc import Mapping

from sequencer.execution.extensions.staking.ledger import make_validator_key, read_stake
from sequencer.protocol.parameters import MAX_COMMITTEE_SIZE
from sequencer.protocol.primitives import Address, ReadState
from sequencer.protocol.state.journal import Journal

MAX_CANDIDATES = 2 * MAX_COMMITTEE_SIZE
_PAGE_ENTRIES = 25
_PAGE_KEYS = tuple(f"candidates/{page}" for page in range(-(-MAX_CANDIDATES // _PAGE_ENTRIES)))
_ENTRY = struct.Struct(">32sQ")


def read_candidates(read: ReadState) -> dict[Address, int]:
    """Return the bonded stake of each candidate, in descending order."""
    candidates: dict[Address, int] = {}
    for key in _PAGE_KEYS:
        if not isinstance(page := read(key), bytes):
            break
        candidates.update(_ENTRY.iter_unpack(page))
    return candidates


def encode_candidates(stakes: Mapping[Address, int], stake_unit: int) -> dict[str, bytes]:
    """Return every page of the table of the largest `stakes` that reach `stake_unit`. The lower account wins a tie."""
    ranked = sorted((-bonded, account) for account, bonded in stakes.items() if bonded >= stake_unit)
    entries = [_ENTRY.pack(account, -negated) for negated, account in ranked[:MAX_CANDIDATES]]
    return {
        key: b"".join(entries[page * _PAGE_ENTRIES : (page + 1) * _PAGE_ENTRIES]) for page, key in enumerate(_PAGE_KEYS)
    }


def write_candidates(system: Journal, stakes: Mapping[Address, int], stake_unit: int) -> None:
    """Replace the table of candidates in the system state."""
    for key, page in encode_candidates(stakes, stake_unit).items():
        if page != (system.get(key) or b""):
            system.set(key, page)


def update_candidate(system: Journal, account: Address, stake_unit: int) -> None:
    """Enter an account's current stake into the table if it has registered keys."""
    if system.get(make_validator_key(account)) is not None:
        stakes = read_candidates(system.get) | {account: read_stake(system.get, account).bonded}
        write_candidates(system, stakes, stake_unit)
