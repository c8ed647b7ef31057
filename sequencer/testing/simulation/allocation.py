"""The accounts, rollups and liquidity pool in the genesis of a simulated network."""

import random
from collections.abc import Iterable, Iterator

from sequencer.protocol.chain.genesis import Genesis, GenesisExecutor, Rollup, RollupKind
from sequencer.protocol.chain.kinds import DATA_VM
from sequencer.protocol.primitives import Address, RollupId, Signature
from sequencer.testing.simulation.runtime.signatures import SimulatedScheme, SimulatedSigner
from sequencer.testing.simulation.workload import ASSETS, Mix, Workload

ACCOUNTS = 8
"""The number of client accounts. The last one has no fee balance."""
CANDIDATE_COUNT = 2
"""The number of full nodes in a run with epochs. They can become validators."""
FEE_BALANCE = 10**9
BALANCE = 10**9
"""Each account's initial balance of each asset on each rollup that has balances."""
RESERVE = 10**10
"""The pool's initial reserve of each asset."""
MIX = Mix(bundles=40, invalid=10, aborting=8, hot=10, payments=4)
"""The composition of the workload. The share of aborting legs is low because one such leg aborts its whole bundle."""
EXTERNAL_ROLLUP: RollupId = 4
"""The external rollup with three executors, which are the ones that may be Byzantine."""
REKEYED_ROLLUP: RollupId = 5
"""The external rollup whose only executor is replaced in a run with epochs."""
DATA_ROLLUP: RollupId = 6
ROLLUPS = ((1, "alpha", "transfer", 0), (2, "beta", "amm", 0), (3, "gamma", "key_value", 0))
"""The id, name, VM and number of executors of the rollups in every run."""
EXTRA_ROLLUPS = (
    (EXTERNAL_ROLLUP, "delta", "transfer", 3),
    (REKEYED_ROLLUP, "epsilon", "amm", 1),
    (DATA_ROLLUP, "feed", DATA_VM, 0),
)
"""The rollups that a run with external rollups adds."""


def make_state(vm: str, accounts: Iterable[Address]) -> Iterator[tuple[str, int]]:
    """Yield the initial balances and pools of a rollup with a built-in VM."""
    if vm in ("transfer", "amm"):
        for account in accounts:
            yield from ((f"balance/{asset}/{account.hex()}", BALANCE) for asset in ASSETS)
    if vm == "amm":
        yield from ((f"pool/{'-'.join(sorted(ASSETS))}/{asset}", RESERVE) for asset in ASSETS)


class GenesisAllocation:
    """The clients' keys, their fee balances and the initial state of each rollup."""

    def __init__(self, scheme: SimulatedScheme, accounts: int = ACCOUNTS, has_external: bool = False) -> None:
        signers = [scheme.make_signer(f"account{index}") for index in range(accounts)]
        self._signers: dict[Address, SimulatedSigner] = {signer.public_key: signer for signer in signers}
        self.accounts: tuple[Address, ...] = tuple(self._signers)
        self.fee_balances = tuple(sorted((account, FEE_BALANCE) for account in self.accounts[:-1]))
        rollups = (*ROLLUPS, *EXTRA_ROLLUPS) if has_external else ROLLUPS
        self.rollups = tuple(self._make_rollup(scheme, *rollup) for rollup in rollups)

    def _make_rollup(self, scheme: SimulatedScheme, rollup: RollupId, name: str, vm: str, executors: int) -> Rollup:
        names = (f"{name}-{index}" for index in range(executors))
        members = tuple(GenesisExecutor(name, scheme.make_signer(name).public_key, self.accounts[0]) for name in names)
        kind = RollupKind.EXTERNAL if executors else RollupKind.EMBEDDED
        return Rollup(rollup, name, vm, kind, tuple(sorted(make_state(vm, self.accounts))), members)

    def make_workload(self, genesis: Genesis, rng: random.Random) -> Workload:
        """Return a generator of random transactions between these accounts."""
        return Workload(genesis, self.accounts, self.sign, rng, MIX)

    def sign(self, address: Address, message: bytes) -> Signature:
        """Return an account's signature."""
        return self._signers[address].sign(message)
