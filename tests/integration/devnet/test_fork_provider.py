"""What a fork asks its provider, and what it does not ask again."""

from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from typing import Any

import pytest

from sequencer.api.errors import RevertError
from sequencer.node.extensions.development.provider import MAX_REFUSED_HASHES, Provider, ProviderError
from sequencer.protocol.ethereum.pin import Pin
from sequencer.protocol.ethereum.state import make_storage_key
from sequencer.testing.devnet.api import Devnet
from sequencer.testing.devnet.forks import ForkOptions, pin_forks
from sequencer.testing.devnet.l1.anvil import run_anvil
from sequencer.testing.rpc import call_batch
from tests.support.tools import TOOL_PATH, needs_engine, needs_foundry
from tests.support.upstream import MAX_SECONDS, TRADER, Json, Proxy, ask, run_proxy, transact

pytestmark = [needs_engine, needs_foundry, pytest.mark.release]

SLOTS = 20
LINKED = "0x" + "c2" * 20
"""A contract in which each slot holds the number of the next one to read."""
LINKED_CODE = "0x5f5f355b80820191505480600357505f5260205ff3"
"""for (slot = calldata; slot != 0; slot = sload(slot)) sum += slot; return sum"""


def deploy_linked_slots(url: str) -> None:
    """Give the contract its code, and store n - 1 in each slot n."""
    ask(url, "anvil_setCode", LINKED, LINKED_CODE)
    writes = [(LINKED, hex(slot + 1), f"0x{slot:064x}") for slot in range(SLOTS)]
    call_batch(url, "anvil_setStorageAt", writes, MAX_SECONDS)
    ask(url, "anvil_mine", 4)


def read_linked_slots(url: str) -> None:
    result = ask(url, "eth_call", {"to": LINKED, "data": f"0x{SLOTS:064x}"}, "latest")
    assert int(result, 16) == sum(range(SLOTS + 1))


@pytest.fixture
def proxy(monkeypatch: pytest.MonkeyPatch) -> Iterator[Proxy]:
    monkeypatch.setenv("PATH", TOOL_PATH)
    with run_anvil([]) as upstream, run_proxy(upstream.url) as proxy:
        transact(upstream.url, TRADER, b"")
        deploy_linked_slots(upstream.url)
        yield proxy


@pytest.fixture
async def provider(proxy: Proxy) -> AsyncIterator[Provider]:
    async with aclosing(Provider("a", [proxy.url])) as provider:
        yield provider


@pytest.fixture
async def pin(proxy: Proxy) -> Pin:
    forks = await pin_forks(ForkOptions({"a": proxy.url}, {}), ())
    return forks["a"].pin


def refuse_block_hashes(call: Json) -> Json | None:
    return {"error": {"code": -32000, "message": "header not found"}} if "blockHash" in str(call) else None


def test_fork_of_a_provider_without_block_hashes_works_and_repeats_no_query(proxy: Proxy) -> None:
    proxy.intercept = refuse_block_hashes
    block = ask(proxy.target, "eth_getBlockByNumber", "0x1", False)
    queries: list[tuple[str, list[object]]] = [
        ("eth_getBlockByNumber", ["0x1", False]),
        ("eth_getBlockByHash", [block["hash"], True]),
        ("eth_getTransactionReceipt", block["transactions"]),
        ("eth_getBalance", [TRADER, "0x1"]),
        ("eth_getLogs", [{"fromBlock": "0x0", "toBlock": "0x2"}]),
    ]
    with Devnet(validators=1, rollups="a:evm", profile="development", options=["--fork", f"a={proxy.url}"]) as devnet:
        url = devnet.ready["rollups"][0]["eth_rpc"]
        for _ in range(2):
            proxy.calls.clear()
            read_linked_slots(url)
            for method, parameters in queries:
                assert ask(url, method, *parameters) == ask(proxy.target, method, *parameters)
        assert proxy.calls == []


async def test_value_by_number_is_refused_once_the_pin_has_left_the_chain(
    proxy: Proxy, provider: Provider, pin: Pin
) -> None:
    key = make_storage_key(bytes.fromhex(LINKED[2:]), 5)
    proxy.intercept = refuse_block_hashes
    proxy.calls.clear()
    for _ in range(2 * MAX_REFUSED_HASHES):
        assert await provider.fetch(pin, key) == {key: b"\x04"}
    assert sum("blockHash" in parameters for _, parameters in proxy.calls) == MAX_REFUSED_HASHES
    other = ask(proxy.target, "eth_getBlockByNumber", hex(pin.number), False) | {"hash": "0x" + "11" * 32}
    proxy.intercept = lambda call: {"result": other} if call["method"] == "eth_getBlockByNumber" else None
    with pytest.raises(ProviderError, match="no longer in the provider's chain"):
        await provider.fetch(pin, key)


async def test_revert_of_an_old_call_is_remembered_with_its_output(proxy: Proxy, provider: Provider, pin: Pin) -> None:
    revert_with_a_zero_byte = {"data": "0x60015ffd"}
    for _ in range(2):
        proxy.calls.clear()
        with pytest.raises(RevertError) as raised:
            await provider.forward(pin, str, "eth_call", revert_with_a_zero_byte, "0x1")
        assert raised.value.output == b"\0"
    assert proxy.calls == []


async def test_null_from_a_lagging_server_is_not_remembered(proxy: Proxy, provider: Provider, pin: Pin) -> None:
    method = "eth_getTransactionByBlockNumberAndIndex"
    kind: Any = dict | None
    proxy.intercept = lambda call: {"result": None} if call["method"] == method else None
    assert await provider.forward(pin, kind, method, "0x1", "0x0") is None
    proxy.intercept = lambda call: None
    assert await provider.forward(pin, kind, method, "0x1", "0x0") is not None
