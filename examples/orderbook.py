"""Trade gold on one EVM chain for dollars on another, through limit orders whose makers are offline.

Run: `sequencer example orderbook`, or `python -m examples.orderbook http://127.0.0.1:8600`.
"""

from __future__ import annotations

import secrets
import sys
from collections.abc import Mapping, Sequence

import trio

from examples.markets.book import Book
from examples.markets.exchange import Asset, Exchange, Fill
from examples.markets.matcher import Matcher
from examples.markets.matcher_server import GET_ORDERS, SUBMIT_ORDER, MatcherServer
from examples.session import ExampleSession, find_error, get_two_chains, run_as_script, run_example
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, EvmClient, derive_key, get_address, load_contract
from sequencer.sdk.rpc import Endpoint, NoParams

KEYS = {name: derive_key(index) for index, name in enumerate(("Alice", "Bob", "Carol", "Dave", "The matcher"), 5)}
UNIT, DAY_SECONDS = 10**18, 86_400
ASKS = {"Alice": (10, 101), "Bob": (5, 100), "Carol": (5, 99)}
BID = (12, 102)
"""Units of gold, and dollars per unit."""
EXPECTED = {"Alice": (3, 707), "Bob": (0, 500), "Carol": (5, 0), "Dave": (12, 0), "The matcher": (0, 17)}
"""Everyone's gold and dollars after Dave has bought 5 from Bob and 7 from Alice."""


async def deploy_asset(evm: EvmClient, exchange: Exchange, chain: int, name: str, holders: Mapping[str, int]) -> Asset:
    """Deploy the exchange and a token on one chain. Each holder receives whole units and approves them."""
    key = KEYS["Alice"]
    await evm.transact(exchange.make_deployment(chain, key=key))
    supply = sum(holders.values()) * UNIT
    arguments = encode_call("(string,string,address,uint256)", name, name.upper(), get_address(key), supply)
    asset, calls = Asset(chain, await evm.deploy(chain, load_contract("Token").bytecode + arguments, key=key)), []
    for holder, units in holders.items():
        data = encode_call("transfer(address,uint256)", get_address(KEYS[holder]), units * UNIT)
        calls += [Call(*asset, data, key=key), exchange.make_approval(asset, units * UNIT, key=KEYS[holder])]
    await evm.send_bundle(calls)
    return asset


async def run(session: ExampleSession) -> dict[str, object]:
    """Submit four orders, of which one loses its funds, match them, and check everyone's balances on both chains."""
    log, matcher_key = session.log, KEYS["The matcher"]
    async with session.make_evm_client() as evm:
        (first, first_name), (second, second_name) = get_two_chains(evm)
        log(f"Deploying an exchange, gold on {first_name} and dollars on {second_name}.")
        exchange = Exchange(secrets.token_bytes(32))
        gold = await deploy_asset(evm, exchange, first, "Gold", {name: units for name, (units, _) in ASKS.items()})
        dollar = await deploy_asset(evm, exchange, second, "Dollar", {"Dave": BID[0] * BID[1]})
        expiry = int((await evm.request(first, "eth_getBlockByNumber", "latest", False))["timestamp"], 16) + DAY_SECONDS

        log("\nThe makers sign orders, send them to the matcher's server and go offline.")
        orders = {}
        for name, (units, price) in ASKS.items():
            log(f"  {name} sells {units} gold at {price}.")
            amount = units * UNIT
            orders[name] = exchange.sign_order(gold, amount, dollar, amount * price, expiry=expiry, key=KEYS[name])
        log(f"  Dave buys {BID[0]} gold at {BID[1]}.")
        amount = BID[0] * UNIT
        orders["Dave"] = exchange.sign_order(dollar, amount * BID[1], gold, amount, expiry=expiry, key=KEYS["Dave"])

        matcher = Matcher(evm, exchange, Book(gold, dollar, lot=UNIT), matcher_key)
        async with trio.open_nursery() as nursery, Endpoint(await MatcherServer(matcher).start(nursery)) as server:
            for signed in orders.values():
                await server.request(SUBMIT_ORDER, signed)
            log("Carol has the best price, but she revokes her allowance.")
            await evm.transact(exchange.make_approval(gold, 0, key=KEYS["Carol"]))

            log("\nA dishonest matcher tries to give Alice one dollar for her gold.")
            theft = exchange.make_match(Fill(orders["Alice"], 10 * UNIT), Fill(orders["Dave"], UNIT), key=matcher_key)
            error = await find_error(evm, [theft])
            log(f"  {error or 'committed'}")

            log("\nThe matcher owns neither token. It drops Carol's order, and settles each match in one transaction.")
            nonce = await evm.get_nonce(first, get_address(matcher_key))
            while await matcher.step():
                pass
            transactions = await evm.get_nonce(first, get_address(matcher_key)) - nonce
            remaining = await server.request(GET_ORDERS, NoParams())
            nursery.cancel_scope.cancel()

        balances = {}
        for name, key in KEYS.items():
            owner = get_address(key)
            balances[name] = [await evm.read(*each, "balanceOf(address)(uint256)", owner) for each in (gold, dollar)]
            log(f"  {name} has {balances[name][0] / UNIT:g} gold and {balances[name][1] / UNIT:g} dollars.")

    passed = balances == {name: [each * UNIT for each in units] for name, units in EXPECTED.items()}
    passed &= (remaining.asks, remaining.bids) == ([orders["Alice"]], [])
    passed &= transactions == 2 and "below a limit price" in error
    log(f"Check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "matches": transactions, "error": error}


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
