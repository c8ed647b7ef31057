"""One client of a rollup node cannot delay the others. The CPU budget that ensures this needs real time."""

import statistics
from typing import Any

import httpx
import pytest
import trio

from sequencer.api.errors import ErrorCode
from sequencer.testing import Devnet, wait_until
from tests.support.geth import needs_geth

pytestmark = pytest.mark.release

ACCOUNT = "0x" + "77" * 20
ENDLESS_LOOP = "0x5b5f56"
OPEN_CALLS = 16
READS = 5
WAIT_SECONDS = 120


def connect_from(address: str) -> httpx.AsyncClient:
    return httpx.AsyncClient(transport=httpx.AsyncHTTPTransport(local_address=address), timeout=WAIT_SECONDS)


async def post(client: httpx.AsyncClient, url: str, method: str, *params: object) -> Any:
    response = await client.post(url, json={"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
    return response.json()


async def count_heavy_calls_per_read(url: str) -> list[int]:
    """Return how many of a stranger's endless calls run out of gas or time during each of a wallet's reads."""
    counts: list[int] = []
    finished = 0
    progress = trio.lowlevel.ParkingLot()

    async def keep_calling(stranger: httpx.AsyncClient) -> None:
        nonlocal finished
        while len(counts) < READS:
            error = (await post(stranger, url, "eth_call", {"data": ENDLESS_LOOP}, "latest"))["error"]
            if error["code"] != ErrorCode.LIMIT_EXCEEDED:
                assert error["code"] == ErrorCode.UNAVAILABLE or "out of gas" in error["message"]
                finished += 1
                progress.unpark_all()

    async with connect_from("127.0.0.2") as stranger, connect_from("127.0.0.3") as wallet:
        with trio.fail_after(WAIT_SECONDS):
            async with trio.open_nursery() as nursery:
                for _ in range(OPEN_CALLS):
                    nursery.start_soon(keep_calling, stranger)
                for _ in range(READS):
                    await progress.park()
                    before = finished
                    assert "result" in await post(wallet, url, "eth_getBalance", ACCOUNT, "latest")
                    assert "result" in await post(wallet, url, "eth_estimateGas", {"to": ACCOUNT, "data": "0x01"})
                    assert "result" in await post(wallet, url, "eth_call", {"to": ACCOUNT}, "latest")
                    counts.append(finished - before)
    return counts


@pytest.mark.parametrize("kind", ["evm", pytest.param("geth", marks=needs_geth)])
def test_wallet_overtakes_the_heavy_calls_of_a_stranger_on_a_node_without_a_seat(kind: str) -> None:
    with Devnet(1, f"outer:{kind}:executors=1", strict=False) as devnet:
        devnet.add_rollup_node("public", "outer")
        wait_until(lambda: not devnet.call("public", "seq_status")["problems"], WAIT_SECONDS, "a healthy node")
        counts = trio.run(count_heavy_calls_per_read, f"{devnet.get_url('public')}/evm/outer")
    # In a shared queue, as behind a relay, the estimate and the call would each wait for most of the open calls.
    assert statistics.median(counts) < OPEN_CALLS / 2
