"""Take ether from the L1 through cross-rollup bundles and back, then kill every validator and exit.

The example starts a devnet of its own on anvil. Erin, a new user, has an L1 key, which is also her key on the EVM
rollups, and an account on the built-in rollups.
"""

import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field

import trio

from examples.reporting import Checklist, Log, make_log, report_result
from sequencer.sdk import Account, BundleBuilder, Client, Genesis, Status, make_balance_key, operation
from sequencer.sdk.bridge import DEFAULT_FREEZE_DELAY_SECONDS, ETHER, WEI_PER_GWEI, Bridge, L1Client, L1Error
from sequencer.sdk.evm import Call, EvmClient, derive_key, get_address
from sequencer.testing import Devnet, find_anvil

ONE_ETHER = 10**9
"""In gwei, the unit of the bridge."""
BOB_KEY = derive_key(1)
"""Bob also pays for collecting Erin's ether, so that her L1 balance shows the exact payments."""
FEE_UNITS = 1_000_000
"""What Bob gives Erin for her fees on the built-in rollups, which are not paid in ether."""
WAIT_SECONDS = 90


def make_devnet() -> Devnet:
    """Describe the network. Its full node outlives the validators."""
    options = ("--l1", "anvil", "--epoch-seconds", "2", "--set", "storage.durability=os")
    return Devnet(rollups="alpha,beta,evm-a:evm,evm-b:evm", full_nodes=1, options=options, strict=False)


@asynccontextmanager
async def connect(devnet: Devnet, node: str) -> AsyncIterator[Bridge]:
    """Connect to one node and to the devnet's L1."""
    genesis = Genesis.from_bytes(await trio.Path(devnet.ready["genesis"]).read_bytes())
    async with Client(devnet.get_url(node), genesis) as client, L1Client(devnet.ready["l1"]["rpc"]) as l1:
        yield await Bridge.connect(client, l1)


@dataclass
class Scenario:
    """The steps of the example."""

    devnet: Devnet
    log: Log
    checks: Checklist
    key: bytes = field(default_factory=lambda: secrets.token_bytes(32))
    """Erin's key on the L1 and on the EVM rollups."""
    erin: Account = field(default_factory=lambda: Account(secrets.token_bytes(32)))
    """Erin's account on the built-in rollups."""
    remaining_gwei: int = 0
    """What Erin has on all rollups at the end of `use_bridge`."""

    @property
    def address(self) -> bytes:
        """Erin's address on the L1 and on the EVM rollups."""
        return get_address(self.key)

    async def use_bridge(self) -> None:
        """Deposit, trade, force a transfer and withdraw."""
        async with connect(self.devnet, "val0") as bridge:
            seeds = {account.name: account.seed for account in await bridge.client.get_dev_accounts()}
            bob = Account(seeds["bob"])
            await self._deposit(bridge)
            await self._trade(bridge, bob)
            await self._force(bridge, bob)
            await self._withdraw(bridge)
            balances = await self._read_balances(bridge)
            self.remaining_gwei = sum(balances.values())

    async def _deposit(self, bridge: Bridge) -> None:
        self.log("Erin deposits 5 ether on alpha and 5 on evm-a, and 1 on evm-b for gas.")
        await bridge.contract.l1.call("anvil_setBalance", [self.address, hex(100 * ONE_ETHER * WEI_PER_GWEI)])
        records = [
            await bridge.deposit(self.key, "alpha", self.erin, 5 * ONE_ETHER),
            await bridge.deposit(self.key, "evm-a", self.address, 5 * ONE_ETHER),
            await bridge.deposit(self.key, "evm-b", self.address, ONE_ETHER),
        ]
        for record in records:
            await bridge.wait_for_entry(record, WAIT_SECONDS)
        expected = {"alpha": 5 * ONE_ETHER, "beta": 0, "evm-a": 5 * ONE_ETHER, "evm-b": ONE_ETHER}
        balances = await self._read_balances(bridge)
        self.checks.record("deposited", balances == expected, "the rollups credit the deposits")
        is_registered = await bridge.get_exit(self.erin.address) == self.address
        self.checks.record("registered", is_registered, "her L1 address is her account's exit address")

    async def _trade(self, bridge: Bridge, bob: Account) -> None:
        self.log("She pays Bob 2 ether on alpha for 2 on beta, and 2 on evm-a for 2 on evm-b, in one bundle each.")
        client = bridge.client
        amount = 2 * ONE_ETHER
        await client.pay(bob, self.erin.address, FEE_UNITS)

        swap = BundleBuilder(client.genesis)
        swap.add_leg("alpha", self.erin, [operation("transfer", ETHER, bob.address, amount)])
        swap.add_leg("beta", bob, [operation("transfer", ETHER, self.erin.address, amount)])
        receipt = await client.transact(swap, self.erin, [bob], seconds=WAIT_SECONDS)

        erin_pays = Call("evm-a", get_address(BOB_KEY), key=self.key, value=amount * WEI_PER_GWEI)
        bob_pays = Call("evm-b", self.address, key=BOB_KEY, value=amount * WEI_PER_GWEI)
        outcome = await EvmClient(client).send_bundle([erin_pays, bob_pays], seconds=WAIT_SECONDS)
        self.checks.record("traded", receipt.status is Status.COMMIT and outcome.is_committed, "both bundles commit")

    async def _force(self, bridge: Bridge, bob: Account) -> None:
        self.log("She sends Bob 1 ether on alpha through the L1, as she would if the validators censored her.")
        transfer = [operation("transfer", ETHER, bob.address, ONE_ETHER)]
        builder = BundleBuilder(bridge.client.genesis).add_leg("alpha", self.erin, transfer)
        record = await bridge.force_bundle(self.key, builder, self.erin)
        receipt = await bridge.wait_for_entry(record, WAIT_SECONDS)
        self.checks.record(
            "forced", receipt.status is Status.COMMIT, f"the forced bundle commits at height {receipt.height}"
        )

    async def _withdraw(self, bridge: Bridge) -> None:
        self.log("She withdraws 1 ether from beta and 2 from evm-b.")
        await bridge.start_withdrawal(self.erin, "beta", self.address, ONE_ETHER)
        height = await bridge.start_withdrawal(self.key, "evm-b", self.address, 2 * ONE_ETHER)
        await bridge.wait_until_anchored(height, WAIT_SECONDS)
        paid = await self._collect(bridge)
        self.checks.record(
            "withdrawn", paid == 3 * ONE_ETHER, f"the contract pays 3 ether once height {height} is anchored"
        )
        paid_again = await self._collect(bridge)
        self.checks.record("paid_once", paid_again == 0, "a second attempt pays nothing")

    async def exit_dead_network(self) -> None:
        """Kill the validators, freeze the contract, and exit with proofs from the full node."""
        await trio.to_thread.run_sync(self._kill_validators)
        async with connect(self.devnet, "full0") as bridge:
            self.log("All validators are killed. Erin deposits 1 more ether, which nobody credits.")
            await bridge.deposit(self.key, "evm-a", self.address, ONE_ETHER)
            try:
                await bridge.contract.freeze(BOB_KEY)
            except L1Error as error:
                self.checks.record("not_early", error.reason == "FreezeTooEarly", "the contract cannot be frozen yet")
            else:
                self.checks.record("not_early", False, "the contract was frozen too early")
            self.log("Seven days pass on anvil. She freezes the contract and exits.")
            await bridge.contract.l1.call("evm_increaseTime", [DEFAULT_FREEZE_DELAY_SECONDS])
            await bridge.contract.l1.call("evm_mine", [])
            await bridge.contract.freeze(BOB_KEY)
            paid = await self._collect(bridge)
            text = f"the contract pays {paid / ONE_ETHER:.9f} ether: her balances on four rollups and that deposit"
            self.checks.record("exited", paid == self.remaining_gwei + ONE_ETHER, text)

    def _kill_validators(self) -> None:
        """Stop the chain by killing two validators, let the full node catch up, and kill the other two."""
        survivors = self.devnet.validators[2:]
        for name in self.devnet.validators[:2]:
            self.devnet.kill(name)
        # An exit needs a node that has executed the last anchored block.
        last_height = max(self.devnet.get_height(name) for name in survivors)
        self.devnet.wait_for_height(["full0"], last_height, WAIT_SECONDS)
        for name in survivors:
            self.devnet.kill(name)

    async def _collect(self, bridge: Bridge) -> int:
        """Collect what the contract owes Erin, and return the gwei by which her L1 balance rises."""
        before = await bridge.contract.l1.get_balance(self.address)
        await bridge.collect(BOB_KEY, self.address)
        after = await bridge.contract.l1.get_balance(self.address)
        return (after - before) // WEI_PER_GWEI

    async def _read_balances(self, bridge: Bridge) -> dict[str, int]:
        """Return Erin's gwei on each rollup."""
        balances = {}
        balance_key = make_balance_key(ETHER, self.erin.address)
        for name in ("alpha", "beta"):
            proven = await bridge.client.get_state_proof("state", rollup=name, key=balance_key)
            balances[name] = int(proven.value or 0)
        for name in ("evm-a", "evm-b"):
            balances[name] = await EvmClient(bridge.client).get_balance(name, self.address) // WEI_PER_GWEI
        return balances


def main(is_json: bool = False) -> int:
    """Run the example and return its exit status."""
    find_anvil()
    log = make_log(is_json)
    log("Starting anvil, four validators and a full node.")
    with make_devnet() as devnet:
        log(f"The settlement contract is {devnet.ready['l1']['contract']}.")
        scenario = Scenario(devnet, log, Checklist(log))
        trio.run(scenario.use_bridge)
        trio.run(scenario.exit_dead_network)
    return report_result(scenario.checks.to_json(), is_json)


if __name__ == "__main__":
    raise SystemExit(main())
