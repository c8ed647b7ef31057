"""Let two of an optimistic EVM rollup's three executors try to steal its ether, with and without a watcher.

The example starts two devnets of its own on anvil. On each, Erin deposits 5 ether, and a thief who has 0.01 withdraws
1. The two dishonest executors certify it and assert that it has run. On the first devnet, the third executor
proves the fraud. On the second it is down, and the settlement contract pays the thief.

Run: `sequencer example fraud`, or `python -m examples.fraud`.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial

import trio

from examples.bridge import BOB_KEY, ONE_ETHER, connect
from sequencer.sdk import Account, Status, StepStatus
from sequencer.sdk.abi import encode_call
from sequencer.sdk.bridge import WEI_PER_GWEI, WITHDRAWALS_ADDRESS, Bridge
from sequencer.sdk.evm import Call, EvmClient, get_address
from sequencer.testing import Devnet, find_anvil
from sequencer.testing.behaviours import STOLEN_GWEI, THIEF

ROLLUP = "vault"
FAULTY, WATCHER = ("vault-0", "vault-1"), "vault-2"
WINDOW_SECONDS = 5
"""A real network waits for an hour. Here the watcher has to answer within 20 blocks."""
WAIT_SECONDS = 120


def make_devnet() -> Devnet:
    """Describe the network. Its idle blocks come quickly, so that the windows pass soon."""
    options = ["--l1", "anvil", "--epoch-seconds", "2", "--durability", "os"]
    for parameter in (f"challenge_ms={1_000 * WINDOW_SECONDS}", "idle_ms=200"):
        options += ["--param", parameter]
    rollups = f"{ROLLUP}:evm:executors=3:security=optimistic"
    return Devnet(1, rollups, byzantine=dict.fromkeys(FAULTY, "forged_transfers"), options=options, strict=False)


@dataclass
class Story:
    """The steps of the example, and the results of their checks."""

    log: Callable[[str], object]
    key: bytes = field(default_factory=lambda: secrets.token_bytes(32))
    """Erin's key on the L1 and on the rollup."""
    checks: dict[str, bool] = field(default_factory=dict)

    def check(self, name: str, is_true: bool, text: str) -> None:
        self.checks[name] = is_true
        self.log(f"  {'ok' if is_true else 'FAILED':<7}{text}")

    async def run_with_watcher(self, devnet: Devnet) -> None:
        async with connect(devnet, WATCHER) as bridge:
            theft = await self._deposit_and_steal(bridge)
            steps = await bridge.client.wait_for_steps(theft, WAIT_SECONDS)
            slashings = await bridge.client.get_slashings()
            is_slashed = [(each.name, each.rule) for each in slashings] == [(name, "W12") for name in FAULTY]
            self.check(
                "slashed", is_slashed, f"{WATCHER} proves the fraud within the window, and both signers are slashed"
            )
            self.check(
                "void", steps == {ROLLUP: StepStatus.VOID}, "it asserts the truth, and the thief's receipt says void"
            )

            self.log("The rollup has lost its majority. Erin withdraws 4 ether, which needs no verdict.")
            erin = get_address(self.key)
            height = await bridge.start_withdrawal(self.key, ROLLUP, erin, 4 * ONE_ETHER)
            await bridge.wait_until_anchored(height, WAIT_SECONDS, ROLLUP)
            self.check("exited", await bridge.collect(BOB_KEY, erin) == 4 * ONE_ETHER, "the contract pays her 4 ether")
            self.check("not_stolen", await bridge.collect(BOB_KEY, THIEF) == 0, "it pays the thief nothing")

    async def run_without_watcher(self, devnet: Devnet) -> None:
        await trio.to_thread.run_sync(devnet.kill, WATCHER)
        async with connect(devnet, FAULTY[0]) as bridge:
            theft = await self._deposit_and_steal(bridge)
            await bridge.wait_until_anchored(
                (await bridge.client.wait_for_final(theft)).decided_height, WAIT_SECONDS, ROLLUP
            )
            is_stolen = await bridge.collect(BOB_KEY, THIEF) == STOLEN_GWEI
            self.check("control", is_stolen, "nobody challenges the assertion, and the contract pays the thief 1 ether")

    async def _deposit_and_steal(self, bridge: Bridge) -> bytes:
        """Return the id of the thief's bundle, once it has committed."""
        erin, evm = get_address(self.key), EvmClient(bridge.client)
        await bridge.contract.l1.call("anvil_setBalance", [erin, hex(100 * ONE_ETHER * WEI_PER_GWEI)])
        thief_key = secrets.token_bytes(32)
        await bridge.deposit(self.key, ROLLUP, get_address(thief_key), ONE_ETHER // 100)  # This pays for gas.
        await bridge.wait_for_entry(await bridge.deposit(self.key, ROLLUP, erin, 5 * ONE_ETHER), WAIT_SECONDS)
        self.log(f"Erin has deposited 5 ether on {ROLLUP}. A thief who has 0.01 withdraws 1.")
        payer = next(Account(each.seed) for each in await bridge.client.get_dev_accounts() if each.name == "dave")
        data, wei = encode_call("withdraw(address)", THIEF), STOLEN_GWEI * WEI_PER_GWEI
        call = Call(ROLLUP, WITHDRAWALS_ADDRESS, data, key=thief_key, value=wei, gas=100_000)
        await evm.submit(item := await evm.sign_wrapper([call], payer))
        receipt = await bridge.client.wait_for_final(item.id, WAIT_SECONDS)
        if receipt.status is not Status.COMMIT:
            raise RuntimeError(f"the thief's bundle aborted: {receipt.reason}")
        self.log(f"{' and '.join(FAULTY)} certify YES at height {receipt.decided_height}, and assert the withdrawal.")
        return item.id


def main(is_json: bool = False) -> int:
    """Run the example and return its exit status."""
    find_anvil()
    story = Story((lambda line: None) if is_json else partial(print, flush=True))
    story.log("Starting anvil, a validator and three executors, of which two are dishonest.")
    with make_devnet() as devnet:
        trio.run(story.run_with_watcher, devnet)
    story.log(f"\nAs a control, the same happens on a new network while {WATCHER} is down.")
    with make_devnet() as devnet:
        trio.run(story.run_without_watcher, devnet)
    is_passed = all(story.checks.values())
    if is_json:
        print(json.dumps({"passed": is_passed, "checks": story.checks}))
    return 0 if is_passed else 1


if __name__ == "__main__":
    raise SystemExit(main())
