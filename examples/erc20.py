"""Take an ERC-20 token from the L1 through two rollups and back, and recover the rest after a freeze.

The example compiles the contracts in `l1_tokens`, and starts a devnet of its own on anvil. The nodes carry only L1
messages, and know nothing about the token.
"""

import trio

from examples.bridge import connect
from examples.l1_tokens.client import OPERATOR_KEY, SOURCES, WAIT_SECONDS, ClaimKind, EscrowClient, deploy_on_anvil
from examples.reporting import Checklist, Log, make_log, report_result
from sequencer.sdk.abi import encode_call
from sequencer.sdk.bridge import DEFAULT_FREEZE_DELAY_SECONDS, Bridge, L1Error
from sequencer.sdk.evm import compile_contracts, derive_key, get_address, load_contract
from sequencer.testing import Devnet, find_anvil

ERIN_KEY = derive_key(3)
ERIN = get_address(ERIN_KEY)
ROLLUPS = ("evm-a", "evm-b")
UNIT = 10**18
"""The base units in one token."""


def make_devnet(rollups: tuple[str, ...] = ROLLUPS) -> Devnet:
    """Describe a network that stops when `val1` is killed, while `val0` still answers queries."""
    options = ("--l1", "anvil", "--epoch-seconds", "3", "--set", "storage.durability=os")
    return Devnet(validators=2, rollups=",".join(f"{name}:evm" for name in rollups), options=options, strict=False)


async def freeze(bridge: Bridge) -> None:
    """Let the freeze delay pass on anvil, and freeze the settlement contract of a network that has stopped."""
    while True:
        await bridge.contract.l1.call("evm_increaseTime", [DEFAULT_FREEZE_DELAY_SECONDS])
        await bridge.contract.l1.call("evm_mine", [])
        try:
            await bridge.contract.freeze(OPERATOR_KEY)
            return
        except L1Error as error:
            if error.reason not in ("FreezeTooEarly", "reverted"):  # The relayer may have posted one more checkpoint.
                raise


async def read_balances(gold: EscrowClient) -> dict[str, int]:
    """Return Erin's base units on each rollup and on the "L1", and those that the "escrow" holds."""
    balances = {rollup: await gold.get_balance(rollup, ERIN) for rollup in ROLLUPS}
    balances["L1"] = await gold.get_l1_balance(ERIN)
    balances["escrow"] = await gold.get_l1_balance(gold.escrow)
    return balances


async def run(devnet: Devnet, escrow_code: bytes, log: Log) -> Checklist:
    """Deposit, move, withdraw and exit, and return for each step whether the balances were the expected ones."""
    checks = Checklist(log)

    async def check(name: str, expected: dict[str, int]) -> None:
        balances = await read_balances(gold)
        passed = all(balances[place] == tokens * UNIT for place, tokens in expected.items())
        description = ", ".join(f"{place}: {balances[place] / UNIT:g}" for place in expected)
        checks.record(name, passed, description)

    async with connect(devnet, "val0") as bridge:
        log("Erin has 100 gold on the L1. Somebody deploys an escrow for that token.")
        arguments = encode_call("(string,string,address,uint256)", "Gold", "GLD", ERIN, 100 * UNIT)
        l1_token = await deploy_on_anvil(bridge.contract.l1, load_contract("Token").bytecode + arguments)
        gold = await EscrowClient.deploy(bridge, escrow_code, l1_token, rollups=ROLLUPS, symbol="GLD", decimals=18)

        log("She deposits 80 on evm-a.")
        deposit = await gold.deposit(ERIN_KEY, "evm-a", ERIN, 80 * UNIT)
        await gold.finalize_deposit(deposit)
        await check("deposited", {"L1": 20, "evm-a": 80, "evm-b": 0, "escrow": 80})

        log("She moves 50 to evm-b in one transaction.")
        await gold.move(ERIN_KEY, source="evm-a", target="evm-b", recipient=ERIN, amount=50 * UNIT)
        await check("moved", {"L1": 20, "evm-a": 30, "evm-b": 50, "escrow": 80})

        log("She withdraws 40 from evm-b, and collects them after the next checkpoint.")
        height = await gold.withdraw(ERIN_KEY, "evm-b", ERIN, 40 * UNIT)
        await bridge.wait_until_anchored(height, WAIT_SECONDS)
        await gold.collect("evm-b", ClaimKind.WITHDRAWN, ERIN)
        await check("withdrawn", {"L1": 60, "evm-a": 30, "evm-b": 10, "escrow": 40})

        log("The network stops. She deposits 5 more, which never arrive.")
        await trio.to_thread.run_sync(devnet.kill, "val1")
        late_deposit = await gold.deposit(ERIN_KEY, "evm-a", ERIN, 5 * UNIT)
        log("Seven days pass on anvil. After the freeze, the escrow returns that deposit and both her balances.")
        await freeze(bridge)
        await gold.refund(late_deposit)
        for rollup in ROLLUPS:
            await gold.collect(rollup, ClaimKind.BALANCE, ERIN)
        await check("exited", {"L1": 100, "escrow": 0})
    return checks


def main(is_json: bool = False) -> int:
    """Run the example and return its exit status."""
    find_anvil()
    log = make_log(is_json)
    log("Compiling the contracts.")
    escrow_code = compile_contracts(*SOURCES)["TokenEscrow"]
    log("Starting anvil and two validators.")
    with make_devnet() as devnet:
        checks = trio.run(run, devnet, escrow_code, log)
    return report_result(checks.to_json(), is_json)


if __name__ == "__main__":
    raise SystemExit(main())
