"""The two EVM rollups of a simulated network, their users and their contracts."""

from __future__ import annotations

from hashlib import sha256

from sequencer.protocol.chain.genesis import EVM_VM, Rollup, RollupKind
from sequencer.protocol.ethereum.state import list_account_entries
from sequencer.protocol.ethereum.transaction import get_address
from sequencer_spec.evm_programs import PROGRAMS

USER_KEYS = tuple(sha256(f"evm user {index}".encode()).digest() for index in range(5))
FORCING_KEY = sha256(b"evm user of the l1").digest()
"""The user who sends all transactions through the L1, in networks that have one."""
BALANCE = 10**24
"""Each user's initial wei on each rollup."""


def make_evm_rollups(is_funded: bool) -> tuple[Rollup, ...]:
    """Return the rollups, whose ids follow those of all others. A network with an L1 must start without ether."""
    state = [entry for address, code in PROGRAMS.items() for entry in list_account_entries(address, code=code)]
    state += [entry for key in USER_KEYS if is_funded for entry in list_account_entries(get_address(key), BALANCE)]
    return tuple(
        Rollup(rollup, name, EVM_VM, RollupKind.EMBEDDED, tuple(sorted(state)), chain_id=900 + rollup, call_group=1)
        for rollup, name in ((7, "evm-a"), (8, "evm-b"))
    )
