"""Borrow gold on one EVM chain, sell it on another and repay the loan, in one ordinary transaction.

The trader owns no tokens. She calls the contract `FlashSwap`, which takes gold from the first chain's pool before
paying for it, calls itself on the second chain to sell the gold there, and pays the first pool from the proceeds. She
then repeats the trade although the prices have met. That transaction cannot repay, so its sale is undone.

Run: `sequencer example flashswap`, or `python -m examples.flashswap http://127.0.0.1:8600`.
"""

import secrets
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from examples.reporting import Log
from examples.session import ExampleSession, run_as_script, run_example
from sequencer.sdk import LocalError
from sequencer.sdk.abi import decode_result, encode_call, parse_signature
from sequencer.sdk.evm import (
    CREATE2_DEPLOYER,
    Call,
    EvmClient,
    Outcome,
    compute_create2_address,
    derive_key,
    get_address,
    load_contract,
    verify_proof,
)
from sequencer.sdk.rpc import to_hex

TRADER_KEY = derive_key(8)
ISSUER_KEY = derive_key(9)
UNIT = 10**18
"""The base units in one token."""
SUPPLY = 10**9 * UNIT
POOL_GOLD = 10_000 * UNIT
HOME_PRICE = 100
"""The initial dollars per unit of gold in the pool that lends."""
REMOTE_PRICE = 110
LOAN = 220 * UNIT
"""About the amount of gold that makes the prices meet."""
GAS = 1_000_000
"""With a gas limit, the client skips the estimate that would refuse the second trade."""
CANNOT_REPAY = "CannotRepay(uint256,uint256)(uint256,uint256)"
"""The contract's error, which has the proceeds of the sale and the debt."""
SELECTOR_BYTES = 4


@dataclass(frozen=True, slots=True)
class Holdings:
    """The supply of one token on one chain, and how much of it the pool and the trader have."""

    supply: int
    pool: int
    trader: int


@dataclass(frozen=True, slots=True)
class MarketState:
    """The holdings of both tokens on both chains."""

    home_gold: Holdings
    remote_gold: Holdings
    home_dollars: Holdings
    remote_dollars: Holdings

    @property
    def trader_has_tokens(self) -> bool:
        all_holdings = (self.home_gold, self.remote_gold, self.home_dollars, self.remote_dollars)
        return any(holdings.trader for holdings in all_holdings)

    @property
    def has_loan_moved(self) -> bool:
        """Whether exactly the borrowed gold has gone from one pool to the other."""
        return self.home_gold.pool == POOL_GOLD - LOAN and self.remote_gold.pool == POOL_GOLD + LOAN

    @property
    def is_supply_conserved(self) -> bool:
        gold_supply = self.home_gold.supply + self.remote_gold.supply
        dollar_supply = self.home_dollars.supply + self.remote_dollars.supply
        return gold_supply == dollar_supply == SUPPLY


@dataclass(frozen=True, slots=True)
class Trade:
    """The result of one flash swap."""

    transaction_hash: bytes
    outcome: Outcome
    chains: list[int]
    """The chains on which the transaction has a receipt."""


@dataclass(frozen=True, slots=True)
class Market:
    """Contracts that have the same addresses on two chains."""

    evm: EvmClient
    home: int
    """The id of the chain on which the trader borrows gold, because it is cheaper there."""
    remote: int
    """The id of the chain on which she sells it."""
    gold: bytes
    dollar: bytes
    pool: bytes
    flash_swap: bytes

    async def get_holdings(self, chain: int, token: bytes) -> Holdings:
        """Read a token's holdings on one chain."""
        return Holdings(
            pool=await self.evm.read(chain, token, "balanceOf(address)(uint256)", self.pool),
            trader=await self.evm.read(chain, token, "balanceOf(address)(uint256)", get_address(TRADER_KEY)),
            supply=await self.evm.read(chain, token, "totalSupply()(uint256)"),
        )

    async def report(self, log: Log) -> MarketState:
        """Read and return the market's state, and log its prices and the trader's dollars."""
        state = MarketState(
            home_gold=await self.get_holdings(self.home, self.gold),
            remote_gold=await self.get_holdings(self.remote, self.gold),
            home_dollars=await self.get_holdings(self.home, self.dollar),
            remote_dollars=await self.get_holdings(self.remote, self.dollar),
        )
        home_price = state.home_dollars.pool / state.home_gold.pool
        remote_price = state.remote_dollars.pool / state.remote_gold.pool
        log(
            f"  Gold costs {home_price:.2f} on {self.home} and {remote_price:.2f} on {self.remote}."
            f" The trader has {state.home_dollars.trader / UNIT:,.2f} dollars."
        )
        return state

    async def trade(self, log: Log) -> Trade:
        """Send the flash swap, verify its proof and return its result, whether it succeeds or reverts."""
        data = encode_call("trade(uint256,uint256)", self.remote, LOAN)
        item = await self.evm.sign_transaction(Call(self.home, self.flash_swap, data, key=TRADER_KEY, gas=GAS))
        await self.evm.submit(item)
        outcome = await self.evm.wait(item)

        proof = await self.evm.fetch_proof(item)
        # Verification needs only the proof and the light client, and raises an error if it fails.
        verify_proof(proof, self.evm.client.light, item.hashes)
        status = "succeeded" if outcome.is_committed else "reverted"
        log(f"  It {status} with {outcome.legs[0].gas_used:,} gas, and its proof was verified offline.")

        receipts = await self.evm.get_receipts(self.home, item.id)
        for chain, receipt in receipts.items():
            log(f"    chain {chain}: {receipt['transactionHash']}, {len(receipt['logs'])} logs")
        return Trade(transaction_hash=item.id, outcome=outcome, chains=list(receipts))


async def deploy_market(evm: EvmClient, home: int, remote: int) -> Market:
    """Deploy new contracts to both chains, so that earlier runs do not matter, and fund the pools."""
    chains = (home, remote)
    salt = secrets.token_bytes(32)

    async def deploy(name: str, constructor: str, *arguments: object) -> bytes:
        initcode = load_contract(name).bytecode + encode_call(constructor, *arguments)
        await evm.send_bundle([Call(chain, CREATE2_DEPLOYER, salt + initcode, key=ISSUER_KEY) for chain in chains])
        return compute_create2_address(salt, initcode)

    issuer = get_address(ISSUER_KEY)
    token_constructor = "(string,string,address,uint256,uint256[])"
    gold = await deploy("BridgedToken", token_constructor, "Gold", "GOLD", issuer, SUPPLY, chains)
    dollar = await deploy("BridgedToken", token_constructor, "Dollar", "DOLLAR", issuer, SUPPLY, chains)
    pool = await deploy("Pool", "(address,address)", gold, dollar)
    flash_swap = await deploy("FlashSwap", "(address,address,address)", pool, gold, dollar)

    def make_funding(token: bytes, *, home_amount: int, remote_amount: int) -> list[Call]:
        to_home = encode_call("transfer(address,uint256)", pool, home_amount)
        to_remote = encode_call("transferCrossChain(uint256,address,uint256)", remote, pool, remote_amount)
        return [Call(home, token, to_home, key=ISSUER_KEY), Call(home, token, to_remote, key=ISSUER_KEY)]

    await evm.send_bundle(
        make_funding(gold, home_amount=POOL_GOLD, remote_amount=POOL_GOLD)
        + make_funding(dollar, home_amount=HOME_PRICE * POOL_GOLD, remote_amount=REMOTE_PRICE * POOL_GOLD)
    )
    return Market(evm=evm, home=home, remote=remote, gold=gold, dollar=dollar, pool=pool, flash_swap=flash_swap)


def find_chains(evm: EvmClient) -> tuple[int, int]:
    """Return the ids of two chains that can call each other, or raise `LocalError`."""
    for rollup in evm.rollups:
        if not rollup.call_group:
            continue
        group = [member.chain_id for member in evm.rollups if member.call_group == rollup.call_group]
        if len(group) >= 2:
            return group[0], group[1]
    remedy = "start a network with `sequencer devnet --evm`"
    raise LocalError(f"this example needs two embedded EVM rollups in one call group; {remedy}")


def report_debt(trade: Trade, remote: int, log: Log) -> bool:
    """Return whether a trade has reverted because it could not repay. If so, log its proceeds and its debt."""
    revert_data = trade.outcome.legs[0].output
    if trade.outcome.is_committed or revert_data[:SELECTOR_BYTES] != parse_signature(CANNOT_REPAY).selector:
        return False
    proceeds, debt = decode_result(CANNOT_REPAY, revert_data[SELECTOR_BYTES:])
    log(f"  The sale on {remote} paid {proceeds / UNIT:,.2f} dollars, but the debt was {debt / UNIT:,.2f}.")
    return True


async def run(session: ExampleSession) -> dict[str, object]:
    """Trade twice, and check the balances and supplies on both chains after each attempt."""
    log = session.log
    async with session.make_evm_client() as evm:
        home, remote = find_chains(evm)
        log(f"Deploying two tokens and a pool to the chains {home} and {remote}.")
        market = await deploy_market(evm, home, remote)
        before = await market.report(log)

        log(f"\nOne transaction borrows {LOAN // UNIT} gold on {home}, sells it on {remote}, and repays.")
        first = await market.trade(log)
        after_first = await market.report(log)

        log("\nThe same transaction again earns less than it owes.")
        second = await market.trade(log)
        could_not_repay = report_debt(second, remote, log)
        after_second = await market.report(log)

    profit = after_first.home_dollars.trader
    is_traded = first.outcome.is_committed and first.chains == [home, remote] and after_first.has_loan_moved
    is_profitable = not before.trader_has_tokens and profit > 0
    is_undone = could_not_repay and second.chains == [home] and after_second == after_first
    passed = is_traded and is_profitable and after_first.is_supply_conserved and is_undone
    log(f"\nSupplies must stay equal, and a failure must move nothing. Check: {'passed' if passed else 'FAILED'}.")
    hashes = [to_hex(first.transaction_hash), to_hex(second.transaction_hash)]
    return {"passed": passed, "profit": str(profit), "transactions": hashes}


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
