"""Buy gold from a pool on one EVM chain and sell it to a pool on another, first without a bundle and then with one.

The trader holds both tokens on both chains, so nothing has to be bridged. She wants to end with as much gold as before
and more dollars. A rival sells gold on the second chain after she has signed, which makes her sale revert. If she sent
the two swaps separately, she is left with gold that she did not want. If she sent a bundle, she loses only gas.

Run: `sequencer example arbitrage`, or `python -m examples.arbitrage http://127.0.0.1:8600`.
"""

import sys
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass

from examples.session import ExampleSession, run_as_script, run_example
from sequencer.sdk import LocalError, Status
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import (
    Call,
    EvmClient,
    Outcome,
    SignedItem,
    derive_key,
    get_address,
    load_contract,
    verify_proof,
)

TRADER = derive_key(8)
RIVAL = derive_key(9)
"""The private keys of the last two funded accounts. The rival also deploys the contracts."""
UNIT = 10**18
POOL_GOLD = 10_000 * UNIT
LOW_PRICE = 100
HIGH_PRICE = 110
"""The initial dollars per unit of gold in the two pools."""
INVENTORY = 100_000 * UNIT
"""The trader's initial amount of each token on each chain."""
STAKE = 10_000 * UNIT
"""The dollars that she spends, which are also the least that she accepts for the gold."""
RIVAL_SALE = 1_000 * UNIT


@dataclass(frozen=True, slots=True)
class Market:
    """Two tokens and their pool on one chain."""

    evm: EvmClient
    rollup: str
    dollar: bytes
    gold: bytes
    pool: bytes

    def make_swap(self, key: bytes, token: bytes, amount: int, minimum: int) -> Call:
        """Return a call that sells `amount` of `token`, and reverts unless it yields `minimum` of the other."""
        data = encode_call("swap(address,uint256,uint256,address)", token, amount, minimum, get_address(key))
        return Call(self.rollup, self.pool, data, key=key)

    async def quote(self, token: bytes, amount: int) -> int:
        """Return what the pool would pay now for `amount` of `token`."""
        return int(await self.evm.read(self.rollup, self.pool, "getAmountOut(address,uint256)(uint256)", token, amount))

    async def get_balance(self, token: bytes, owner: bytes) -> int:
        return int(await self.evm.read(self.rollup, token, "balanceOf(address)(uint256)", owner))

    async def get_price(self) -> float:
        """Return the pool's dollars per unit of gold."""
        return await self.get_balance(self.dollar, self.pool) / await self.get_balance(self.gold, self.pool)


async def deploy_market(evm: EvmClient, rollup: str, price: int) -> Market:
    """Deploy new contracts, so that earlier runs do not matter, and fund the pool and the trader."""

    async def deploy(name: str, signature: str, *arguments: object) -> bytes:
        return await evm.deploy(rollup, load_contract(name).bytecode + encode_call(signature, *arguments), key=RIVAL)

    token_constructor = "(string,string,address,uint256)"
    supply = 10**9 * UNIT
    dollar = await deploy("Token", token_constructor, "Dollar", "DOLLAR", get_address(RIVAL), supply)
    gold = await deploy("Token", token_constructor, "Gold", "GOLD", get_address(RIVAL), supply)
    pool = await deploy("Pool", "(address,address)", dollar, gold)
    calls = []
    for token, reserve in ((dollar, price * POOL_GOLD), (gold, POOL_GOLD)):
        for recipient, amount in ((pool, reserve), (get_address(TRADER), INVENTORY)):
            calls.append(Call(rollup, token, encode_call("transfer(address,uint256)", recipient, amount), key=RIVAL))
        approval = encode_call("approve(address,uint256)", pool, 2**256 - 1)
        calls += [Call(rollup, token, approval, key=key) for key in (TRADER, RIVAL)]
    await evm.send_bundle(calls)
    return Market(evm, rollup, dollar, gold, pool)


@dataclass(frozen=True, slots=True)
class Attempt:
    """The outcome of each item that the trader sent, and the change in her tokens on both chains combined."""

    outcomes: tuple[Outcome, ...]
    dollars: int
    gold: int

    @property
    def commits(self) -> list[bool]:
        return [outcome.is_committed for outcome in self.outcomes]

    def to_json(self) -> dict[str, object]:
        items = [
            {
                "id": "0x" + outcome.item.id.hex(),
                "outcome": "COMMIT" if outcome.is_committed else "ABORT",
                "error": outcome.error,
            }
            for outcome in self.outcomes
            if outcome.item is not None
        ]
        return {"items": items, "dollars": str(self.dollars), "gold": str(self.gold)}


@dataclass(frozen=True, slots=True)
class Arbitrage:
    """The trade between a market in which gold is cheap and one in which it is expensive."""

    session: ExampleSession
    evm: EvmClient
    cheap: Market
    expensive: Market

    async def attempt(self, *, is_bundled: bool, is_contested: bool) -> Attempt:
        """Sign both swaps at the current prices and send them. If `is_contested`, the rival trades in between."""
        dollars_before, gold_before = await self._get_holdings()
        quoted_gold = await self.cheap.quote(self.cheap.dollar, STAKE)
        purchase = self.cheap.make_swap(TRADER, self.cheap.dollar, amount=STAKE, minimum=quoted_gold)
        sale = self.expensive.make_swap(TRADER, self.expensive.gold, amount=quoted_gold, minimum=STAKE)
        if is_bundled:
            items = {"bundle": await self.evm.sign_bundle([purchase, sale])}
        else:
            items = {
                f"purchase on {self.cheap.rollup}": await self.evm.sign_transaction(purchase),
                f"sale on {self.expensive.rollup}": await self.evm.sign_transaction(sale),
            }
        async with self._lower_price() if is_contested else nullcontext():
            outcomes = [await self._send(name, item) for name, item in items.items()]
        dollars_after, gold_after = await self._get_holdings()
        result = Attempt(tuple(outcomes), dollars=dollars_after - dollars_before, gold=gold_after - gold_before)
        self.session.log(f"  Her result: {result.dollars / UNIT:+,.2f} dollars and {result.gold / UNIT:+,.2f} gold.")
        return result

    async def _send(self, name: str, item: SignedItem) -> Outcome:
        await self.evm.submit(item)
        outcome = await self.evm.wait(item)
        # Verification needs only the proof and the light client, and raises an error if it fails.
        proof = await self.evm.fetch_proof(item)
        receipt = verify_proof(proof, self.evm.client.light, item.hashes)
        status = "committed" if receipt.status is Status.COMMIT else f"aborted by {outcome.error}"
        self.session.log(f"  {name}: {status}")
        self.session.log(f"    0x{item.id.hex()}, proof of {len(proof):,} bytes verified offline")
        return outcome

    @asynccontextmanager
    async def _lower_price(self) -> AsyncIterator[None]:
        """Let the rival sell gold, and buy it back afterwards so that the next attempt finds the same opportunity."""
        market = self.expensive
        proceeds = await market.quote(market.gold, RIVAL_SALE)
        await self.evm.transact(market.make_swap(RIVAL, market.gold, RIVAL_SALE, proceeds))
        self.session.log(f"  A rival sells first, and gold falls to {await market.get_price():.2f} on {market.rollup}.")
        yield
        await self.evm.transact(market.make_swap(RIVAL, market.dollar, proceeds, 0))

    async def _get_holdings(self) -> tuple[int, int]:
        """Return the trader's dollars and gold on both chains combined."""
        trader = get_address(TRADER)
        dollars = 0
        gold = 0
        for market in (self.cheap, self.expensive):
            dollars += await market.get_balance(market.dollar, trader)
            gold += await market.get_balance(market.gold, trader)
        return dollars, gold


async def run(session: ExampleSession) -> dict[str, object]:
    """Attempt the trade three times, and check the trader's balances after each."""
    genesis = session.client.genesis
    log = session.log
    rollups = [rollup.name for rollup in genesis.rollups if rollup.is_embedded_evm]
    if len(rollups) < 2:
        raise LocalError("this example needs two embedded EVM rollups; start a network with `sequencer devnet --evm`")
    async with session.make_evm_client() as evm:
        log(f"Deploying pools in which gold costs {LOW_PRICE} on {rollups[0]} and {HIGH_PRICE} on {rollups[1]}.")
        cheap = await deploy_market(evm, rollups[0], LOW_PRICE)
        expensive = await deploy_market(evm, rollups[1], HIGH_PRICE)
        arbitrage = Arbitrage(session, evm, cheap, expensive)
        log("\nThe trader signs a purchase and a sale, and sends them separately.")
        separate = await arbitrage.attempt(is_bundled=False, is_contested=True)
        log("\nThe price recovers. She signs the same trade as one bundle.")
        aborted = await arbitrage.attempt(is_bundled=True, is_contested=True)
        log("\nThe price recovers again. She sends another bundle, and nobody is faster.")
        committed = await arbitrage.attempt(is_bundled=True, is_contested=False)
    passed = separate.commits == [True, False] and separate.dollars == -STAKE and separate.gold > 0
    passed &= aborted.commits == [False] and aborted.dollars == aborted.gold == 0
    passed &= committed.commits == [True] and committed.dollars > 0 and committed.gold == 0
    log(f"\nOnly the separate swaps may leave her with unwanted gold. Check: {'passed' if passed else 'FAILED'}.")
    attempts = {"separate": separate, "aborted": aborted, "committed": committed}
    return {"passed": passed} | {name: attempt.to_json() for name, attempt in attempts.items()}


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
