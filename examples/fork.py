"""Fork two chains on which gold has different prices, and take the arbitrage in one transaction.

A first devnet stands in for two live chains, and gets the market of the example `flashswap`. A second devnet forks both
chains through their Ethereum endpoints, as it would fork public ones. The trade changes only the forks.

Run: `sequencer example fork`, or `python -m examples.fork`.
"""

import sys
from dataclasses import replace

import trio

from examples.flashswap import LOAN, TRADER_KEY, UNIT, Market, deploy_market, find_chains
from examples.reporting import Log, make_log, report_result
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, EvmClient
from sequencer.testing import Devnet

ROLLUPS = "evm-a:evm,evm-b:evm"


async def deploy(url: str) -> Market:
    """Deploy the market to the upstream chains."""
    async with EvmClient(url) as evm:
        home, remote = find_chains(evm)
        return await deploy_market(evm, home, remote)


async def trade(market: Market, upstream_url: str, fork_url: str, log: Log) -> dict[str, object]:
    """Trade on the forks, and check the balances there and on the upstream chains."""
    async with EvmClient(upstream_url) as upstream_client, EvmClient(fork_url) as fork_client:
        upstream_market = replace(market, evm=upstream_client)
        forked_market = replace(market, evm=fork_client)
        before = await forked_market.report(log)

        log(
            f"\nOne transaction borrows {LOAN // UNIT} gold on the fork of {market.home},"
            f" and sells it on that of {market.remote}."
        )
        data = encode_call("trade(uint256,uint256)", market.remote, LOAN)
        await fork_client.transact(Call(market.home, market.flash_swap, data, key=TRADER_KEY))
        fork_after = await forked_market.report(log)

        log("\nOn the upstream chains:")
        upstream_after = await upstream_market.report(log)

    profit = fork_after.home_dollars.trader
    passed = upstream_after == before and profit > 0 and fork_after.has_loan_moved
    log(f"\nBoth forks must change, and neither upstream. Check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "profit": str(profit)}


def main(is_json: bool = False) -> int:
    """Run the example and return its exit status."""
    log = make_log(is_json)
    log("Starting two upstream chains, each with a pool of gold and dollars.")
    with Devnet(validators=1, rollups=ROLLUPS, profile="development", strict=False) as upstream:
        market = trio.run(deploy, upstream.ready["rpc"])
        options = []
        for rollup in upstream.ready["rollups"]:
            options += ["--fork", f"{rollup['name']}={rollup['eth_rpc']}"]
        log(f"\nsequencer devnet {' '.join(options)}")
        with Devnet(rollups=ROLLUPS, profile="development", options=options, strict=False) as fork:
            result = trio.run(trade, market, upstream.ready["rpc"], fork.ready["rpc"], log)
    return report_result(result, is_json)


if __name__ == "__main__":
    sys.exit(main())
