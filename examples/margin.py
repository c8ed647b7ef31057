"""Borrow dollars on one EVM chain against gold on two, and get liquidated on both when the price of gold falls.

Run: `sequencer example margin`, or `python -m examples.margin http://127.0.0.1:8600`.
"""

import sys
from collections.abc import Mapping, Sequence

from examples.margin_market import MarginClient, Market, Position
from examples.reporting import Log
from examples.session import ExampleSession, find_error, get_two_chains, run_as_script, run_example
from sequencer.sdk import Status
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import EvmClient, derive_key, get_address, load_contract, verify_proof

BORROWER_KEY = derive_key(5)
LENDER_KEY = derive_key(6)
ORACLE_KEY = derive_key(7)
BORROWER = get_address(BORROWER_KEY)
LENDER = get_address(LENDER_KEY)
UNIT = 10**18
"""The base units in one token."""
HOME_PLEDGE = 5 * UNIT
REMOTE_PLEDGE = 10 * UNIT
LOAN = 1_000 * UNIT
CREDIT_LIMIT = 10 * LOAN
OPENING_PRICE = 100
"""The dollars per unit of gold at which the loan has a cover of 150%, the least that allows borrowing."""
SAFE_PRICE = 80
"""The price at which the cover is 120%, the least that avoids liquidation."""
LOW_PRICE = 75
"""The price at which the cover is 112.5%."""
REMAINDER = UNIT
"""The gold that the borrower keeps. At the low price, the debt plus 5% is worth 14 of her 15 units."""


async def deploy_market(evm: EvmClient, home: int, remote: int) -> Market:
    """Deploy new tokens and a market for them, so that earlier runs do not matter."""

    async def deploy_token(chain: int, name: str, holder: bytes, supply: int) -> bytes:
        arguments = encode_call("(string,string,address,uint256)", name, name.upper(), holder, supply)
        return await evm.deploy(chain, load_contract("Token").bytecode + arguments, key=LENDER_KEY)

    dollar = await deploy_token(home, "Dollar", LENDER, CREDIT_LIMIT)
    remote_gold = await deploy_token(remote, "Gold", BORROWER, REMOTE_PLEDGE)
    home_gold = await deploy_token(home, "Gold", BORROWER, HOME_PLEDGE)
    market = Market(
        lender=LENDER,
        oracle=get_address(ORACLE_KEY),
        home_chain=home,
        debt_token=dollar,
        min_debt=100 * UNIT,
        max_price_age=120,
        collateral_tokens={remote: remote_gold, home: home_gold},
    )
    await evm.send_bundle(
        market.make_deployment(key=LENDER_KEY) + market.make_credit_limit(CREDIT_LIMIT, key=LENDER_KEY)
    )
    return market


async def report_position(client: MarginClient, log: Log) -> Position:
    """Log and return the borrower's debt and collateral."""
    position = await client.get_position(BORROWER)
    pledges = [
        f"{amount / UNIT:g} on {client.evm.get_rollup(chain).name}" for chain, amount in position.collateral.items()
    ]
    log(f"  She owes {position.debt / UNIT:,g} dollars. Her pledged gold is {' and '.join(pledges)}.")
    return position


async def get_gold(client: MarginClient, owner: bytes) -> dict[int, int]:
    """Return the gold that an address holds outside the market, by chain id."""
    return {
        chain: await client.evm.read(chain, token, "balanceOf(address)(uint256)", owner)
        for chain, token in client.market.collateral_tokens.items()
    }


async def open_loan(client: MarginClient, remote: int, log: Log) -> None:
    """Publish the opening price, and borrow as much as the borrower's gold allows."""
    log(f"\nGold costs {OPENING_PRICE}. The borrower pledges on both chains and borrows, all in one bundle.")
    market = client.market
    await client.publish_price(OPENING_PRICE * UNIT, key=ORACLE_KEY)
    await client.evm.send_bundle(
        market.make_pledge(remote, REMOTE_PLEDGE, key=BORROWER_KEY)
        + market.make_pledge(market.home_chain, HOME_PLEDGE, key=BORROWER_KEY)
        + market.make_borrow(LOAN, key=BORROWER_KEY)
    )


async def try_to_reuse_collateral(client: MarginClient, remote: int, log: Log) -> dict[str, str]:
    """Try to borrow and to release one base unit. Return each attempt's error, which is empty if it commits."""
    log("\nHer cover is exactly 150%. She tries to borrow more, and to take gold back.")
    errors = {
        "borrow": await find_error(client.evm, client.market.make_borrow(amount=1, key=BORROWER_KEY)),
        "release": await find_error(client.evm, client.market.make_release(remote, amount=1, key=BORROWER_KEY)),
    }
    for name, error in errors.items():
        log(f"  {name}: {error or 'committed'}")
    return errors


async def liquidate(client: MarginClient, log: Log) -> dict[str, object]:
    """Publish the low price, verify the proof of that transaction, and return its `id` and `height`."""
    log(f"\nGold falls to {LOW_PRICE}. The transaction that sets the price also liquidates her.")
    price_update, *_ = await client.publish_price(LOW_PRICE * UNIT, key=ORACLE_KEY)
    item = price_update.item
    assert item is not None
    proof = await client.evm.fetch_proof(item)
    receipt = verify_proof(proof, client.evm.client.light, item.hashes)
    status = "committed" if receipt.status is Status.COMMIT else "aborted"
    log(f"  0x{item.id.hex()}: {status} at height {receipt.height}, verified offline")
    return {"id": "0x" + item.id.hex(), "height": receipt.height}


async def run(session: ExampleSession) -> dict[str, object]:
    """Open a loan, try to reuse its collateral, lower the price twice, and check the balances on both chains."""
    log = session.log
    async with session.make_evm_client() as evm:
        home, remote = get_two_chains(evm)
        log(f"Deploying a market that lends dollars on {home.name} against gold on {home.name} and {remote.name}.")
        market = await deploy_market(evm, home.chain_id, remote.chain_id)
        client = MarginClient(evm, market)

        await open_loan(client, remote.chain_id, log)
        at_opening = await report_position(client, log)
        errors = await try_to_reuse_collateral(client, remote.chain_id, log)

        log(f"\nGold falls to {SAFE_PRICE}. A cover of 120% is still enough.")
        await client.publish_price(SAFE_PRICE * UNIT, key=ORACLE_KEY)
        at_safe_price = await report_position(client, log)

        liquidation = await liquidate(client, log)
        at_low_price = await report_position(client, log)

        await evm.send_bundle(
            market.make_collection(key=LENDER_KEY) + market.make_release(home.chain_id, REMAINDER, key=BORROWER_KEY)
        )
        seized = await get_gold(client, LENDER)
        kept = await get_gold(client, BORROWER)
        dollars = await evm.read(home.chain_id, market.debt_token, "balanceOf(address)(uint256)", BORROWER)
        log(f"\nThe lender collects {sum(seized.values()) / UNIT:g} gold, which is worth the debt plus 5%.")
        log(f"The borrower keeps {dollars / UNIT:,g} dollars and withdraws {sum(kept.values()) / UNIT:g} gold.")

    pledged = {remote.chain_id: REMOTE_PLEDGE, home.chain_id: HOME_PLEDGE}
    passed = (
        at_opening == at_safe_price == Position(debt=LOAN, collateral=pledged)
        and all("insufficient collateral" in error for error in errors.values())
        and at_low_price == Position(debt=0, collateral=kept)
        and dollars == LOAN
        and kept == {remote.chain_id: 0, home.chain_id: REMAINDER}
        and seized == {remote.chain_id: REMOTE_PLEDGE, home.chain_id: HOME_PLEDGE - REMAINDER}
    )
    log(f"Check: {'passed' if passed else 'FAILED'}.")
    return {
        "passed": passed,
        "errors": errors,
        "liquidation": liquidation,
        "seized": {rollup.name: str(seized[rollup.chain_id]) for rollup in (remote, home)},
    }


def main(urls: Sequence[str], is_json: bool = False, executors: Mapping[str, str] | None = None) -> int:
    """Run the example and return its exit status."""
    return run_example(run, urls, is_json, executors)


if __name__ == "__main__":
    sys.exit(run_as_script(run))
