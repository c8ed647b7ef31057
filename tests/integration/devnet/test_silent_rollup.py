"""The executors of the rollup `right` are silent, and the users of other rollups do not wait for them."""

import json
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial

import pytest
import trio

from sequencer.node.http.limits import RpcLimits
from sequencer.sdk import Account
from sequencer.sdk.connection.transport import MAX_CONNECTIONS
from sequencer.sdk.errors import ClientError, ResponseError
from sequencer.sdk.evm import Call, EvmClient, RevertedError, derive_key
from sequencer.testing import Checker, Devnet
from sequencer.testing.rpc import call, send
from tests.support.tools import needs_engine
from tests.support.waiting import pass_virtual_time

pytestmark = needs_engine

WALLETS = RpcLimits().max_requests + 16
RECIPIENT = bytes([7]) * 20
REVERTING_CODE = bytes.fromhex("5f5ffd")
FOREVER_SECONDS = 1e6


def make_devnet(rollups: str = "inner:evm,left:evm:executors=1,right:evm:executors=1") -> Devnet:
    options = ["--set", 'rpc.trusted_proxies=["127.0.0.1"]']
    return Devnet(validators=1, rollups=rollups, options=options, time="virtual", seed=1)


def pay(rollup: str, sender: int = 0) -> Call:
    return Call(rollup, RECIPIENT, value=1, key=derive_key(sender))


@contextmanager
def flood(url: str, method: str, *parameters: object) -> Iterator[list[threading.Thread]]:
    """Make a call from many IP addresses at once, and yield the threads that wait for the answers."""
    body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters})

    def ask(wallet: int) -> None:
        send(url, body, 15, {"x-forwarded-for": f"198.51.100.{wallet + 1}"})

    threads = [threading.Thread(target=ask, args=(wallet,)) for wallet in range(WALLETS)]
    for thread in threads:
        thread.start()
    try:
        trio.run(pass_virtual_time, 0.1)  # In virtual time, all requests have then arrived.
        yield threads
    finally:
        for thread in threads:
            thread.join()


@asynccontextmanager
async def keep_waiting(requests: Sequence[Callable[[], Awaitable[object]]]) -> AsyncIterator[None]:
    """Start requests in the background, and fail if one of them ends before the block does."""

    async def run(request: Callable[[], Awaitable[object]]) -> None:
        with suppress(ClientError):
            await request()
        pytest.fail("the block has lasted until a call to the silent rollup ended")

    async with trio.open_nursery() as nursery:
        for request in requests:
            nursery.start_soon(run, request)
        await pass_virtual_time(0.1)
        yield
        nursery.cancel_scope.cancel()


def test_flood_for_a_silent_rollup_leaves_slots_and_connections_for_the_others() -> None:
    async def sign() -> dict[str, object]:
        async with EvmClient(url) as client:
            item = await client.sign_bundle([pay("left", sender=1), pay("right", sender=1)])
        return {"txs": [f"0x{leg.raw.hex()}" for leg in item.transactions], "validUntil": hex(item.valid_until)}

    async def use_other_rollups() -> None:
        async with EvmClient(url) as client:
            await client.transact(pay("inner"))
            await client.send_bundle([pay("left"), pay("inner")])

    with make_devnet() as devnet:
        url = devnet.get_url("val0")
        bundle = trio.run(sign)
        devnet.pause("right-0")
        with (
            flood(f"{url}/evm/right", "eth_getBalance", f"0x{RECIPIENT.hex()}", "latest") as reads,
            flood(url, "seq_simulateRawBundle", bundle) as bundles,
        ):
            trio.run(use_other_rollups)
            for threads in (reads, bundles):
                assert sum(thread.is_alive() for thread in threads) >= RpcLimits().max_requests
            devnet.resume("right-0")
        call(f"{url}/evm/right", "eth_blockNumber")


def test_client_with_calls_to_a_silent_rollup_gets_outcomes_on_the_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sequencer.node.rpc.eth.service.REPORT_SECONDS", FOREVER_SECONDS)

    async def run() -> None:
        async with EvmClient([devnet.get_url("val0"), devnet.get_url("right-0")]) as client:
            payer = Account((await client.client.get_dev_accounts())[0].seed)
            unsent = await client.sign_bundle([pay("left", sender=1), pay("inner", sender=1)])
            for name in ("STRAGGLER_SECONDS", "SILENCE_SECONDS"):
                monkeypatch.setattr(f"sequencer.sdk.connection.routing.{name}", FOREVER_SECONDS)
            await trio.to_thread.run_sync(devnet.pause, "right-0")
            await pass_virtual_time(2)  # The next call makes a new survey.
            async with EvmClient(devnet.get_url("val0")) as busy:
                reads = [partial(busy.get_balance, "right", RECIPIENT)] * MAX_CONNECTIONS
                async with keep_waiting([*reads, partial(busy.transact, pay("right"))]):
                    await busy.transact(pay("inner"))
                    assert await client.find_report(unsent) is None
                    outcome = await client.send_bundle([pay("left"), pay("inner")])
                    assert outcome.item is not None
                    report = await client.request("left", "seq_getRawBundle", outcome.item.id)
                    assert report["status"] == "committed"
                    failing = Call("left", b"", REVERTING_CODE, key=derive_key(0), gas=100_000)
                    with pytest.raises(RevertedError):
                        await client.send_bundle([failing], payer=payer)

    with make_devnet() as devnet:
        trio.run(run)


def test_relay_believes_a_refusal_and_leaves_a_silent_executor_without_failing_a_call() -> None:
    async def run() -> None:
        async with EvmClient(devnet.get_url("val0")) as client:
            waiting = partial(Call, "right", RECIPIENT, key=derive_key(1), nonce=5)
            await client.submit(await client.sign_transaction(waiting(value=1)))
            with pytest.raises(ResponseError, match="underpriced"):
                await client.submit(await client.sign_transaction(waiting(value=2)))
            await trio.to_thread.run_sync(devnet.pause, "right-0")
            assert await client.get_balance("right", RECIPIENT) == 0

    with make_devnet("right:evm:executors=3") as devnet:
        trio.run(run)


@pytest.mark.release
def test_checker_keeps_committing_on_another_rollup_during_a_long_silence() -> None:
    with make_devnet("inner:evm,right:evm:executors=1") as devnet, Checker(devnet, rate=2) as checker:
        devnet.pause("right-0")
        for _ in range(3):
            with flood(f"{devnet.get_url('val0')}/evm/right", "eth_blockNumber"):
                checker.wait(checker.progress.make_condition())
