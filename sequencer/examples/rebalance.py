"""Let an agent rebalance a portfolio across two rollups, and restart it while its first bundle is outstanding.

A new account receives gold on one rollup. Its owner wants half of the value to stay there, and a quarter each in
silver and copper on another rollup. That takes exactly two bundles. `rebalancer.py` contains the agent.

Run: `sequencer example rebalance`, or `python -m sequencer.examples.rebalance http://127.0.0.1:8600`.
"""

from __future__ import annotations

import secrets
import sys
from collections.abc import Mapping
from fractions import Fraction
from pathlib import Path
from tempfile import TemporaryDirectory

import trio

from sequencer.examples.rebalancer import Policy, Progress, is_balanced, open_agent
from sequencer.examples.session import MAX_WAIT_SECONDS, ExampleSession, run_as_script, run_example
from sequencer.sdk.builder import Account, operation
from sequencer.sdk.routing import Holding

GOLD = 20_000
FEE_BUDGET = 2_000_000


async def run(session: ExampleSession) -> dict[str, object]:
    """Fund a new account, rebalance it with one restart, and check its balances and the number of bundles."""
    client, owner = session.client, Account(secrets.token_bytes(32))
    market = session.find_rollup("swap")
    home = session.find_rollup("burn", exclude=(market,))
    policy = Policy(
        targets={
            Holding(home, "gold"): Fraction(1, 2),
            Holding(market, "silver"): Fraction(1, 4),
            Holding(market, "copper"): Fraction(1, 4),
        },
        prices={"copper": 1, "gold": 1, "silver": 1},
        tolerance=Fraction(5, 100),
        max_slippage=Fraction(3, 100),
        loss_budget=GOLD // 50,
        fee_budget=FEE_BUDGET,
    )
    await session.send(session.make_builder().add_payment(session.alice, owner.address, FEE_BUDGET))
    gift = operation("transfer", "gold", owner.address, GOLD)
    await session.send(session.make_builder().add_leg(home, session.alice, [gift]))
    session.log(f"A new account has {GOLD:,} gold on {home}.")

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
        account.sequences[policy.channel],
        FEE_BUDGET - account.fee_balance,
        GOLD - sum(balances.values()),
    )
    session.log(f"  {bundles} bundles cost {fees:,} in fees and lost a value of {loss:,} to the pools.")
    passed = was_resumed and progress is Progress.BALANCED and is_balanced(policy, balances) and bundles == 2
    passed &= fees <= agent.journal.fees and loss <= agent.journal.losses
    session.log(f"\nRebalancing check: {'passed' if passed else 'FAILED'}.")
    return {"passed": passed, "bundles": bundles, "balances": {str(each): value for each, value in balances.items()}}


def main(url: str, is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, url, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
