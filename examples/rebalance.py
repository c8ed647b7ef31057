"""Let an agent rebalance a portfolio across two rollups, and restart it while its first bundle is outstanding.

A new account receives gold on one rollup. Its owner wants half of the value to stay there, and a quarter each in
silver and copper on another rollup. That takes exactly two bundles. `rebalancer.py` contains the agent.

Run: `sequencer example rebalance`, or `python -m examples.rebalance http://127.0.0.1:8600`.
"""

from __future__ import annotations

import secrets
import sys
from collections.abc import Mapping, Sequence
from fractions import Fraction
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

from examples.markets.rebalancer import Policy, Progress, is_balanced, open_agent
from examples.markets.routing import Holding, Order, fetch_pools, find_route
from examples.session import MAX_WAIT_SECONDS, ExampleSession, run_as_script, run_example
from sequencer.sdk import Account, Client, LocalError, operation

GOLD = 20_000
GOLD_PRICE = 1_000
FEE_BUDGET = 2_000_000


async def estimate_prices(client: Client, rollup: str) -> dict[str, int]:
    """Return prices near the pools', which earlier trades may have moved. A real owner needs an independent source."""
    pools = await fetch_pools(client, ("copper", "gold", "silver"))
    prices = {"gold": GOLD_PRICE}
    for asset in ("silver", "copper"):
        route = find_route(Order(Holding(rollup, "gold"), Holding(rollup, asset), GOLD // 4), pools)
        if route is None:
            raise LocalError("this example needs the pools of a new devnet; run: sequencer devnet")
        prices[asset] = GOLD_PRICE * route.order.amount // route.amount_out
    return prices


async def run(session: ExampleSession) -> dict[str, object]:
    """Fund a new account, rebalance it with one restart, and check its balances and the number of bundles."""
    client, owner = session.client, Account(secrets.token_bytes(32))
    market = session.find_rollup("swap")
    home = session.find_rollup("burn", exclude=(market,))
    await session.send(session.make_builder().add_payment(session.alice, owner.address, FEE_BUDGET))
    gift = operation("transfer", "gold", owner.address, GOLD)
    await session.send(session.make_builder().add_leg(home, session.alice, [gift]))
    session.log(f"A new account has {GOLD:,} gold on {home}.")
    policy = Policy(
        targets={
            Holding(home, "gold"): Fraction(1, 2),
            Holding(market, "silver"): Fraction(1, 4),
            Holding(market, "copper"): Fraction(1, 4),
        },
        prices=await estimate_prices(client, market),
        tolerance=Fraction(5, 100),
        max_slippage=Fraction(3, 100),
        loss_budget=GOLD * GOLD_PRICE // 50,
        fee_budget=FEE_BUDGET,
    )

    with TemporaryDirectory() as directory, trio.fail_after(MAX_WAIT_SECONDS):
        path = Path(directory) / "journal.json"
        with open_agent(client, owner, policy, path) as agent:
            await agent.step()
        session.log("The agent proves the balances, stores and sends a bundle, and stops before it has the outcome.")
        with open_agent(client, owner, policy, path) as agent:
            was_resumed = agent.journal.pending is not None
            progress = await agent.run()
        session.log(f"A second agent resumes from the journal and runs until {progress.value}.\n")

    balances = {each: await session.get_balance(each.rollup, each.asset, owner) for each in policy.targets}
    for holding, balance in balances.items():
        session.log(f"  {holding}: {balance:,} (target {float(policy.targets[holding]):.0%})")
    account = await client.get_account(owner.address)
    bundles, fees, loss = (
        account.sequences[policy.nonce_key],
        FEE_BUDGET - account.fee_balance,
        GOLD * GOLD_PRICE - sum(amount * policy.prices[each.asset] for each, amount in balances.items()),
    )
    session.log(f"  {bundles} bundles cost {fees:,} in fees and changed the value by {-loss / GOLD_PRICE:+,.0f} gold.")
    passed = was_resumed and progress is Progress.BALANCED and is_balanced(policy, balances) and bundles == 2
    passed &= fees <= agent.journal.fees and loss <= agent.journal.losses
    session.log(f"\nRebalancing check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "bundles": bundles, "balances": {str(each): value for each, value in balances.items()}}


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
