"""Let two of an optimistic EVM rollup's three executors try to steal its ether, with and without a watcher.

The example starts two devnets of its own on anvil. On each, Erin deposits 5 ether, and a thief who has 0.01 withdraws
1. The two dishonest executors certify it and assert that it has run. On the first devnet, the third executor
proves the fraud. On the second it is down, and the settlement contract pays the thief.

Run: `sequencer example fraud`, or `python -m examples.fraud`.
"""

import secrets
from dataclasses import dataclass, field

import trio

from examples.bridge import BOB_KEY, ONE_ETHER, connect
from examples.reporting import Checklist, Log, make_log, report_result
from sequencer.sdk import Account, Status, StepStatus
from sequencer.sdk.abi import encode_call
from sequencer.sdk.bridge import WEI_PER_GWEI, WITHDRAWALS_ADDRESS, Bridge
from sequencer.sdk.evm import Call, EvmClient, get_address
from sequencer.testing import Devnet, find_anvil
from sequencer.testing.behaviours import STOLEN_GWEI, THIEF

ROLLUP = "vault"
FAULTY = ("vault-0", "vault-1")
WATCHER = "vault-2"
CHALLENGE_RULE = "W12"
"""The rule that a slashing cites after a successful challenge (specs/extensions/secured-rollups.md)."""
THEFT_GAS = 100_000
"""With a gas limit, the client skips the estimate that would refuse the theft."""
WINDOW_SECONDS = 5
"""A real network waits for an hour. Here the watcher has to answer within 20 blocks."""
WAIT_SECONDS = 120


def make_devnet() -> Devnet:
    """Describe the network. Its idle blocks come quickly, so that the windows pass soon."""
    options = ["--l1", "anvil", "--epoch-seconds", "2", "--set", "storage.durability=os"]
    for parameter in (f"challenge_ms={1_000 * WINDOW_SECONDS}", "idle_ms=200"):
        options += ["--param", parameter]
    rollups = f"{ROLLUP}:evm:executors=3:security=optimistic"
    byzantine = dict.fromkeys(FAULTY, "forged_transfers")
    return Devnet(validators=1, rollups=rollups, byzantine=byzantine, options=options, strict=False)


@dataclass
class Scenario:
    """The steps of the example."""

    log: Log
    checks: Checklist
    key: bytes = field(default_factory=lambda: secrets.token_bytes(32))
    """Erin's key on the L1 and on the rollup."""

    async def run_with_watcher(self, devnet: Devnet) -> None:
        """Check that the honest executor undoes the theft, and that Erin can still withdraw."""
        async with connect(devnet, WATCHER) as bridge:
            theft_id = await self._deposit_and_steal(bridge)
            steps = await bridge.client.wait_for_steps(theft_id, WAIT_SECONDS)
            slashings = [(slashing.name, slashing.rule) for slashing in await bridge.client.get_slashings()]
            is_slashed = slashings == [(name, CHALLENGE_RULE) for name in FAULTY]
            self.checks.record(
                "slashed", is_slashed, f"{WATCHER} proves the fraud within the window, and both signers are slashed"
            )
            is_void = steps == {ROLLUP: StepStatus.VOID}
            self.checks.record("void", is_void, "it asserts the truth, and the thief's receipt says void")

            self.log("The rollup has lost its majority. Erin withdraws 4 ether, which needs no verdict.")
            erin = get_address(self.key)
            height = await bridge.start_withdrawal(self.key, ROLLUP, erin, 4 * ONE_ETHER)
            await bridge.wait_until_anchored(height, WAIT_SECONDS, ROLLUP)
            paid_to_erin = await bridge.collect(BOB_KEY, erin)
            self.checks.record("exited", paid_to_erin == 4 * ONE_ETHER, "the contract pays her 4 ether")
            paid_to_thief = await bridge.collect(BOB_KEY, THIEF)
            self.checks.record("not_stolen", paid_to_thief == 0, "it pays the thief nothing")

    async def run_without_watcher(self, devnet: Devnet) -> None:
        """Check that the theft succeeds while the honest executor is down."""
        await trio.to_thread.run_sync(devnet.kill, WATCHER)
        async with connect(devnet, FAULTY[0]) as bridge:
            theft_id = await self._deposit_and_steal(bridge)
            receipt = await bridge.client.wait_for_final(theft_id)
            await bridge.wait_until_anchored(receipt.decided_height, WAIT_SECONDS, ROLLUP)
            paid_to_thief = await bridge.collect(BOB_KEY, THIEF)
            is_stolen = paid_to_thief == STOLEN_GWEI
            self.checks.record(
                "control", is_stolen, "nobody challenges the assertion, and the contract pays the thief 1 ether"
            )

    async def _deposit_and_steal(self, bridge: Bridge) -> bytes:
        """Fund Erin and the thief, and send the theft. Return its bundle's id, or raise `RuntimeError` if it aborts."""
        erin = get_address(self.key)
        await bridge.contract.l1.call("anvil_setBalance", [erin, hex(100 * ONE_ETHER * WEI_PER_GWEI)])
        thief_key = secrets.token_bytes(32)
        await bridge.deposit(self.key, ROLLUP, get_address(thief_key), ONE_ETHER // 100)  # This pays for gas.
        deposit = await bridge.deposit(self.key, ROLLUP, erin, 5 * ONE_ETHER)
        await bridge.wait_for_entry(deposit, WAIT_SECONDS)

        self.log(f"Erin has deposited 5 ether on {ROLLUP}. A thief who has 0.01 withdraws 1.")
        seeds = {account.name: account.seed for account in await bridge.client.get_dev_accounts()}
        payer = Account(seeds["dave"])
        data = encode_call("withdraw(address)", THIEF)
        theft = Call(ROLLUP, WITHDRAWALS_ADDRESS, data, key=thief_key, value=STOLEN_GWEI * WEI_PER_GWEI, gas=THEFT_GAS)
        evm = EvmClient(bridge.client)
        item = await evm.sign_wrapper([theft], payer)
        await evm.submit(item)
        receipt = await bridge.client.wait_for_final(item.id, WAIT_SECONDS)
        if receipt.status is not Status.COMMIT:
            raise RuntimeError(f"the thief's bundle aborted: {receipt.reason}")
        self.log(f"{' and '.join(FAULTY)} certify YES at height {receipt.decided_height}, and assert the withdrawal.")
        return item.id


def main(is_json: bool = False) -> int:
    """Run the example and return its exit status."""
    find_anvil()
    log = make_log(is_json)
    scenario = Scenario(log, Checklist(log))
    log("Starting anvil, a validator and three executors, of which two are dishonest.")
    with make_devnet() as devnet:
        trio.run(scenario.run_with_watcher, devnet)
    log(f"\nAs a control, the same happens on a new network while {WATCHER} is down.")
    with make_devnet() as devnet:
        trio.run(scenario.run_without_watcher, devnet)
    return report_result(scenario.checks.to_json(), is_json)


if __name__ == "__main__":
    raise SystemExit(main())
