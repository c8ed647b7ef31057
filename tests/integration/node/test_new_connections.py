"""A saturated validator serves new connections about as soon as open ones. The tests run in virtual time."""

import itertools
from contextlib import AsyncExitStack
from urllib.parse import urlsplit

import pytest
import trio

from sequencer import sdk
from sequencer.testing import Devnet
from tests.support.waiting import pass_virtual_time

CLIENTS = 150
TRANSFERS_PER_SECOND = 400
NONCE_KEYS = 16
MAX_TURNS = 8
"""How many calls an open connection may complete in sequence while a new one waits for its first answer."""


async def offer_transfers(url: str) -> None:
    async with sdk.Client(url) as client:
        genesis = await client.fetch_genesis()
        accounts = await client.get_dev_accounts()
        payers = [sdk.Account(account.seed) for account in accounts if account.name.startswith("load")]
        async with sdk.open_sender(client, lambda completion: None) as sender:
            for sequence in itertools.count():
                for payer, key in itertools.product(payers, range(NONCE_KEYS)):
                    transfer = sdk.operation("transfer", "gold", payer.address, 1)
                    builder = sdk.BundleBuilder(genesis).add_leg("alpha", payer, [transfer])
                    await sender.send(sdk.sign_bundle(builder.build(payer, sequence, 0, nonce_key=key), [payer]), None)
                    await pass_virtual_time(1 / TRANSFERS_PER_SECOND)


async def ask_whether_live(stream: trio.SocketStream) -> None:
    await stream.send_all(b"GET /live HTTP/1.1\r\nhost: localhost\r\n\r\n")
    assert (await stream.receive_some()).startswith(b"HTTP/1.1 200")


async def count_turns(url: str, gap_seconds: float) -> list[int]:
    """Return, for each new client, how many calls an open connection has completed while that client waited."""
    port = urlsplit(url).port
    assert port is not None
    turn = 0
    waited_turns: list[int] = []

    async def call_repeatedly() -> None:
        nonlocal turn
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            while True:
                await ask_whether_live(stream)
                turn += 1

    async def call_once() -> None:
        first_turn = turn
        await ask_whether_live(await streams.enter_async_context(await trio.open_tcp_stream("127.0.0.1", port)))
        waited_turns.append(turn - first_turn)

    async with AsyncExitStack() as streams, trio.open_nursery() as background:
        background.start_soon(offer_transfers, url)
        await pass_virtual_time(1)
        background.start_soon(call_repeatedly)
        async with trio.open_nursery() as clients:
            for _ in range(CLIENTS):
                clients.start_soon(call_once)
                await pass_virtual_time(gap_seconds)
        background.cancel_scope.cancel()
    return waited_turns


@pytest.mark.parametrize("gap_seconds", [pytest.param(0, id="burst"), pytest.param(0.005, id="stream")])
def test_new_connections_to_a_saturated_validator_wait_for_few_calls_of_an_open_one(gap_seconds: float) -> None:
    with Devnet(1, "alpha", time="virtual", seed=1, strict=False) as devnet:
        devnet.cpu_cost("val0", milliseconds=2)
        waited_turns = trio.run(count_turns, devnet.get_url("val0"), gap_seconds)
    assert max(waited_turns) <= MAX_TURNS
