"""A client for the `Margin` contract, which lends on one EVM rollup against collateral on several.

`Market` builds the calls of each operation, and `MarginClient` sends and reads. Chains are EIP-155 ids, amounts are in
the tokens' base units, and a price is the debt that 10**18 base units of collateral are worth. See
examples/README.md.
"""

from collections.abc import Mapping
from dataclasses import dataclass

from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import (
    CREATE2_DEPLOYER,
    Call,
    EvmClient,
    Outcome,
    compute_create2_address,
    get_address,
    load_contract,
)

LIQUIDATION_GAS = 3_000_000
"""The limit for the worst case. A borrower could make an estimate too low by changing a position after the simulation.

A liquidation takes eight accounts, and then more for as long as its gas lasts.
"""


@dataclass(frozen=True, slots=True)
class Market:
    """The terms of a market, which determine its address. The `make_` methods return calls that a bundle can join."""

    lender: bytes
    oracle: bytes
    home_chain: int
    debt_token: bytes
    min_debt: int
    max_price_age: int
    """In seconds."""
    collateral_tokens: Mapping[int, bytes]
    """The token on each of up to four chains, in the order in which a liquidation takes from them."""
    salt: bytes = bytes(32)

    @property
    def initcode(self) -> bytes:
        return load_contract("Margin").bytecode + encode_call(
            "(address,address,uint256,address,uint256,uint256,uint256[],address[])",
            self.lender,
            self.oracle,
            self.home_chain,
            self.debt_token,
            self.min_debt,
            self.max_price_age,
            list(self.collateral_tokens),
            list(self.collateral_tokens.values()),
        )

    @property
    def address(self) -> bytes:
        """The contract's address on every chain."""
        return compute_create2_address(self.salt, self.initcode)

    def make_deployment(self, *, key: bytes) -> list[Call]:
        """Create the contract on all its chains. For more than three, send the legs separately to fit the gas cap."""
        chains = dict.fromkeys((self.home_chain, *self.collateral_tokens))
        return [Call(chain, CREATE2_DEPLOYER, self.salt + self.initcode, key=key) for chain in chains]

    def make_pledge(self, chain: int, amount: int, *, key: bytes, account: bytes | None = None) -> list[Call]:
        """Approve and pledge the sender's tokens for `account`, which defaults to the sender."""
        return [
            self._make_approval(chain, self.collateral_tokens[chain], amount, key),
            self._make_call(chain, key, "pledge(address,uint112)", account or get_address(key), amount),
        ]

    def make_release(self, chain: int, amount: int, *, key: bytes) -> list[Call]:
        """Return collateral to the sender. Any debt must keep 150% cover at a fresh price."""
        return [self._make_call(self.home_chain, key, "release(uint256,uint112)", chain, amount)]

    def make_credit_limit(self, amount: int, *, key: bytes) -> list[Call]:
        """Let borrowers draw `amount` from the lender, who must be the sender. Repayments do not restore the limit."""
        return [self._make_approval(self.home_chain, self.debt_token, amount, key)]

    def make_borrow(self, amount: int, *, key: bytes) -> list[Call]:
        """Borrow from the lender. The whole debt needs 150% cover at a fresh price."""
        return [self._make_call(self.home_chain, key, "borrow(uint112)", amount)]

    def make_repay(self, amount: int, *, key: bytes) -> list[Call]:
        """Approve and repay up to `amount`. What remains must be zero or at least `min_debt`."""
        return [
            self._make_approval(self.home_chain, self.debt_token, amount, key),
            self._make_call(self.home_chain, key, "repay(uint112)", amount),
        ]

    def make_price_update(self, price: int, time: int, *, key: bytes, gas: int = LIQUIDATION_GAS) -> list[Call]:
        """Set the price that the oracle observed at the Unix `time`, and liquidate as many accounts as `gas` allows."""
        return [self._make_call(self.home_chain, key, "setPrice(uint112,uint64)", price, time, gas=gas)]

    def make_liquidation(self, *, key: bytes, gas: int = LIQUIDATION_GAS) -> list[Call]:
        """Liquidate as many accounts as `gas` allows, at the current price. Anyone may send this."""
        return [self._make_call(self.home_chain, key, "liquidate()", gas=gas)]

    def make_collection(self, *, key: bytes) -> list[Call]:
        """Pay the seized collateral to the lender on every chain. Anyone may send this."""
        return [self._make_call(self.home_chain, key, "collect(uint256)", chain) for chain in self.collateral_tokens]

    def _make_approval(self, chain: int, token: bytes, amount: int, key: bytes) -> Call:
        return Call(chain, token, encode_call("approve(address,uint256)", self.address, amount), key=key)

    def _make_call(self, chain: int, key: bytes, signature: str, *arguments: object, gas: int | None = None) -> Call:
        return Call(chain, self.address, encode_call(signature, *arguments), key=key, gas=gas)


@dataclass(frozen=True, slots=True)
class Position:
    """An account's debt, and its collateral by chain id."""

    debt: int
    collateral: Mapping[int, int]


@dataclass(frozen=True, slots=True)
class MarginClient:
    """Reads a deployed market and publishes its prices. Reads are the node's report and are not proven."""

    evm: EvmClient
    market: Market

    async def get_position(self, account: bytes) -> Position:
        """Read an account's debt and collateral from the home chain."""
        home = self.market.home_chain
        address = self.market.address
        _, debt, _ = await self.evm.read(home, address, "positions(address)(uint112,uint112,uint32)", account)
        collateral = {
            chain: await self.evm.read(home, address, "pledged(address,uint256)(uint256)", account, chain)
            for chain in self.market.collateral_tokens
        }
        return Position(debt, collateral)

    async def publish_price(
        self, price: int, *, key: bytes, time: int | None = None, gas: int = LIQUIDATION_GAS
    ) -> list[Outcome]:
        """Set the price, and send further liquidations until no account is below 120% cover.

        `time` is the Unix time of the observation, and defaults to the current time of the home chain. `gas` limits
        each transaction. Returns the outcome of each.

        Raises:
            RevertedError: A transaction failed, for example because the price became stale. Earlier ones remain in
                effect, and the next price continues their work.
        """
        market = self.market
        if time is None:
            time = await self._fetch_time()
        (price_update,) = market.make_price_update(price, time, key=key, gas=gas)
        outcomes = [await self.evm.transact(price_update)]
        while await self.evm.read(market.home_chain, market.address, "needsLiquidation()(bool)"):
            (liquidation,) = market.make_liquidation(key=key, gas=gas)
            outcomes.append(await self.evm.transact(liquidation))
        return outcomes

    async def _fetch_time(self) -> int:
        """Return the current Unix time of the home chain."""
        latest_block = await self.evm.request(self.market.home_chain, "eth_getBlockByNumber", "latest", False)
        # An idle development chain has no recent block, so the pending one is asked too.
        call = {"data": "0x425f5260205ff3"}  # This creation code returns the timestamp of its block.
        pending_timestamp = await self.evm.request(self.market.home_chain, "eth_call", call, "pending")
        # One second allows for differences between the validators' clocks.
        return max(int(latest_block["timestamp"], 16), int(pending_timestamp, 16) - 1)
