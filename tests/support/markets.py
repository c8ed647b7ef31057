"""An execution engine with three `amm` rollups, for the tests of the router and the rebalancing agent."""

from collections.abc import Sequence

from msgspec.structs import replace

from examples.markets.routing import Holding, Pool, Quote, Route, build_fill
from sequencer.protocol.chain.genesis import Rollup, RollupKind
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.items.bundle import Bundle, Operation
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import check_item
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Address
from sequencer.sdk.builder import Account, sign_bundle
from sequencer.vm.builtin.amm import make_reserve_key
from tests.support.core.execution import ACCOUNTS, BALANCE, GENESIS, EngineHarness, make_leg

ROLLUPS = {"alpha": 1, "beta": 2, "gamma": 3}
ASSETS = ("A", "B", "C", "D")
TRADER, SOLVER, RIVAL = (Account(bytes([number]) * 32) for number in (1, 2, 3))
"""The keys of Alice, Bob and Carol, who start with `BALANCE` of every asset on every rollup."""
NOW = GENESIS.time_ms // 1_000


class Market:
    """Executes each bundle in its own block, with real signature checks and the default fees."""

    def __init__(self, pools: Sequence[Pool]) -> None:
        rollups = []
        for name, number in ROLLUPS.items():
            state = {make_balance_key(asset, account): BALANCE for asset in ASSETS for account in ACCOUNTS[:3]}
            for pool in pools:
                if pool.rollup == name:
                    first, second = pool.assets
                    state[make_reserve_key(first, second)] = pool.reserves[0]
                    state[make_reserve_key(second, first)] = pool.reserves[1]
            rollups.append(Rollup(number, name, "amm", RollupKind.EMBEDDED, tuple(sorted(state.items()))))
        self.genesis = replace(GENESIS, rollups=tuple(rollups), parameters=Parameters())
        self.harness = EngineHarness(self.genesis)

    def build_fill(self, fill: Route | Quote, timestamp: int = NOW) -> Bundle:
        """Return the trader's bundle for a route or quote, which allows no slippage."""
        return build_fill(self.genesis, TRADER.address, fill, fill.amount_out, 0, timestamp)

    def sign_fill(self, fill: Route | Quote) -> SignedBundle:
        """Return the result of `build_fill` with the trader's signature."""
        return sign_bundle(self.build_fill(fill), [TRADER])

    def submit(self, signed: SignedBundle) -> ItemResult:
        """Execute a block with one bundle, and return its result."""
        checked = check_item(signed.item_bytes, self.genesis.item_rules, verify_ed25519)
        return self.harness.execute_items([(signed.item_bytes, checked)]).results[0]

    def act(self, account: Account, rollup: str, operation: Operation) -> None:
        """Commit one operation."""
        leg = make_leg(ROLLUPS[rollup], operation, signer=account.address)
        (result,) = self.harness.execute(self.harness.make_bundle(leg, payer=account.address)).results
        assert result.status is Status.COMMIT, result

    def get_changes(self, account: Address) -> dict[Holding, int]:
        """Return the account's balances that have changed since the genesis, as differences."""
        changes = {}
        for name, number in ROLLUPS.items():
            for asset in ASSETS:
                balance = int(self.harness.get_balance(number, account, asset) or 0)
                if balance != BALANCE:
                    changes[Holding(name, asset)] = balance - BALANCE
        return changes
