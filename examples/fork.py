"""Fork two chains on which gold has different prices, and take the arbitrage in one transaction.

A first devnet stands in for two live chains, and gets the market of the example `flashswap`. A second devnet forks both
chains through their Ethereum endpoints, as it would fork public ones. The trade changes only the forks.

Run: `sequencer example fork`, or `python -m examples.fork`.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable
from dataclasses import replace
from functools import partial

import trio

from examples.flashswap import LOAN, POOL_GOLD, TRADER, UNIT, Market, deploy_market, find_chains
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, EvmClient
from sequencer.testing import Devnet

ROLLUPS = "evm-a:evm,evm-b:evm"


async def deploy(url: str) -> Market:
    """Deploy the market to the upstream chains."""
    async with EvmClient(url) as evm:
        return await deploy_market(evm, find_chains(evm))


async def trade(market: Market, upstream_url: str, fork_url: str, log: Callable[[str], object]) -> dict[str, object]:
    """Trade on the forks, and check the balances there and on the upstream chains."""
    async with EvmClient(upstream_url) as upstream, EvmClient(fork_url) as evm:
        forked, (first, second) = replace(market, evm=evm), market.chains
        before = await forked.report(log)
        log(f"\nOne transaction borrows {LOAN // UNIT} gold on the fork of {first}, and sells it on that of {second}.")
        data = encode_call("trade(uint256,uint256)", second, LOAN)
        await evm.transact(Call(first, market.flash_swap, data, key=TRADER))
        gold, dollars = await forked.report(log)
        log("\nOn the upstream chains:")
        is_untouched = await replace(market, evm=upstream).report(log) == before
    profit = dollars[0].trader
    passed = is_untouched and profit > 0 and [each.pool for each in gold] == [POOL_GOLD - LOAN, POOL_GOLD + LOAN]
    log(f"\nBoth forks must change, and neither upstream. Check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "profit": str(profit)}


def main(is_json: bool = False) -> int:
    """Run the example and return its exit status."""
    log: Callable[[str], object] = (lambda line: None) if is_json else partial(print, flush=True)
    log("Starting two upstream chains, each with a pool of gold and dollars.")
    with Devnet(validators=1, rollups=ROLLUPS, profile="development", strict=False) as upstream:
        market = trio.run(deploy, upstream.ready["rpc"])
        options = [word for each in upstream.ready["rollups"] for word in ("--fork", "{name}={eth_rpc}".format(**each))]
        log(f"\nsequencer devnet {' '.join(options)}")
        with Devnet(rollups=ROLLUPS, profile="development", options=options, strict=False) as fork:
            result = trio.run(trade, market, upstream.ready["rpc"], fork.ready["rpc"], log)
    if is_json:
        print(json.dumps(result))
    return 0 if result["passed"] else 1


if __name__ == "__main__":
    sys.exit(main())
