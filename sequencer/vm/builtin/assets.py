"""The checks of the assets in a genesis.

An asset's supply is the sum of all balances, pool reserves, undelivered transfers and withdrawals. Execution conserves
it (A20), so the engine only needs to check at startup that the genesis supply fits in a u64.
"""

from sequencer.protocol.chain.genesis import Genesis, Rollup
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.state import sum_balances
from sequencer.protocol.items.assets import (
    BALANCE_PREFIX,
    ETHER,
    POOL_PREFIX,
    WITHDRAWN_PREFIX,
    sum_assets,
    sum_genesis_assets,
)
from sequencer.protocol.items.extensions.payments import AMOUNT_LIMIT
from sequencer.vm.builtin.context import MAX_ASSET_LENGTH


def _holds_ether(rollup: Rollup) -> bool:
    if not (rollup.is_ethereum and rollup.takes_deposits):
        return sum_assets(rollup.state)[ETHER] > 0
    return sum_balances(rollup.state) > 0


def verify_genesis_assets(genesis: Genesis) -> None:
    """Raise `LocalError` if the genesis could make a later delivery fail (A19e)."""
    for rollup in genesis.rollups:
        for key, value in rollup.state:
            if isinstance(value, bytes) and key.startswith((BALANCE_PREFIX, POOL_PREFIX)):
                raise LocalError(f"genesis.rollups.{rollup.name}: {key}: must be an amount")
            if key.startswith(WITHDRAWN_PREFIX):
                raise LocalError(f"genesis.rollups.{rollup.name}: {key}: nothing can be withdrawn at genesis")
            if rollup.has_validity_proofs and not key.startswith(BALANCE_PREFIX):
                raise LocalError(f"genesis.rollups.{rollup.name}: {key}: a validity rollup holds only balances")
        if genesis.l1 is not None and _holds_ether(rollup):
            remedy = "every unit must be backed by the contract, so fund accounts by deposits"
            raise LocalError(f"genesis.rollups.{rollup.name}: must hold no ether in a network with an L1; {remedy}")
    limit = AMOUNT_LIMIT - 1 if any(rollup.has_validity_proofs for rollup in genesis.rollups) else U64_MAX  # Z1
    for asset, total in sorted(sum_genesis_assets(genesis).items()):
        if len(asset) > MAX_ASSET_LENGTH:
            raise LocalError(f"genesis.rollups: the asset name {asset} must have at most {MAX_ASSET_LENGTH} characters")
        if total > limit:
            raise LocalError(f"genesis.rollups: the total supply of {asset} is {total}, above the limit of {limit}")
