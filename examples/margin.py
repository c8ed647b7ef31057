"""Borrow dollars on one EVM chain against gold on two, and get liquidated on both when the price of gold falls.

Run: `sequencer example margin`, or `python -m examples.margin http://127.0.0.1:8600`.
"""

from __future__ import annotations

import sys
from collections.abc import Mapping, Sequence

from examples.margin_market import MarginClient, Market, Position
from examples.session import ExampleSession, find_error, get_two_chains, run_as_script, run_example
from sequencer.sdk import Status
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import EvmClient, derive_key, get_address, load_contract, verify_proof

BORROWER_KEY, LENDER_KEY, ORACLE_KEY = derive_key(5), derive_key(6), derive_key(7)
BORROWER, LENDER = get_address(BORROWER_KEY), get_address(LENDER_KEY)
UNIT = 10**18
HOME_PLEDGE, REMOTE_PLEDGE, LOAN = 5 * UNIT, 10 * UNIT, 1_000 * UNIT
OPENING_PRICE, SAFE_PRICE, LOW_PRICE = 100, 80, 75
"""Dollars per unit of gold, at which the loan has a cover of 150%, 120% and 112.5%."""
REMAINDER = UNIT
"""The gold that the borrower keeps. At the low price, the debt plus 5% is worth 14 of her 15 units."""


async def deploy_market(evm: EvmClient, home: int, remote: int) -> Market:
    """Deploy new tokens and a market for them, so that earlier runs do not matter."""

    async def deploy_token(chain: int, name: str, holder: bytes, supply: int) -> bytes:
        arguments = encode_call("(string,string,address,uint256)", name, name.upper(), holder, supply)
        return await evm.deploy(chain, load_contract("Token").bytecode + arguments, key=LENDER_KEY)

    dollar = await deploy_token(home, "Dollar", LENDER, 10 * LOAN)
    gold = {
        chain: await deploy_token(chain, "Gold", BORROWER, amount)
        for chain, amount in ((remote, REMOTE_PLEDGE), (home, HOME_PLEDGE))
    }
    market = Market(
        LENDER, get_address(ORACLE_KEY), home, dollar, min_debt=100 * UNIT, max_price_age=120, collateral_tokens=gold
    )
    await evm.send_bundle(market.make_deployment(key=LENDER_KEY) + market.make_credit_limit(10 * LOAN, key=LENDER_KEY))
    return market


async def run(session: ExampleSession) -> dict[str, object]:
    """Open a loan, try to reuse its collateral, lower the price twice, and check the balances on both chains."""
    log = session.log
    async with session.make_evm_client() as evm:
        (home, home_name), (remote, remote_name) = get_two_chains(evm)
        log(f"Deploying a market that lends dollars on {home_name} against gold on {home_name} and {remote_name}.")
        market = await deploy_market(evm, home, remote)
        client = MarginClient(evm, market)

        async def report() -> Position:
            position = await client.get_position(BORROWER)
            gold = (f"{each / UNIT:g} on {evm.get_rollup(chain).name}" for chain, each in position.collateral.items())
            log(f"  She owes {position.debt / UNIT:,g} dollars. Her pledged gold is {' and '.join(gold)}.")
            return position

        async def get_gold(owner: bytes) -> dict[int, int]:
            tokens = market.collateral_tokens.items()
            return {chain: await evm.read(chain, each, "balanceOf(address)(uint256)", owner) for chain, each in tokens}

        log(f"\nGold costs {OPENING_PRICE}. The borrower pledges on both chains and borrows, all in one bundle.")
        await client.publish_price(OPENING_PRICE * UNIT, key=ORACLE_KEY)
        await evm.send_bundle(
            market.make_pledge(remote, REMOTE_PLEDGE, key=BORROWER_KEY)
            + market.make_pledge(home, HOME_PLEDGE, key=BORROWER_KEY)
            + market.make_borrow(LOAN, key=BORROWER_KEY)
        )
        opened = await report()

        log("\nHer cover is exactly 150%. She tries to borrow more, and to take gold back.")
        errors = {
            "borrow": await find_error(evm, market.make_borrow(1, key=BORROWER_KEY)),
            "release": await find_error(evm, market.make_release(remote, 1, key=BORROWER_KEY)),
        }
        for name, error in errors.items():
            log(f"  {name}: {error or 'committed'}")

        log(f"\nGold falls to {SAFE_PRICE}. A cover of 120% is still enough.")
        await client.publish_price(SAFE_PRICE * UNIT, key=ORACLE_KEY)
        held = await report()

        log(f"\nGold falls to {LOW_PRICE}. The transaction that sets the price also liquidates her.")
        item = (await client.publish_price(LOW_PRICE * UNIT, key=ORACLE_KEY))[0].item
        assert item is not None
        receipt = verify_proof(await evm.fetch_proof(item), evm.client.light, item.hashes)
        status = "committed" if receipt.status is Status.COMMIT else "aborted"
        log(f"  0x{item.id.hex()}: {status} at height {receipt.height}, verified offline")
        closed = await report()

        await evm.send_bundle(
            market.make_collection(key=LENDER_KEY) + market.make_release(home, REMAINDER, key=BORROWER_KEY)
        )
        seized, kept = await get_gold(LENDER), await get_gold(BORROWER)
        dollars = await evm.read(home, market.debt_token, "balanceOf(address)(uint256)", BORROWER)
        log(f"\nThe lender collects {sum(seized.values()) / UNIT:g} gold, which is worth the debt plus 5%.")
        log(f"The borrower keeps {dollars / UNIT:,g} dollars and withdraws {sum(kept.values()) / UNIT:g} gold.")

    passed = opened == held == Position(LOAN, {remote: REMOTE_PLEDGE, home: HOME_PLEDGE})
    passed &= all("insufficient collateral" in error for error in errors.values())
    passed &= closed.debt == 0 and dollars == LOAN and closed.collateral == kept == {remote: 0, home: REMAINDER}
    passed &= seized == {remote: REMOTE_PLEDGE, home: HOME_PLEDGE - REMAINDER}
    log(f"Check: {'passed' if passed else 'FAILED'}.")
    return {
        "passed": passed,
        "errors": errors,
        "liquidation": {"id": "0x" + item.id.hex(), "height": receipt.height},
        "seized": {remote_name: str(seized[remote]), home_name: str(seized[home])},
    }


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
