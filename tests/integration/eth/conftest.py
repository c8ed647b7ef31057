"""A real node with two EVM rollups in virtual time, and a minimal Ethereum client for it."""

from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import httpx
import pytest
import trio

from sequencer.api.encoding import encode_json, to_json
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.testing.devnet.virtual.world import World
from tests.support.core.evm import EvmHarness, make_evm_genesis, sign
from tests.support.homes import Homes
from tests.support.openrpc import validate_call
from tests.support.waiting import sleep_between_polls

ROLLUPS = "alpha,evm-a:evm,evm-b:evm"
LOGGER = bytes.fromhex("5f355f555f355f5fa1")
"""Stores the first word of its input in slot 0, and logs it as a topic."""
REVERTER = bytes.fromhex("365f5f37365ffd")
"""Reverts with its input."""
LOOP = bytes.fromhex("5b5f56")
NO_WAY = bytes.fromhex("08c379a0") + (32).to_bytes(32) + (6).to_bytes(32) + b"no way".ljust(32, b"\0")


class EthNode:
    """Calls one node of a network. `wallet` assigns nonces and signs bundles."""

    def __init__(self, homes: Homes, http: httpx.AsyncClient, name: str = "val0") -> None:
        self.homes = homes
        self.http = http
        self.name = name
        self.wallet = EvmHarness(make_evm_genesis())
        self.wallet.genesis = homes.genesis

    @property
    def url(self) -> str:
        return self.homes.get_url(self.name)

    async def ask(self, method: str, *params: object, path: str = "/evm/evm-a") -> Any:
        """Return a whole response, validated against the OpenRPC document. Bytes are sent as hex."""
        body = encode_json({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
        headers = {"content-type": "application/json"}
        response = (await self.http.post(self.url + path, content=body, headers=headers)).json()
        if method != "rpc.discover" or path == "/":
            validate_call(method, to_json(params), response)
        return response

    async def call(self, method: str, *params: object, path: str = "/evm/evm-a") -> Any:
        """Return the result of a method that must succeed."""
        response = await self.ask(method, *params, path=path)
        assert "error" not in response, response
        return response["result"]

    async def fail(self, method: str, *params: object) -> tuple[int, str]:
        """Return the error code and message of a method that must fail."""
        error = (await self.ask(method, *params))["error"]
        return error["code"], error["message"]

    async def poll(self, method: str, *params: object, path: str = "/evm/evm-a") -> Any:
        """Return the first result that is not empty."""
        with trio.fail_after(30):
            while True:
                result = await self.call(method, *params, path=path)
                if result:
                    return result
                await sleep_between_polls()

    async def transact(self, transaction: Transaction) -> Any:
        """Sign and send a transaction, and return its receipt."""
        path = "/evm/evm-a" if transaction.chain_id == 901 else "/evm/evm-b"
        digest = await self.call("eth_sendRawTransaction", sign(transaction).raw, path=path)
        return await self.poll("eth_getTransactionReceipt", digest, path=path)

    async def wait_for_next_block(self) -> None:
        """Wait for a new block of evm-a, whose calls see all earlier writes to other chains."""
        number = int(await self.call("eth_blockNumber"), 16)
        await self.poll("eth_getBlockByNumber", hex(number + 1), False)

    async def deploy(self, code: bytes, chain_id: int = 901) -> bytes:
        """Create a contract with this runtime code of at most 255 bytes, and return its address."""
        initcode = bytes((0x60, len(code))) + bytes.fromhex("8060095f395ff3") + code
        receipt = await self.transact(self.wallet.make(chain_id, to=b"", data=initcode))
        return bytes.fromhex(receipt["contractAddress"][2:])


async def start_node(homes: Homes, http: httpx.AsyncClient) -> EthNode:
    """Start the validators, and return a client of val0 once evm-a has its first block."""
    await homes.start()
    node = EthNode(homes, http)
    await node.poll("eth_getBlockByNumber", "0x1", False)
    return node


@pytest.fixture
async def http() -> AsyncIterator[httpx.AsyncClient]:
    async with httpx.AsyncClient(verify=False, timeout=60) as client:
        yield client


@pytest.fixture
async def node(world: World, tmp_path: Path, http: httpx.AsyncClient) -> EthNode:
    """The only validator of a new network with `ROLLUPS`."""
    return await start_node(Homes(tmp_path, world, ("val0",), rollups=ROLLUPS), http)
