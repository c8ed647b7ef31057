"""The two EVM rollups of a simulated network, their users and their only contract."""

from __future__ import annotations

from hashlib import sha256

from sequencer.protocol.chain.genesis import EVM_VM, Rollup, RollupKind
from sequencer.protocol.ethereum.state import list_account_entries
from sequencer.protocol.ethereum.transaction import get_address

USER_KEYS = tuple(sha256(f"evm user {index}".encode()).digest() for index in range(5))
FORCING_KEY = sha256(b"evm user of the l1").digest()
"""The user who sends all transactions through the L1, in networks that have one."""
BALANCE = 10**24
"""Each user's initial wei on each rollup."""
CONTRACT = b"\xc0\xde" * 10
CODE = bytes.fromhex(
    "6001 5f 35 55"  # sstore(calldataload(0), 1)
    "6020 36 11 600d 57 00"  # if calldatasize() <= 32: stop()
    "5b 5f 5f fd"  # revert(0, 0)
)
"""Writes the marker that the calldata starts with, and then reverts if the calldata has more bytes."""
MARKER_BYTES = 32
SUCCESS_GAS, REVERT_GAS = 22_129, 22_134
"""The gas that `CODE` spends on a new marker."""


def make_evm_rollups(is_funded: bool) -> tuple[Rollup, ...]:
    """Return the rollups, whose ids follow those of all others. A network with an L1 must start without ether."""
    state = list_account_entries(CONTRACT, code=CODE)
    state += [entry for key in USER_KEYS if is_funded for entry in list_account_entries(get_address(key), BALANCE)]
    return tuple(
        Rollup(rollup, name, EVM_VM, RollupKind.EMBEDDED, tuple(sorted(state)), chain_id=900 + rollup)
        for rollup, name in ((7, "evm-a"), (8, "evm-b"))
    )
