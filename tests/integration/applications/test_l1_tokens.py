"""The example's bridge for an ERC-20 token, with real nodes and a real anvil."""

import random
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, chdir, contextmanager
from dataclasses import replace
from itertools import product
from pathlib import Path

import pytest
import trio

from examples.bridge import connect
from examples.erc20 import ROLLUPS, freeze, make_devnet
from examples.l1_tokens.client import (
    CLAIM,
    SOURCES,
    WAIT_SECONDS,
    ClaimKind,
    Deposit,
    EscrowClient,
    deploy_on_anvil,
    read_l1,
    send_on_anvil,
)
from sequencer.protocol.ethereum.l1_messages import L1_MESSAGES_ADDRESS
from sequencer.sdk import ResponseError
from sequencer.sdk.abi import encode_call
from sequencer.sdk.bridge import Bridge
from sequencer.sdk.evm import Call, RevertedError, compile_contracts, derive_key, get_address, keccak
from sequencer.testing import Devnet
from tests.support.devnet import restart_with_settings, wait_for_pruning
from tests.support.repository import ROOT
from tests.support.tools import TOOL_PATH, needs_engine, needs_foundry, needs_node

pytestmark = [needs_engine, needs_foundry, needs_node, pytest.mark.release]
KEYS = {get_address(key): key for key in map(derive_key, (3, 4, 5))}
USERS = ALICE, BOB, MALLORY = tuple(KEYS)
NOBODY = bytes(20)
UNLISTED = "evm-c"
INITIAL_BALANCE = 10**30
SHORT_RETENTION = {
    "storage.archive": False,
    "storage.retain_heights": 8,
    "storage.retain_empty_heights": 0,
    "storage.retain_seconds": 0,
}


@pytest.fixture(scope="module")
def initcodes() -> dict[str, bytes]:
    with chdir(ROOT):
        return compile_contracts(*SOURCES, Path(__file__).with_name("OddToken.sol"))


@pytest.fixture(autouse=True)
def _anvil_on_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", TOOL_PATH)


@asynccontextmanager
async def open_network() -> AsyncIterator[tuple[Devnet, Bridge]]:
    """Run a devnet. In a fixture it would not see the test's failure, and would therefore delete its logs."""
    with make_devnet((*ROLLUPS, UNLISTED)) as devnet:
        async with connect(devnet, "val0") as bridge:
            yield devnet, bridge


async def deploy(bridge: Bridge, initcodes: dict[str, bytes], fee_percent: int) -> EscrowClient:
    arguments = encode_call("(address[],uint256,uint256)", USERS, INITIAL_BALANCE, fee_percent)
    token = await deploy_on_anvil(bridge.contract.l1, initcodes["OddToken"] + arguments)
    return await EscrowClient.deploy(bridge, initcodes["TokenEscrow"], token, rollups=ROLLUPS, symbol="ODD", decimals=6)


@contextmanager
def reverts(reason: str) -> Iterator[None]:
    """Expect a revert on either layer, with a text or with an error such as `NotFrozen()`."""
    expected = encode_call(reason) if reason.endswith("()") else reason.encode()
    with pytest.raises((ResponseError, RevertedError)) as caught:
        yield
    if isinstance(caught.value, RevertedError):
        assert expected in caught.value.revert_data
    else:
        assert isinstance(caught.value, ResponseError)
        assert expected.hex() in str(caught.value.data["data"])


async def claim(client: EscrowClient, rollup: str, kind: ClaimKind, payee: bytes, amount: int) -> None:
    """Claim exactly this amount, with its path if the latest checkpoint has one."""
    message_id = await client.get_claim_id(rollup, kind, payee, amount)
    await client.send_with_path(message_id, CLAIM, client.evm.get_rollup(rollup).id, int(kind), payee, amount)


async def wait_for_checkpoint(client: EscrowClient) -> None:
    status = await client.bridge.client.get_bridge_status()
    await client.bridge.wait_until_anchored(status.height, WAIT_SECONDS)


async def test_forged_repeated_early_and_outdated_requests_pay_nothing(initcodes: dict[str, bytes]) -> None:
    async with open_network() as (devnet, bridge):
        client = await deploy(bridge, initcodes, fee_percent=1)
        minted = await client.deposit(KEYS[ALICE], "evm-a", ALICE, 1_000)
        unminted = await client.deposit(KEYS[ALICE], "evm-b", BOB, 100)
        await check_minting(client, minted)
        await check_destinations(client)
        await client.move(KEYS[ALICE], source="evm-a", target="evm-b", recipient=ALICE, amount=600)
        await check_withdrawals(client)
        with reverts("NotFrozen()"):
            await claim(client, "evm-a", ClaimKind.BALANCE, ALICE, 390)
        with reverts("NotFrozen()"):
            await client.refund(unminted)

        # The network keeps running, but nothing that it does after the freeze may count.
        await freeze(bridge)
        await client.finalize_deposit(unminted)
        await client.withdraw(KEYS[ALICE], "evm-a", ALICE, 90)
        for kind, amount in ((ClaimKind.BALANCE, 990), (ClaimKind.BALANCE, 300), (ClaimKind.WITHDRAWN, 90)):
            with reverts("MessageNotProven()"):
                await claim(client, "evm-a", kind, ALICE, amount)
        for deposit in (minted, unminted._replace(sender=MALLORY), unminted._replace(inbox_index=10**6)):
            with reverts("MessageNotProven()"):
                await client.refund(deposit)
        await client.refund(unminted)
        with reverts("MessageAlreadySpent()"):
            await client.refund(unminted)
        # Alice's balance has changed since the checkpoint, and no block shows the earlier one any more.
        await trio.to_thread.run_sync(restart_with_settings, devnet, SHORT_RETENTION)
        await trio.to_thread.run_sync(wait_for_pruning, devnet)
        await client.collect("evm-a", ClaimKind.BALANCE, ALICE)
        with reverts("MessageAlreadySpent()"):
            await claim(client, "evm-a", ClaimKind.BALANCE, ALICE, 390)
        await client.collect("evm-b", ClaimKind.BALANCE, ALICE)
        assert await client.get_l1_balance(client.escrow) == 0
        assert await client.l1.get_balance(client.escrow) == 0, "the escrow has kept a surplus fee"


async def check_minting(client: EscrowClient, deposit: Deposit) -> None:
    """Mint Alice's deposit of 990 on evm-a, and try to mint anything else."""
    message = keccak(encode_call("(address,address,uint256)", ALICE, ALICE, 990))
    recipient = int.from_bytes(keccak(encode_call("(address,bytes32)", client.rollup_token, message))) | 1 << 255
    from_mallory = await client.bridge.contract.deposit(KEYS[MALLORY], deposit.rollup_id, recipient.to_bytes(32), 1)
    forgeries = (
        deposit._replace(amount=1_000),
        deposit._replace(recipient=MALLORY),
        deposit._replace(rollup_id=client.evm.get_rollup("evm-b").id),
        deposit._replace(inbox_index=from_mallory.position),
    )
    for forgery in forgeries:
        with reverts("UnknownMessage()"):
            await client.finalize_deposit(forgery)
    mint = encode_call("crosschainMint(address,uint256)", MALLORY, 1)
    with reverts("not the token bridge"):
        await client.evm.transact(Call("evm-a", client.rollup_token, mint, key=KEYS[MALLORY]))
    await client.finalize_deposit(deposit)
    with reverts("UnknownMessage()"):
        await client.finalize_deposit(deposit)
    assert await client.get_balance("evm-a", ALICE) == 990


async def check_destinations(client: EscrowClient) -> None:
    """Try to send Alice's tokens to the places from which they could not return."""
    with reverts("unlisted rollup"):
        await client.deposit(KEYS[ALICE], UNLISTED, ALICE, 1)
    with reverts("invalid recipient"):
        await client.deposit(KEYS[ALICE], "evm-a", NOBODY, 1)
    for payee in (NOBODY, client.escrow):
        with reverts("invalid payee"):
            await client.withdraw(KEYS[ALICE], "evm-a", payee, 1)
    initcode = await read_l1(client.l1, client.escrow, "rollupTokenInitcode()(bytes)")
    with pytest.raises(RevertedError):
        await client.evm.deploy(UNLISTED, initcode, key=KEYS[MALLORY], salt=bytes(32))
    with reverts("not an ERC-7802 token"):
        await client.move(KEYS[ALICE], source="evm-a", target=UNLISTED, recipient=ALICE, amount=1)


async def check_withdrawals(client: EscrowClient) -> None:
    """Withdraw 200 from evm-b to Bob twice, and try to be paid anything else."""
    rollup_a, rollup_b = (client.evm.get_rollup(name).id for name in ROLLUPS)
    kind = ClaimKind.WITHDRAWN
    message = keccak(encode_call("(uint8,address,uint256)", int(kind), MALLORY, 200))
    data = encode_call("send(address,bytes32)", client.escrow, message)
    await client.evm.transact(Call("evm-b", L1_MESSAGES_ADDRESS, data, key=KEYS[MALLORY]))
    from_mallory = await replace(client, rollup_token=MALLORY).get_claim_id("evm-b", kind, MALLORY, 200)
    for total in (200, 400):
        await client.withdraw(KEYS[ALICE], "evm-b", BOB, 200)
        await wait_for_checkpoint(client)
        assert await client.bridge.client.get_claims(from_mallory[-20:])
        genuine = await client.get_claim_id("evm-b", kind, BOB, total)
        balance = await client.get_claim_id("evm-a", ClaimKind.BALANCE, ALICE, 390)
        for message_id, rollup_id, payee, amount in (
            (genuine, rollup_b, BOB, total + 1),
            (genuine, rollup_b, MALLORY, total),
            (genuine, rollup_a, BOB, total),
            (balance, rollup_a, ALICE, 390),
            (from_mallory, rollup_b, MALLORY, 200),
        ):
            with reverts("MessageNotProven()"):
                await client.send_with_path(message_id, CLAIM, rollup_id, int(kind), payee, amount)
        await claim(client, "evm-b", kind, BOB, total)
        with reverts("MessageAlreadySpent()"):
            await claim(client, "evm-b", kind, BOB, total)
        assert await client.get_l1_balance(BOB) == INITIAL_BALANCE + total * 99 // 100


class RandomUsers:
    """Takes random actions, and keeps its own account of where each token should be."""

    def __init__(self, client: EscrowClient, rng: random.Random, fee_percent: int) -> None:
        self.client = client
        self.rng = rng
        self.fee_percent = fee_percent
        self.l1_balances = dict.fromkeys(USERS, INITIAL_BALANCE)
        self.balances: Counter[tuple[str, bytes]] = Counter()
        self.unpaid: Counter[tuple[str, bytes]] = Counter()
        self.unminted: list[tuple[str, Deposit]] = []
        self.blocked = NOBODY

    async def deposit(self) -> None:
        sender, recipient = self.rng.choices(USERS, k=2)
        rollup = self.rng.choice(ROLLUPS)
        amount = self.rng.choice([1_000, self.rng.randrange(2**80)])
        deposit = await self.client.deposit(KEYS[sender], rollup, recipient, amount)
        assert deposit.amount == self._deduct_fee(amount)
        self.l1_balances[sender] -= amount
        self.unminted.append((rollup, deposit))

    async def mint(self) -> None:
        if not self.unminted:
            await self.deposit()
        rollup, deposit = self.unminted.pop(self.rng.randrange(len(self.unminted)))
        await self.client.finalize_deposit(deposit)
        self.balances[rollup, deposit.recipient] += deposit.amount

    async def move(self) -> None:
        source, owner, amount = await self._debit()
        target = self.rng.choice(ROLLUPS)
        recipient = self.rng.choice(USERS)
        await self.client.move(KEYS[owner], source=source, target=target, recipient=recipient, amount=amount)
        self.balances[target, recipient] += amount

    async def withdraw(self) -> None:
        rollup, owner, amount = await self._debit()
        payee = self.rng.choice(USERS)
        await self.client.withdraw(KEYS[owner], rollup, payee, amount)
        self.unpaid[rollup, payee] += amount

    async def collect_withdrawals(self) -> None:
        """Collect all withdrawals, while the token blocks one of their payees."""
        while not self.unpaid.total():
            await self.withdraw()
        await self.block(self.rng.choice([payee for (_, payee), due in self.unpaid.items() if due]))
        await wait_for_checkpoint(self.client)
        await self._collect(ClaimKind.WITHDRAWN, self.unpaid)

    async def block(self, account: bytes) -> None:
        await send_on_anvil(self.client.l1, self.client.l1_token, encode_call("setBlocked(address)", account))
        self.blocked = account

    async def exit(self) -> None:
        await self._collect(ClaimKind.WITHDRAWN, self.unpaid)
        await self._collect(ClaimKind.BALANCE, self.balances)
        for rollup, deposit in list(self.unminted):
            if deposit.sender == self.blocked:
                with reverts("blocked"):
                    await self.client.refund(deposit)
            else:
                await self.client.refund(deposit)
                self.unminted.remove((rollup, deposit))
                self.l1_balances[deposit.sender] += self._deduct_fee(deposit.amount)

    async def check_l1(self) -> None:
        owed = self.balances.total() + self.unpaid.total() + sum(deposit.amount for _, deposit in self.unminted)
        assert await self.client.get_l1_balance(self.client.escrow) == owed
        assert {user: await self.client.get_l1_balance(user) for user in USERS} == self.l1_balances

    async def check_rollups(self) -> None:
        for rollup, user in product(ROLLUPS, USERS):
            assert await self.client.get_balance(rollup, user) == self.balances[rollup, user]

    async def _collect(self, kind: ClaimKind, due: Counter[tuple[str, bytes]]) -> None:
        for rollup, payee in product(ROLLUPS, USERS):
            if payee == self.blocked and due[rollup, payee]:
                with reverts("blocked"):
                    await self.client.collect(rollup, kind, payee)
            else:
                await self.client.collect(rollup, kind, payee)
                self.l1_balances[payee] += self._deduct_fee(due.pop((rollup, payee), 0))

    async def _debit(self) -> tuple[str, bytes, int]:
        """Subtract nothing, a part or all from one balance, and return its rollup, its owner and the amount."""
        if not self.balances.total():
            await self.mint()
        rollup, owner = self.rng.choice([account for account, balance in self.balances.items() if balance])
        amount = self.balances[rollup, owner] * self.rng.randint(0, 4) // 4
        self.balances[rollup, owner] -= amount
        return rollup, owner, amount

    def _deduct_fee(self, amount: int) -> int:
        return amount - amount * self.fee_percent // 100


@pytest.mark.parametrize(("seed", "fee_percent"), [(1, 0), (2, 3)])
async def test_random_deposits_moves_withdrawals_and_a_freeze_conserve_the_token(
    initcodes: dict[str, bytes], seed: int, fee_percent: int
) -> None:
    async with open_network() as (network, bridge):
        client = await deploy(bridge, initcodes, fee_percent)
        rng = random.Random(seed)
        users = RandomUsers(client, rng, fee_percent)
        counts = {users.deposit: 6, users.mint: 4, users.move: 16, users.withdraw: 8, users.collect_withdrawals: 3}
        for action in rng.sample(list(counts), counts=counts.values(), k=sum(counts.values())):
            await action()
            await users.check_l1()
            await users.check_rollups()

        await wait_for_checkpoint(client)
        await trio.to_thread.run_sync(network.kill, "val1")
        await users.deposit()
        await freeze(bridge)
        await users.exit()
        await users.check_l1()
        await users.block(NOBODY)
        await users.exit()
        await users.check_l1()
        assert await client.get_l1_balance(client.escrow) == 0
