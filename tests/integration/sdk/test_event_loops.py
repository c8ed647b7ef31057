"""The SDK under asyncio and without an event loop. The other tests of the SDK run under trio."""

import asyncio
import inspect
import re
import secrets
import socket
import subprocess
import sys
import threading
import traceback
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import aclosing, closing
from itertools import islice
from pathlib import Path
from textwrap import indent
from typing import assert_type

import pytest
import trio

from p2p.addresses import HostPort
from sequencer.api.mnemonic import derive_key
from sequencer.node.genesis.rollups import DEFAULT_ROLLUPS
from sequencer.node.http.config import RpcConfig
from sequencer.node.rpc.server import serve_rpc
from sequencer.protocol.errors import LocalError
from sequencer.protocol.items.outcome import Status
from sequencer.sdk import (
    Account,
    BundleBuilder,
    Client,
    Completion,
    Fate,
    SyncClient,
    open_sender,
    operation,
    request_funds,
    sign_bundle,
)
from sequencer.sdk.errors import UnreachableError
from sequencer.sdk.evm import Call, SyncEvmClient
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from tests.integration.cli.conftest import InstantNode
from tests.support.devnet import start_devnet
from tests.support.guides import read_blocks

GUIDE_URL = "http://127.0.0.1:8600"


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with start_devnet(tmp_path_factory.mktemp("devnet"), "--evm", "--validators", "1") as devnet:
        yield devnet.ready["rpc"]


async def fund_new_account(client: Client) -> tuple[Account, BundleBuilder]:
    """Return an account with a fee balance, and a bundle that it can send repeatedly."""
    account, builder = Account(secrets.token_bytes(32)), BundleBuilder(await client.fetch_genesis())
    await request_funds(client, account.address, asset_amount=0)
    return account, builder.add_leg("alpha", account, [operation("add", "kv/count", 1)])


def run_script(source: str) -> str:
    command = [sys.executable, "-W", "error", "-c", source]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout


def read_example(section: str, url: str) -> str:
    """Return the program in a section of the guide to bundles, changed to call the node at `url`."""
    (source,) = read_blocks("bundles", section, "python")
    return source.replace(GUIDE_URL, url)


@pytest.mark.parametrize("section", ["The Python SDK", "Without an event loop"])
def test_example_in_the_guide_funds_a_new_key_and_commits(url: str, section: str) -> None:
    assert run_script(read_example(section, url)).startswith("COMMIT at height")


def test_simulation_in_the_guide_predicts_a_commit(url: str) -> None:
    simulation = indent(read_example("Simulating", url), "    ")
    source = read_example("Without an event loop", url).replace("\nprint(", f"\n{simulation}\nprint(")
    assert run_script(source).splitlines()[0] == "commit"


def test_condition_in_the_guide_aborts_because_bob_is_rich(url: str) -> None:
    with SyncClient(url) as client:
        builder = BundleBuilder(client.fetch_genesis())
        alice, bob = (Account(entry.seed) for entry in client.get_dev_accounts()[:2])
        exec(read_example("Conditions", url), {"builder": builder, "alice": alice, "bob": bob})
        assert client.transact(builder, alice).reason.startswith("NO:alpha:OUT_OF_RANGE")


def test_proof_of_a_balance_takes_a_printed_address_and_none_is_given_for_a_misspelt_key(url: str) -> None:
    with SyncClient(url) as client:
        client.fetch_genesis()
        address = client.get_dev_accounts()[0].address.hex()
        assert client.get_state_proof("state", rollup="alpha", key=f"balance/gold/0x{address}").value
        with pytest.raises(LocalError, match="key: alpha can never have the key 'sold'"):
            client.get_proof_file("state", rollup="alpha", key="sold")


def test_signature_of_the_seller_in_the_guide_is_void_without_the_payment(url: str) -> None:
    section = "A leg cannot require another leg"
    (output,) = read_blocks("bundles", section, "text")
    assert run_script(read_example(section, url)).splitlines() == output.splitlines()


def test_traceback_of_a_wrong_blocking_call_has_no_frame_of_the_event_loop(url: str) -> None:
    with SyncClient(url) as client:
        account, builder = client.run(fund_new_account)
        with pytest.raises(TypeError, match="simulate") as raised:
            client.simulate(builder, account)  # type: ignore[arg-type, call-arg]
    files = {Path(frame.filename).name for frame in traceback.extract_tb(raised.tb)}
    assert files == {Path(__file__).name, "blocking.py"}


def test_concurrent_sends_from_one_account_commit_under_asyncio(url: str) -> None:
    async def main() -> None:
        async with Client(url) as client:
            account, builder = await fund_new_account(client)
            receipts = await asyncio.gather(*(client.transact(builder, account) for _ in range(10)))
            assert [receipt.status for receipt in receipts] == [Status.COMMIT] * 10
            assert sum((await client.get_account(account.address)).sequences) == 10

    asyncio.run(main())


def test_sender_with_a_full_queue_and_a_dead_node_finishes_under_asyncio(url: str) -> None:
    done: list[Completion] = []

    async def main() -> None:
        async with Client(["http://127.0.0.1:1", url]) as client:
            account, builder = await fund_new_account(client)
            height = (await client.get_status()).height
            async with open_sender(client, done.append, accept_seconds=30, max_transactions=10) as sender:
                for sequence in range(30):
                    await sender.send(sign_bundle(builder.build(account, sequence, height), [account]))
                await sender.drain()

    asyncio.run(main())
    assert [completion.fate for completion in done] == [Fate.FINAL] * 30


def test_threads_that_share_a_sync_client_get_distinct_sequence_numbers(url: str) -> None:
    with SyncClient(url) as client, ThreadPoolExecutor(4) as pool:
        account, builder = client.run(fund_new_account)
        receipts = list(pool.map(lambda _: client.transact(builder, account), range(4)))
        assert [receipt.status for receipt in receipts] == [Status.COMMIT] * 4
        assert sum(assert_type(client.get_account(account.address).sequences, tuple[int, ...])) == 4
    with pytest.raises(LocalError):
        client.get_status()


def test_closing_a_sync_client_ends_the_call_of_another_thread_with_a_client_error(url: str) -> None:
    has_started = threading.Event()

    async def wait_forever(client: Client) -> None:
        has_started.set()
        await trio.sleep_forever()

    with ThreadPoolExecutor(1) as pool:
        with SyncClient(url) as client:
            call = pool.submit(client.run, wait_forever)
            assert has_started.wait(60)
        assert isinstance(call.exception(), UnreachableError)


def test_client_refuses_a_second_asyncio_loop_while_it_has_connections_of_the_first(url: str) -> None:
    client = Client(url)
    with asyncio.Runner() as first:
        first.run(client.get_status())
        with pytest.raises(LocalError, match="another event loop"):
            asyncio.run(client.get_status())
        first.run(client.aclose())


def test_importing_the_sdk_loads_no_package_that_only_servers_and_commands_need() -> None:
    loaded = run_script("import sys, sequencer.sdk; print(*sys.modules)").split()
    assert "httpcore" in loaded
    assert not {"httpx", "jwt", "libp2p", "rich", "starlette", "sequencer.node"}.intersection(loaded)


def test_sync_client_declares_every_coroutine_method_for_type_checkers() -> None:
    methods = {name for name, _ in inspect.getmembers(Client, inspect.iscoroutinefunction) if not name.startswith("_")}
    # The class gains its other methods at run time, where no type checker sees them.
    declared = re.findall(r"^    (?:def )?(\w+)", inspect.getsource(SyncClient), re.MULTILINE)
    assert methods.difference(declared) == {"aclose"}


def test_sync_client_works_inside_a_running_loop_and_python_exits_without_close(url: str) -> None:
    source = f"""
import asyncio
from sequencer.sdk import SyncClient

async def cell():
    global blocks
    client = SyncClient({url!r})
    client.fetch_genesis()
    blocks = client.follow_final(1)
    print(next(blocks).height)

asyncio.run(cell())
"""
    assert run_script(source) == "1\n"


def test_sync_evm_client_sends_a_bundle(url: str) -> None:
    to = secrets.token_bytes(20)
    with SyncEvmClient(url) as client:
        client.send_bundle([Call(rollup, to, value=5, key=derive_key(0)) for rollup in ("evm-a", "evm-b")])
        assert client.get_balance("evm-a", to) == client.get_balance("evm-b", to) == 5


def test_sync_client_that_fails_to_open_leaves_no_event_loop() -> None:
    before = set(threading.enumerate())
    with pytest.raises(UnreachableError):
        SyncEvmClient("http://127.0.0.1:1")
    assert set(threading.enumerate()) <= before


async def test_sync_client_in_a_trio_task_is_refused() -> None:
    with pytest.raises(LocalError):
        SyncClient("http://127.0.0.1:1")


@pytest.mark.parametrize("form", ["asyncio", "sync"])
async def test_stream_resumes_without_gap_or_duplicate_after_its_only_server_restarts(form: str) -> None:
    node = InstantNode(generate_network(DevnetConfig(4, DEFAULT_ROLLUPS, 5)))
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    url, heights = f"http://127.0.0.1:{port}", []
    send, received = trio.open_memory_channel[int](10)
    token = trio.lowlevel.current_trio_token()

    async def follow() -> None:
        async with (
            asyncio.timeout(60),
            Client(url, node.amended_genesis) as client,
            aclosing(client.follow_final(1)) as blocks,
        ):
            for _ in range(5):
                token.run_sync_soon(send.send_nowait, (await anext(blocks)).height)

    def follow_sync() -> None:
        with SyncClient(url, node.amended_genesis) as client, closing(client.follow_final(1)) as blocks:
            for block in islice(blocks, 5):
                token.run_sync_soon(send.send_nowait, block.height)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.to_thread.run_sync, follow_sync if form == "sync" else lambda: asyncio.run(follow()))
        for count in (3, 2):
            node.advance()
            node.advance()
            async with trio.open_nursery() as server:
                await server.start(serve_rpc, node, RpcConfig(listen=HostPort("127.0.0.1", port)))
                heights += [await received.receive() for _ in range(count)]
                server.cancel_scope.cancel()
    assert heights == [1, 2, 3, 4, 5]
