"""Let an agent rebalance a portfolio across two rollups, and restart it while its first bundle is outstanding.

A new account receives gold on one rollup. Its owner wants half of the value to stay there, and a quarter each in
silver and copper on another rollup. That takes exactly two bundles. `markets/rebalancer.py` contains the agent.

Run: `sequencer example rebalance`, or `python -m examples.rebalance http://127.0.0.1:8600`.
"""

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
"""The value of one unit of gold. It is large, so that the other prices can be whole numbers too."""
INITIAL_VALUE = GOLD * GOLD_PRICE
MAX_LOSS_PERCENT = 2
FEE_BUDGET = 2_000_000
EXPECTED_BUNDLES = 2
"""One buys the silver, and one the copper."""


async def estimate_prices(client: Client, rollup: str) -> dict[str, int]:
    """Return each asset's price when a quarter of the gold is sold for it, or raise `LocalError` if pools are missing.

    Earlier trades may have moved the pools, so the example cannot fix the prices. A real owner needs an independent
    source of them.
    """
    pools = await fetch_pools(client, ("copper", "gold", "silver"))
    prices = {"gold": GOLD_PRICE}
    for asset in ("silver", "copper"):
        order = Order(source=Holding(rollup, "gold"), target=Holding(rollup, asset), amount=GOLD // 4)
        route = find_route(order, pools)
        if route is None:
            raise LocalError("this example needs the pools of a new devnet; run: sequencer devnet")
        prices[asset] = GOLD_PRICE * order.amount // route.amount_out
    return prices


async def create_owner(session: ExampleSession, rollup: str) -> Account:
    """Return a new account, to which Alice has given fee units and gold on a rollup."""
    owner = Account(secrets.token_bytes(32))
    await session.send(session.make_builder().add_payment(session.alice, owner.address, FEE_BUDGET))
    gift = operation("transfer", "gold", owner.address, GOLD)
    await session.send(session.make_builder().add_leg(rollup, session.alice, [gift]))
    return owner


def make_policy(gold_rollup: str, pool_rollup: str, prices: Mapping[str, int]) -> Policy:
    """Return the owner's instructions to the agent."""
    return Policy(
        targets={
            Holding(gold_rollup, "gold"): Fraction(1, 2),
            Holding(pool_rollup, "silver"): Fraction(1, 4),
            Holding(pool_rollup, "copper"): Fraction(1, 4),
        },
        prices=prices,
        tolerance=Fraction(5, 100),
        max_slippage=Fraction(3, 100),
        loss_budget=INITIAL_VALUE * MAX_LOSS_PERCENT // 100,
        fee_budget=FEE_BUDGET,
    )


async def run(session: ExampleSession) -> dict[str, object]:
    """Fund a new account, rebalance it with one restart, and check its balances and the number of bundles."""
    client = session.client
    pool_rollup = session.find_rollup("swap")
    gold_rollup = session.find_rollup("burn", exclude=(pool_rollup,))
    owner = await create_owner(session, gold_rollup)
    session.log(f"A new account has {GOLD:,} gold on {gold_rollup}.")
    prices = await estimate_prices(client, pool_rollup)
    policy = make_policy(gold_rollup, pool_rollup, prices)

    with TemporaryDirectory() as directory, trio.fail_after(MAX_WAIT_SECONDS):
        path = Path(directory) / "journal.json"
        with open_agent(client, owner, policy, path) as agent:
            await agent.step()
        session.log("The agent proves the balances, stores and sends a bundle, and stops before it has the outcome.")
        with open_agent(client, owner, policy, path) as agent:
            was_resumed = agent.journal.pending is not None
            progress = await agent.run()
        session.log(f"A second agent resumes from the journal and runs until {progress.value}.\n")

    balances = {holding: await session.get_balance(holding.rollup, holding.asset, owner) for holding in policy.targets}
    for holding, balance in balances.items():
        session.log(f"  {holding}: {balance:,} (target {float(policy.targets[holding]):.0%})")
    account = await client.get_account(owner.address)
    bundle_count = account.sequences[policy.nonce_key]
    fees = FEE_BUDGET - account.fee_balance
    final_value = sum(balance * prices[holding.asset] for holding, balance in balances.items())
    loss = INITIAL_VALUE - final_value
    session.log(
        f"  {bundle_count} bundles cost {fees:,} in fees and changed the value by {-loss / GOLD_PRICE:+,.0f} gold."
    )

    is_rebalanced = progress is Progress.BALANCED and is_balanced(policy, balances)
    journal_covers_costs = fees <= agent.journal.fees and loss <= agent.journal.losses
    passed = was_resumed and is_rebalanced and bundle_count == EXPECTED_BUNDLES and journal_covers_costs
    session.log(f"\nRebalancing check: {'passed' if passed else 'FAILED'}.")
    return {
        "passed": passed,
        "bundles": bundle_count,
        "balances": {str(holding): balance for holding, balance in balances.items()},
    }


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
