"""Trade gold on one EVM chain for dollars on another, through limit orders whose makers are offline.

Run: `sequencer example orderbook`, or `python -m examples.orderbook http://127.0.0.1:8600`.
"""

import secrets
import sys
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import trio

from examples.markets.book import Book
from examples.markets.exchange import Asset, Exchange, Fill, SignedOrder
from examples.markets.matcher import Matcher
from examples.markets.matcher_server import GET_ORDERS, SUBMIT_ORDER, MatcherServer
from examples.reporting import Log
from examples.session import ExampleSession, find_error, get_two_chains, run_as_script, run_example
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, EvmClient, derive_key, get_address, load_contract
from sequencer.sdk.rpc import Endpoint, NoParams


@dataclass(frozen=True, slots=True)
class Offer:
    """Whole units of gold, and a limit price in dollars per unit."""

    units: int
    price: int


@dataclass(frozen=True, slots=True)
class Balances:
    """What one participant has, in base units."""

    gold: int
    dollars: int


MATCHER_KEY = derive_key(9)
KEYS = {
    "Alice": derive_key(5),
    "Bob": derive_key(6),
    "Carol": derive_key(7),
    "Dave": derive_key(8),
    "The matcher": MATCHER_KEY,
}
UNIT = 10**18
"""The base units in one token."""
DAY_SECONDS = 86_400
ASKS = {"Alice": Offer(units=10, price=101), "Bob": Offer(units=5, price=100), "Carol": Offer(units=5, price=99)}
BID = Offer(units=12, price=102)
EXPECTED_MATCHES = 2
"""Dave buys 5 units from Bob and 7 from Alice."""
EXPECTED_BALANCES = {
    "Alice": Balances(gold=3 * UNIT, dollars=707 * UNIT),
    "Bob": Balances(gold=0, dollars=500 * UNIT),
    "Carol": Balances(gold=5 * UNIT, dollars=0),
    "Dave": Balances(gold=12 * UNIT, dollars=0),
    "The matcher": Balances(gold=0, dollars=17 * UNIT),  # It keeps the difference between the limit prices.
}


async def deploy_asset(evm: EvmClient, exchange: Exchange, chain: int, name: str, holders: Mapping[str, int]) -> Asset:
    """Deploy the exchange and a token on one chain. Each holder receives whole units and approves them."""
    key = KEYS["Alice"]
    await evm.transact(exchange.make_deployment(chain, key=key))
    supply = sum(holders.values()) * UNIT
    arguments = encode_call("(string,string,address,uint256)", name, name.upper(), get_address(key), supply)
    token = await evm.deploy(chain, load_contract("Token").bytecode + arguments, key=key)
    asset = Asset(chain, token)
    calls = []
    for holder, units in holders.items():
        data = encode_call("transfer(address,uint256)", get_address(KEYS[holder]), units * UNIT)
        calls.append(Call(chain, token, data, key=key))
        calls.append(exchange.make_approval(asset, units * UNIT, key=KEYS[holder]))
    await evm.send_bundle(calls)
    return asset


def sign_orders(exchange: Exchange, gold: Asset, dollar: Asset, expiry: int, log: Log) -> dict[str, SignedOrder]:
    """Sign the three asks and Dave's bid, and return them by the name of their maker."""
    orders = {}
    for name, ask in ASKS.items():
        log(f"  {name} sells {ask.units} gold at {ask.price}.")
        orders[name] = exchange.sign_order(
            sold=gold,
            sell_amount=ask.units * UNIT,
            bought=dollar,
            buy_amount=ask.units * ask.price * UNIT,
            expiry=expiry,
            key=KEYS[name],
        )
    log(f"  Dave buys {BID.units} gold at {BID.price}.")
    orders["Dave"] = exchange.sign_order(
        sold=dollar,
        sell_amount=BID.units * BID.price * UNIT,
        bought=gold,
        buy_amount=BID.units * UNIT,
        expiry=expiry,
        key=KEYS["Dave"],
    )
    return orders


async def try_to_underpay(evm: EvmClient, exchange: Exchange, orders: Mapping[str, SignedOrder]) -> str:
    """Match all of Alice's gold with one of Dave's dollars. Return the error, or an empty string if that commits."""
    all_gold = Fill(orders["Alice"], amount=ASKS["Alice"].units * UNIT)
    one_dollar = Fill(orders["Dave"], amount=UNIT)
    return await find_error(evm, [exchange.make_match(all_gold, one_dollar, key=MATCHER_KEY)])


async def settle_matches(evm: EvmClient, matcher: Matcher, log: Log) -> int:
    """Run the matcher until no prices cross, and return the number of transactions that it has sent."""
    log("\nThe matcher owns neither token. It drops Carol's order, and settles each match in one transaction.")
    chain = matcher.book.base.chain
    nonce_before = await evm.get_nonce(chain, get_address(MATCHER_KEY))
    while await matcher.step():
        pass
    nonce_after = await evm.get_nonce(chain, get_address(MATCHER_KEY))
    return nonce_after - nonce_before


async def report_balances(evm: EvmClient, gold: Asset, dollar: Asset, log: Log) -> dict[str, Balances]:
    """Log and return the balances of every participant, by name."""
    balances = {}
    for name, key in KEYS.items():
        owner = get_address(key)
        balances[name] = Balances(
            gold=await evm.read(gold.chain, gold.token, "balanceOf(address)(uint256)", owner),
            dollars=await evm.read(dollar.chain, dollar.token, "balanceOf(address)(uint256)", owner),
        )
        log(f"  {name} has {balances[name].gold / UNIT:g} gold and {balances[name].dollars / UNIT:g} dollars.")
    return balances


async def run(session: ExampleSession) -> dict[str, object]:
    """Submit four orders, of which one loses its funds, match them, and check everyone's balances on both chains."""
    log = session.log
    async with session.make_evm_client() as evm:
        gold_rollup, dollar_rollup = get_two_chains(evm)
        log(f"Deploying an exchange, gold on {gold_rollup.name} and dollars on {dollar_rollup.name}.")
        exchange = Exchange(salt=secrets.token_bytes(32))
        gold_holders = {name: ask.units for name, ask in ASKS.items()}
        gold = await deploy_asset(evm, exchange, gold_rollup.chain_id, "Gold", gold_holders)
        dollar = await deploy_asset(evm, exchange, dollar_rollup.chain_id, "Dollar", {"Dave": BID.units * BID.price})

        log("\nThe makers sign orders, send them to the matcher's server and go offline.")
        latest_block = await evm.request(gold.chain, "eth_getBlockByNumber", "latest", False)
        expiry = int(latest_block["timestamp"], 16) + DAY_SECONDS
        orders = sign_orders(exchange, gold, dollar, expiry, log)

        matcher = Matcher(evm, exchange, Book(base=gold, quote=dollar, lot=UNIT), MATCHER_KEY)
        async with trio.open_nursery() as nursery:
            url = await MatcherServer(matcher).start(nursery)
            async with Endpoint(url) as server:
                for signed in orders.values():
                    await server.request(SUBMIT_ORDER, signed)
                log("Carol has the best price, but she revokes her allowance.")
                await evm.transact(exchange.make_approval(gold, amount=0, key=KEYS["Carol"]))

                log("\nA dishonest matcher tries to give Alice one dollar for her gold.")
                error = await try_to_underpay(evm, exchange, orders)
                log(f"  {error or 'committed'}")

                transaction_count = await settle_matches(evm, matcher, log)
                open_orders = await server.request(GET_ORDERS, NoParams())
            nursery.cancel_scope.cancel()

        balances = await report_balances(evm, gold, dollar, log)

    passed = (
        balances == EXPECTED_BALANCES
        and open_orders.asks == [orders["Alice"]]
        and not open_orders.bids
        and transaction_count == EXPECTED_MATCHES
        and "below a limit price" in error
    )
    log(f"Check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "matches": transaction_count, "error": error}


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
