"""Bundles over two EVM chains while validators are killed and restarted.

Bundle number n transfers 2**n tokens to the same recipient on both chains. The recipient's two balances therefore show
which legs took effect, and a leg that took effect twice would corrupt them.
"""

from collections.abc import Mapping, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field
from itertools import cycle

import pytest
import trio

from sequencer.api.contracts import load_contract
from sequencer.api.mnemonic import ACCOUNT_COUNT, derive_key
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.abi import encode_call
from sequencer.sdk.errors import ResponseError, UnreachableError
from sequencer.sdk.evm import Call, EvmClient, SignedItem
from sequencer.testing import Devnet
from tests.support.waiting import pass_virtual_time

ROLLUPS = ("evm-a", "evm-b")
KEYS = [derive_key(index) for index in range(ACCOUNT_COUNT)]
RECIPIENT = bytes([7]) * 20
BUNDLES = 200
BUNDLES_PER_ROUND = 40
VICTIMS = (["val0"], ["val1"], ["val2", "val3"], ["val0", "val1", "val2", "val3"], ["val3"])
"""The validators to kill in each round."""
BALANCE = 2**BUNDLES
NO_EXPIRY = 2**40
ROUND_SECONDS = 90
RETRY_SECONDS = 0.05


def get_failing_leg(number: int) -> int | None:
    return {3: 0, 5: 1}.get(number % 7)


def make_transfer(rollup: str, token: bytes, key: bytes, to: bytes, amount: int, nonce: int | None = None) -> Call:
    return Call(rollup, token, encode_call("transfer(address,uint256)", to, amount), key=key, gas=65_000, nonce=nonce)


async def deploy_token(evm: EvmClient) -> bytes:
    """Deploy a token at the same address on both chains, and fund every sender."""
    arguments = encode_call("(string,string,address,uint256)", "", "", get_address(KEYS[0]), len(KEYS) * BALANCE)
    for rollup in ROLLUPS:
        token = await evm.deploy(rollup, load_contract("Token").bytecode + arguments, key=KEYS[0], salt=bytes(32))
        await evm.send_bundle([make_transfer(rollup, token, KEYS[0], get_address(key), BALANCE) for key in KEYS[1:]])
    return token


async def sign_bundles(evm: EvmClient, token: bytes) -> list[SignedItem]:
    first_nonces = [await evm.get_nonce(ROLLUPS[0], get_address(key)) for key in KEYS]
    items = []
    for number in range(BUNDLES):
        turn, sender = divmod(number, len(KEYS))
        amounts = [2 * BALANCE if leg == get_failing_leg(number) else 2**number for leg in range(2)]
        legs = [
            make_transfer(rollup, token, KEYS[sender], RECIPIENT, amount, first_nonces[sender] + turn)
            for rollup, amount in zip(ROLLUPS, amounts, strict=True)
        ]
        items.append(await evm.sign_bundle(legs, valid_until=NO_EXPIRY))
    return items


@dataclass
class Round:
    """Concurrent senders, and a crash when half of their bundles have been accepted."""

    cluster: Devnet
    clients: Mapping[str, EvmClient]
    victims: Sequence[str]
    accepted: list[SignedItem] = field(default_factory=list)

    async def run(self, items: Sequence[SignedItem]) -> None:
        names = list(self.clients)
        async with trio.open_nursery() as nursery:
            for sender in range(len(KEYS)):
                first = sender % len(names)
                nursery.start_soon(self._send, items[sender :: len(KEYS)], names[first:] + names[:first])

    async def _send(self, items: Sequence[SignedItem], names: Sequence[str]) -> None:
        """Send each bundle until one node returns its hash, and never again. Change nodes only after a failure."""
        nodes = cycle(names)
        name = next(nodes)
        for item in items:
            while not await try_submit(self.clients[name], item):
                name = next(nodes)
                await pass_virtual_time(RETRY_SECONDS)
            self.accepted.append(item)
            if len(self.accepted) == BUNDLES_PER_ROUND // 2:
                for victim in self.victims:
                    await trio.to_thread.run_sync(self.cluster.kill, victim)
                for victim in self.victims:
                    await trio.to_thread.run_sync(self.cluster.restart, victim)  # The other senders keep going.


async def try_submit(evm: EvmClient, item: SignedItem) -> bool:
    try:
        await evm.submit(item)
    except UnreachableError:
        return False
    except ResponseError as error:
        if error.is_retryable:
            return False
        if "nonce too low" not in error.message:  # A node may have ordered the bundle and died before answering.
            raise
    return True


def wait_for_agreement(cluster: Devnet) -> None:
    """Wait until all nodes have the full node's latest block, and compare their commitments."""
    height = cluster.get_height("full0")
    cluster.wait_for_height(cluster.nodes, height)
    assert len({cluster.get_commitment(name, height) for name in cluster.nodes}) == 1


async def check_crashes(cluster: Devnet) -> None:
    names = [*cluster.validators, *cluster.full_nodes]
    async with AsyncExitStack() as stack:
        clients = {name: await stack.enter_async_context(EvmClient(cluster.get_url(name))) for name in names}
        observer = clients["full0"]
        token = await deploy_token(observer)
        items = await sign_bundles(observer, token)
        await trio.to_thread.run_sync(wait_for_agreement, cluster)
        for start, victims in zip(range(0, BUNDLES, BUNDLES_PER_ROUND), VICTIMS, strict=True):
            batch = items[start : start + BUNDLES_PER_ROUND]
            with trio.fail_after(ROUND_SECONDS):
                await Round(cluster, clients, victims).run(batch)
                for evm in clients.values():
                    for last in batch[-len(KEYS) :]:
                        await evm.client.wait_for_final(last.id, ROUND_SECONDS)

        committed = [number for number in range(BUNDLES) if get_failing_leg(number) is None]
        proven = [(await observer.client.wait_for_final(item.id)).status for item in items]
        assert proven == [Status.COMMIT if number in committed else Status.ABORT for number in range(BUNDLES)]
        heads = {rollup: await observer.request(rollup, "eth_getBlockByNumber", "latest", False) for rollup in ROLLUPS}
        await trio.to_thread.run_sync(wait_for_agreement, cluster)
        for evm in clients.values():
            for rollup, head in heads.items():
                balance = await evm.read(rollup, token, "balanceOf(address)(uint256)", RECIPIENT)
                assert balance == sum(2**number for number in committed)
                # The block has the state root, and its hash covers all earlier blocks.
                assert await evm.request(rollup, "eth_getBlockByNumber", head["number"], False) == head


@pytest.mark.release
@pytest.mark.timeout(400)
def test_A32_bundles_are_neither_partial_nor_lost_when_validators_are_killed() -> None:
    with Devnet(rollups="evm-a:evm,evm-b:evm", full_nodes=1, time="virtual", seed=1) as cluster:
        trio.run(check_crashes, cluster)
