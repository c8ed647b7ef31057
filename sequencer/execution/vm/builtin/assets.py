"""Asset supply accounting for the built-in VMs.

An asset's supply is the sum of all balances, pool reserves and undelivered messages. Execution conserves it (A20), so
the engine only needs to check at startup that the genesis supply fits in a u64.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable

from sequencer.codec import U64_MAX, decode
from sequencer.errors import LocalError
from sequencer.ethereum.state import read_account
from sequencer.execution.vm.builtin.context import MAX_ASSET_LENGTH, OUTBOX_PREFIX
from sequencer.types.cross_rollup import CrossRollupMessage
from sequencer.types.genesis import EVM_VM, Genesis, Rollup
from sequencer.types.inbox import ETHER
from sequencer.types.primitives import StateValue

BALANCE_PREFIX = "balance/"
POOL_PREFIX = "pool/"


def sum_assets(entries: Iterable[tuple[str, StateValue]]) -> Counter[str]:
    """Return the supply of each asset in one rollup's state."""
    totals: Counter[str] = Counter()
    for key, value in entries:
        if isinstance(value, int) and key.startswith((BALANCE_PREFIX, POOL_PREFIX)):
            totals[_read_asset(key)] += value
        elif isinstance(value, bytes) and key.startswith(OUTBOX_PREFIX):
            message = decode(value, CrossRollupMessage, key)
            totals[message.asset] += message.amount
    return totals


def _read_asset(key: str) -> str:
    """Return the asset named in `balance/<asset>/<address>` or `pool/<pair>/<asset>`."""
    parts = key.split("/")
    return parts[1] if key.startswith(BALANCE_PREFIX) else parts[-1]


def _holds_ether(rollup: Rollup) -> bool:
    if rollup.vm != EVM_VM:
        return sum_assets(rollup.state)[ETHER] > 0
    state = dict(rollup.state)
    return any(read_account(state, bytes.fromhex(key[2:])).balance for key in state if key.startswith("a/"))


def verify_genesis_assets(genesis: Genesis) -> None:
    """Raise `LocalError` if the genesis contains a message or could make a later delivery fail (A19)."""
    totals: Counter[str] = Counter()
    for rollup in genesis.rollups:
        for key, value in rollup.state:
            if key.startswith(OUTBOX_PREFIX):
                raise LocalError(f"genesis.rollups.{rollup.name}: {key}: the outbox must be empty at genesis")
            if isinstance(value, bytes) and key.startswith((BALANCE_PREFIX, POOL_PREFIX)):
                raise LocalError(f"genesis.rollups.{rollup.name}: {key}: must be an amount")
        if genesis.l1 is not None and _holds_ether(rollup):
            remedy = "every unit must be backed by the contract, so fund accounts by deposits"
            raise LocalError(f"genesis.rollups.{rollup.name}: must hold no ether in a network with an L1; {remedy}")
        totals.update(sum_assets(rollup.state))
    for asset, total in sorted(totals.items()):
        if len(asset) > MAX_ASSET_LENGTH:
            raise LocalError(f"genesis.rollups: the asset name {asset} must have at most {MAX_ASSET_LENGTH} characters")
        if total > U64_MAX:
            raise LocalError(f"genesis.rollups: the total supply of {asset} is {total}, above the limit of {U64_MAX}")
