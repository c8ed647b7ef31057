"""Borrow gold on one EVM chain, sell it on another and repay the loan, in one ordinary transaction.

The trader owns no tokens. She calls the contract `FlashSwap`, which takes gold from the first chain's pool before
paying for it, calls itself on the second chain to sell the gold there, and pays the first pool from the proceeds. She
then repeats the trade although the prices have met. That transaction cannot repay, so its sale is undone.

Run: `sequencer example flashswap`, or `python -m examples.flashswap http://127.0.0.1:8600`.
"""

from __future__ import annotations

import secrets
import sys
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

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

TRADER, ISSUER = derive_key(8), derive_key(9)
"""The private keys of the last two funded accounts."""
UNIT = 10**18
SUPPLY = 10**9 * UNIT
POOL_GOLD = 10_000 * UNIT
PRICES = (100, 110)
"""The initial dollars per unit of gold in the two pools."""
LOAN = 220 * UNIT
"""About the amount of gold that makes the prices meet."""
GAS = 1_000_000
"""With a gas limit, the client skips the estimate that would refuse the second trade."""
CANNOT_REPAY = "CannotRepay(uint256,uint256)(uint256,uint256)"


class Holdings(NamedTuple):
    """One token on one chain."""

    supply: int
    pool: int
    trader: int


@dataclass(frozen=True, slots=True)
class Market:
    """Contracts that have the same addresses on two chains. Gold is cheaper on the first."""

    evm: EvmClient
    chains: tuple[int, int]
    gold: bytes
    dollar: bytes
    pool: bytes
    flash_swap: bytes

    async def get_holdings(self, token: bytes) -> list[Holdings]:
        """Return a token's holdings on each chain."""
        holdings = []
        for chain in self.chains:
            owners = (self.pool, get_address(TRADER))
            balances = [await self.evm.read(chain, token, "balanceOf(address)(uint256)", each) for each in owners]
            holdings.append(Holdings(await self.evm.read(chain, token, "totalSupply()(uint256)"), *balances))
        return holdings

    async def report(self, log: Callable[[str], object]) -> tuple[list[Holdings], list[Holdings]]:
        """Log the prices and the trader's dollars, and return the holdings of gold and of dollars."""
        gold, dollars = await self.get_holdings(self.gold), await self.get_holdings(self.dollar)
        prices = [f"{dollars[i].pool / gold[i].pool:.2f} on {chain}" for i, chain in enumerate(self.chains)]
        log(f"  Gold costs {' and '.join(prices)}. The trader has {dollars[0].trader / UNIT:,.2f} dollars.")
        return gold, dollars

    async def trade(self, session: ExampleSession) -> tuple[Outcome, list[int]]:
        """Send the flash swap, and return its outcome and the chains on which it has a receipt."""
        data = encode_call("trade(uint256,uint256)", self.chains[1], LOAN)
        item = await self.evm.sign_transaction(Call(self.chains[0], self.flash_swap, data, key=TRADER, gas=GAS))
        await self.evm.submit(item)
        outcome = await self.evm.wait(item)
        # Verification needs only the proof and the light client, and raises an error if it fails.
        verify_proof(await self.evm.fetch_proof(item), self.evm.client.light, item.hashes)
        status = "succeeded" if outcome.is_committed else "reverted"
        session.log(f"  It {status} with {outcome.legs[0].gas_used:,} gas, and its proof was verified offline.")
        receipts = await self.evm.get_receipts(self.chains[0], item.id)
        for chain, receipt in receipts.items():
            session.log(f"    chain {chain}: {receipt['transactionHash']}, {len(receipt['logs'])} logs")
        return outcome, list(receipts)


async def deploy_market(evm: EvmClient, chains: tuple[int, int]) -> Market:
    """Deploy new contracts to both chains, so that earlier runs do not matter, and fund the pools."""
    salt = secrets.token_bytes(32)

    async def deploy(name: str, signature: str, *arguments: object) -> bytes:
        initcode = load_contract(name).bytecode + encode_call(signature, *arguments)
        await evm.send_bundle([Call(chain, CREATE2_DEPLOYER, salt + initcode, key=ISSUER) for chain in chains])
        return compute_create2_address(salt, initcode)

    issue = (get_address(ISSUER), SUPPLY, chains)
    gold, dollar = [
        await deploy("BridgedToken", "(string,string,address,uint256,uint256[])", name, name.upper(), *issue)
        for name in ("Gold", "Dollar")
    ]
    pool = await deploy("Pool", "(address,address)", gold, dollar)
    flash_swap = await deploy("FlashSwap", "(address,address,address)", pool, gold, dollar)
    calls = []
    for token, (near, far) in ((gold, (1, 1)), (dollar, PRICES)):
        local = encode_call("transfer(address,uint256)", pool, near * POOL_GOLD)
        remote = encode_call("transferCrossChain(uint256,address,uint256)", chains[1], pool, far * POOL_GOLD)
        calls += [Call(chains[0], token, data, key=ISSUER) for data in (local, remote)]
    await evm.send_bundle(calls)
    return Market(evm, chains, gold, dollar, pool, flash_swap)


def find_chains(evm: EvmClient) -> tuple[int, int]:
    """Return the ids of two chains that can call each other, or raise `LocalError`."""
    for rollup in evm.rollups:
        group = [each.chain_id for each in evm.rollups if each.call_group and each.call_group == rollup.call_group]
        if len(group) >= 2:
            return group[0], group[1]
    remedy = "start a network with `sequencer devnet --evm`"
    raise LocalError(f"this example needs two embedded EVM rollups in one call group; {remedy}")


async def run(session: ExampleSession) -> dict[str, object]:
    """Trade twice, and check the balances and supplies on both chains after each attempt."""
    log = session.log
    async with session.make_evm_client() as evm:
        first, second = chains = find_chains(evm)
        log(f"Deploying two tokens and a pool to the chains {first} and {second}.")
        market = await deploy_market(evm, chains)
        before = await market.report(log)
        log(f"\nOne transaction borrows {LOAN // UNIT} gold on {first}, sells it on {second}, and repays.")
        repaid, changed = await market.trade(session)
        gold, dollars = after = await market.report(log)
        log("\nThe same transaction again earns less than it owes.")
        unpaid, unchanged = await market.trade(session)
        is_debt = (error := unpaid.legs[0].output)[:4] == parse_signature(CANNOT_REPAY).selector
        if is_debt:
            proceeds, debt = decode_result(CANNOT_REPAY, error[4:])
            log(f"  The sale on {second} paid {proceeds / UNIT:,.2f} dollars, but the debt was {debt / UNIT:,.2f}.")
        is_undone = await market.report(log) == after
    profit = dollars[0].trader
    passed = repaid.is_committed and changed == [first, second] and profit > 0
    passed &= not any(each.trader for token in before for each in token)
    passed &= [each.pool for each in gold] == [POOL_GOLD - LOAN, POOL_GOLD + LOAN]
    passed &= all(sum(each.supply for each in token) == SUPPLY for token in after)
    passed &= not unpaid.is_committed and is_debt and is_undone and unchanged == [first]
    log(f"\nSupplies must stay equal, and a failure must move nothing. Check: {'passed' if passed else 'FAILED'}.")
    hashes = [to_hex(outcome.item.id) for outcome in (repaid, unpaid) if outcome.item]
    return {"passed": passed, "profit": str(profit), "transactions": hashes}


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
