"""Take ether from the L1 through cross-rollup bundles and back, then kill every validator and exit.

The example starts a devnet of its own on anvil. Erin, a new user, has an L1 key, which is also her key on the EVM
rollups, and an account on the built-in rollups.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import trio

from sequencer.sdk import Account, BundleBuilder, Client, Genesis, Status, make_balance_key, operation
from sequencer.sdk.bridge import DEFAULT_FREEZE_DELAY_SECONDS, ETHER, WEI_PER_GWEI, Bridge, L1Client, L1Error
from sequencer.sdk.evm import Call, EvmClient, derive_key, get_address
from sequencer.testing import Devnet, find_anvil

ONE_ETHER = 10**9
"""In gwei, the unit of the bridge."""
BOB_KEY = derive_key(1)
"""Bob also pays for collecting Erin's ether, so that her L1 balance shows the exact payments."""
WAIT_SECONDS = 90


def make_devnet() -> Devnet:
    """Describe the network. Its full node outlives the validators."""
    options = ("--l1", "anvil", "--epoch-seconds", "2", "--durability", "os")
    return Devnet(rollups="alpha,beta,evm-a:evm,evm-b:evm", full_nodes=1, options=options, strict=False)


@asynccontextmanager
async def connect(devnet: Devnet, node: str) -> AsyncIterator[Bridge]:
    """Connect to one node and to the devnet's L1."""
    genesis = Genesis.from_bytes(await trio.Path(devnet.ready["genesis"]).read_bytes())
    async with Client(devnet.get_url(node), genesis) as client, L1Client(devnet.ready["l1"]["rpc"]) as l1:
        yield await Bridge.connect(client, l1)


@dataclass
class Story:
    """The steps of the example, and the results of their checks."""

    devnet: Devnet
    log: Callable[[str], object]
    key: bytes = field(default_factory=lambda: secrets.token_bytes(32))
    erin: Account = field(default_factory=lambda: Account(secrets.token_bytes(32)))
    checks: dict[str, bool] = field(default_factory=dict)
    remaining: int = 0
    """Erin's gwei on all rollups at the end of `use_bridge`."""

    @property
    def address(self) -> bytes:
        """Erin's address on the L1 and on the EVM rollups."""
        return get_address(self.key)

    def check(self, name: str, is_true: bool, text: str) -> None:
        self.checks[name] = is_true
        self.log(f"  {'ok' if is_true else 'FAILED':<7}{text}")

    async def use_bridge(self) -> None:
        """Deposit, trade, force a transfer and withdraw."""
        async with connect(self.devnet, "val0") as bridge:
            bob = next(Account(each.seed) for each in await bridge.client.get_dev_accounts() if each.name == "bob")
            await self._deposit(bridge)
            await self._trade(bridge, bob)
            await self._force(bridge, bob)
            await self._withdraw(bridge)
            self.remaining = sum((await self._read_balances(bridge)).values())

    async def _deposit(self, bridge: Bridge) -> None:
        self.log("Erin deposits 5 ether on alpha and 5 on evm-a, and 1 on evm-b for gas.")
        await bridge.contract.l1.call("anvil_setBalance", [self.address, hex(100 * ONE_ETHER * WEI_PER_GWEI)])
        deposits = (("alpha", self.erin, 5), ("evm-a", self.address, 5), ("evm-b", self.address, 1))
        records = [await bridge.deposit(self.key, name, to, ether * ONE_ETHER) for name, to, ether in deposits]
        for record in records:
            await bridge.wait_for_entry(record, WAIT_SECONDS)
        expected = {"alpha": 5 * ONE_ETHER, "beta": 0, "evm-a": 5 * ONE_ETHER, "evm-b": ONE_ETHER}
        self.check("deposited", await self._read_balances(bridge) == expected, "the rollups credit the deposits")
        is_registered = await bridge.get_exit(self.erin.address) == self.address
        self.check("registered", is_registered, "her L1 address is her account's exit address")

    async def _trade(self, bridge: Bridge, bob: Account) -> None:
        self.log("She pays Bob 2 ether on alpha for 2 on beta, and 2 on evm-a for 2 on evm-b, in one bundle each.")
        client, amount = bridge.client, 2 * ONE_ETHER
        await client.pay(bob, self.erin.address, 1_000_000)  # Built-in rollups charge fees in units of their own.
        swap = BundleBuilder(client.genesis)
        swap.add_leg("alpha", self.erin, [operation("transfer", ETHER, bob.address, amount)])
        swap.add_leg("beta", bob, [operation("transfer", ETHER, self.erin.address, amount)])
        receipt = await client.transact(swap, self.erin, [bob], seconds=WAIT_SECONDS)
        payment = Call("evm-a", get_address(BOB_KEY), key=self.key, value=amount * WEI_PER_GWEI)
        refund = Call("evm-b", self.address, key=BOB_KEY, value=amount * WEI_PER_GWEI)
        outcome = await EvmClient(client).send_bundle([payment, refund], seconds=WAIT_SECONDS)
        self.check("traded", receipt.status is Status.COMMIT and outcome.is_committed, "both bundles commit")

    async def _force(self, bridge: Bridge, bob: Account) -> None:
        self.log("She sends Bob 1 ether on alpha through the L1, as she would if the validators censored her.")
        transfer = [operation("transfer", ETHER, bob.address, ONE_ETHER)]
        builder = BundleBuilder(bridge.client.genesis).add_leg("alpha", self.erin, transfer)
        receipt = await bridge.wait_for_entry(await bridge.force_bundle(self.key, builder, self.erin), WAIT_SECONDS)
        self.check("forced", receipt.status is Status.COMMIT, f"the forced bundle commits at height {receipt.height}")

    async def _withdraw(self, bridge: Bridge) -> None:
        self.log("She withdraws 1 ether from beta and 2 from evm-b.")
        await bridge.start_withdrawal(self.erin, "beta", self.address, ONE_ETHER)
        height = await bridge.start_withdrawal(self.key, "evm-b", self.address, 2 * ONE_ETHER)
        await bridge.wait_until_anchored(height, WAIT_SECONDS)
        is_paid = await self._collect(bridge) == 3 * ONE_ETHER
        self.check("withdrawn", is_paid, f"the contract pays 3 ether once height {height} is anchored")
        self.check("paid_once", await self._collect(bridge) == 0, "a second attempt pays nothing")

    async def exit_dead_network(self) -> None:
        """Kill the validators, freeze the contract, and exit with proofs from the full node."""
        await trio.to_thread.run_sync(self._kill_validators)
        async with connect(self.devnet, "full0") as bridge:
            self.log("All validators are killed. Erin deposits 1 more ether, which nobody credits.")
            await bridge.deposit(self.key, "evm-a", self.address, ONE_ETHER)
            try:
                await bridge.contract.freeze(BOB_KEY)
            except L1Error as error:
                self.check("not_early", error.reason == "FreezeTooEarly", "the contract cannot be frozen yet")
            else:
                self.check("not_early", False, "the contract was frozen too early")
            self.log("Seven days pass on anvil. She freezes the contract and exits.")
            await bridge.contract.l1.call("evm_increaseTime", [DEFAULT_FREEZE_DELAY_SECONDS])
            await bridge.contract.l1.call("evm_mine", [])
            await bridge.contract.freeze(BOB_KEY)
            paid = await self._collect(bridge)
            text = f"the contract pays {paid / ONE_ETHER:.9f} ether: her balances on four rollups and that deposit"
            self.check("exited", paid == self.remaining + ONE_ETHER, text)

    def _kill_validators(self) -> None:
        """An exit needs a node that has executed the last anchored block, so the full node gets to catch up."""
        *_, third, fourth = validators = self.devnet.validators
        for name in validators[:2]:
            self.devnet.kill(name)
        self.devnet.wait_for_height(["full0"], max(map(self.devnet.get_height, (third, fourth))), WAIT_SECONDS)
        for name in (third, fourth):
            self.devnet.kill(name)

    async def _collect(self, bridge: Bridge) -> int:
        """Return the gwei by which collecting raises Erin's L1 balance."""
        before = await bridge.contract.l1.get_balance(self.address)
        await bridge.collect(BOB_KEY, self.address)
        return (await bridge.contract.l1.get_balance(self.address) - before) // WEI_PER_GWEI

    async def _read_balances(self, bridge: Bridge) -> dict[str, int]:
        balances, key = {}, make_balance_key(ETHER, self.erin.address)
        for name in ("alpha", "beta"):
            balances[name] = int((await bridge.client.get_state_proof("state", rollup=name, key=key)).value or 0)
        for name in ("evm-a", "evm-b"):
            balances[name] = await EvmClient(bridge.client).get_balance(name, self.address) // WEI_PER_GWEI
        return balances


def main(is_json: bool = False) -> int:
    """Run the example and return its exit status."""
    find_anvil()
    log: Callable[[str], object] = (lambda line: None) if is_json else print
    log("Starting anvil, four validators and a full node.")
    with make_devnet() as devnet:
        log(f"The settlement contract is {devnet.ready['l1']['contract']}.")
        story = Story(devnet, log)
        trio.run(story.use_bridge)
        trio.run(story.exit_dead_network)
    is_passed = all(story.checks.values())
    if is_json:
        print(json.dumps({"passed": is_passed, "checks": story.checks}))
    return 0 if is_passed else 1


if __name__ == "__main__":
    raise SystemExit(main())
