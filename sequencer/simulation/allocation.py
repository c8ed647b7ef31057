"""The accounts, rollups and liquidity pool in the genesis of a simulated network."""

from __future__ import annotations

import random
from collections.abc import Iterator

from sequencer.simulation.runtime.signatures import SimulatedScheme, SimulatedSigner
from sequencer.simulation.workload import ASSETS, Mix, Workload
from sequencer.types.genesis import Genesis, GenesisExecutor, Rollup, RollupKind
from sequencer.types.primitives import Address, RollupId, Signature

ACCOUNTS = 8
"""The number of client accounts. The last one has no fee balance."""
FEE_BALANCE = 10**9
BALANCE = 10**9
"""Each account's initial balance of each asset on each rollup that has balances."""
RESERVE = 10**10
"""The pool's initial reserve of each asset."""
MIX = Mix(bundles=40, invalid=10, aborting=8, hot=10)
"""The share of aborting legs is low because one such leg aborts its whole bundle."""
EXTERNAL_ROLLUP: RollupId = 4
"""The id of the external rollup, which exists only if executors are requested."""
ROLLUPS = ((1, "alpha", "transfer"), (2, "beta", "amm"), (3, "gamma", "key_value"))


class GenesisAllocation:
    """The clients' keys, their fee balances and the initial state of each rollup."""

    def __init__(self, scheme: SimulatedScheme, accounts: int = ACCOUNTS, executors: int = 0) -> None:
        signers = [scheme.make_signer(f"account{index}") for index in range(accounts)]
        self._signers: dict[Address, SimulatedSigner] = {signer.public_key: signer for signer in signers}
        self.accounts: tuple[Address, ...] = tuple(self._signers)
        self.fee_balances = tuple(sorted((account, FEE_BALANCE) for account in self.accounts[:-1]))
        self.rollups = tuple(
            Rollup(rollup, name, vm, RollupKind.EMBEDDED, tuple(sorted(self._make_state(vm))))
            for rollup, name, vm in ROLLUPS
        )
        if executors:
            members = tuple(
                GenesisExecutor(f"delta-{index}", scheme.make_signer(f"executor{index}").public_key)
                for index in range(executors)
            )
            self.rollups += (Rollup(EXTERNAL_ROLLUP, "delta", "key_value", RollupKind.EXTERNAL, (), members),)

    def make_workload(self, genesis: Genesis, rng: random.Random) -> Workload:
        """Return a generator of random transactions between these accounts."""
        return Workload(genesis, self.accounts, self._sign, rng, MIX)

    def get_conserved(self) -> list[tuple[RollupId, str, tuple[str, ...], int]]:
        """Return (rollup, asset, keys, total) tuples. The values of the keys must always sum to the total (A20)."""
        return [
            (rollup.id, asset, keys, total)
            for rollup in self.rollups
            for asset in ASSETS
            for keys, total in [self._sum_asset(rollup, asset)]
            if keys
        ]

    def _sign(self, address: Address, message: bytes) -> Signature:
        return self._signers[address].sign(message)

    def _make_state(self, vm: str) -> Iterator[tuple[str, int]]:
        if vm in ("transfer", "amm"):
            for account in self.accounts:
                yield from ((f"balance/{asset}/{account.hex()}", BALANCE) for asset in ASSETS)
        if vm == "amm":
            yield from ((f"pool/{'-'.join(sorted(ASSETS))}/{asset}", RESERVE) for asset in ASSETS)

    def _sum_asset(self, rollup: Rollup, asset: str) -> tuple[tuple[str, ...], int]:
        entries = [
            (key, value)
            for key, value in rollup.state
            if isinstance(value, int) and (key.startswith(f"balance/{asset}/") or key.endswith(f"/{asset}"))
        ]
        return tuple(key for key, _ in entries), sum(value for _, value in entries)
