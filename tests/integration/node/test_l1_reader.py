"""The L1 reader against a real anvil that is reorganized, and through an endpoint that fails or lies (B4, B7)."""

from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from typing import Any

import pytest
import structlog

from sequencer.api.encoding import from_json
from sequencer.api.mnemonic import derive_key
from sequencer.node.extensions.bridge.reader import L1Reader
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.host.events import L1EntriesFinalized, L1FinalityViolated
from sequencer.protocol.items.extensions.inbox import Deposit, InboxRange, decode_entry
from sequencer.replica.extensions.inbox_relay import InboxRelay
from sequencer.sdk.bridge.contract import DEFAULT_FREEZE_DELAY_SECONDS, SettlementContract
from sequencer.sdk.bridge.l1 import L1Client
from sequencer.sdk.bridge.transactions import broadcast
from sequencer.sdk.errors import ResponseError, UnreachableError
from sequencer.testing.devnet.fault_types import ProviderFaults
from sequencer.testing.devnet.l1.anvil import Anvil
from sequencer.testing.devnet.l1.provider import L1Provider, serve_provider
from tests.support.core.committee import VERIFY, make_genesis
from tests.support.core.inbox import add_l1, make_l1_message
from tests.support.tools import needs_foundry

pytestmark = [needs_foundry, pytest.mark.usefixtures("no_retry_delays")]

GENESIS = add_l1(make_genesis())
KEY = derive_key(0)
_JSON: Any = Any


class FaultyClient(L1Client):
    alter: Callable[[str, Any, Any], Any] | None = None
    """Maps a method, its parameters and its result to another result."""

    async def _send(self, index: int, result: Any, method: str, parameters: list[Any]) -> Any:
        found: Any = await super()._send(index, _JSON, method, parameters)
        return from_json(found if self.alter is None else self.alter(method, parameters, found), result)


class Harness:
    def __init__(self, contract: SettlementContract, provider: L1Provider, client: FaultyClient) -> None:
        """`contract` is connected to anvil, and the reader's `client` to `provider`."""
        self.l1 = contract.l1
        self.contract = contract
        self.provider = provider
        self.client = client
        self.restart((0, ZERO_DIGEST))

    def restart(self, executed: tuple[int, bytes], **changes: Any) -> None:
        self.inbox = InboxRelay(GENESIS.network_id, GENESIS.committee, VERIFY, executed)
        self.view = SettlementContract(self.client, replace(self.contract.config, **changes))
        self.reader = L1Reader(self.view, self.inbox, structlog.get_logger())
        self.blocks: list[InboxRange] = []

    async def deposit(self, *amounts: int) -> None:
        """Mine one block with these deposits."""
        for gwei in amounts:
            await broadcast(self.l1, await self.contract.prepare_deposit(KEY, 1, bytes(32), gwei))
        await self.mine(1)

    async def mine(self, count: int = 2) -> None:
        """Mine blocks. Two of them finalize the earlier ones."""
        await self.l1.call("anvil_mine", [count])

    async def read(self) -> list[list[int]]:
        """Poll once, and return the amounts that have been delivered since the start, by block."""
        await self.reader.poll_once(self._deliver)
        entries = [list(map(decode_entry, block.entries)) for block in self.blocks]
        return [[entry.gwei for entry in block if isinstance(entry, Deposit)] for block in entries]

    def _deliver(self, event: L1EntriesFinalized | L1FinalityViolated) -> None:
        if isinstance(event, L1FinalityViolated):
            self.inbox.halt(event.reason)
        else:
            self.blocks.append(event.block)
            self.inbox.on_entries(event.block)

    @property
    def state(self) -> str:
        return self.reader.get_status().state


@pytest.fixture
async def harness(l1_anvil: Anvil) -> AsyncIterator[Harness]:
    async with (
        L1Client(l1_anvil.url) as l1,
        serve_provider(l1_anvil.url) as provider,
        FaultyClient(f"{provider.url}/v2/SECRET") as client,
    ):
        await l1.call("evm_setIntervalMining", [0])
        await l1.call("evm_setAutomine", [True])
        contract = await SettlementContract.deploy(l1, KEY, GENESIS.committee.validators)
        await l1.call("evm_setAutomine", [False])
        yield Harness(contract, provider, client)


async def test_B4_deposit_that_a_reorganization_removes_is_never_read(harness: Harness) -> None:
    await harness.deposit(1, 2)
    await harness.mine()
    snapshot = await harness.l1.call("evm_snapshot", [])
    await harness.deposit(666)
    await harness.mine(1)
    assert await harness.read() == [[1, 2]]
    await harness.l1.call("evm_revert", [snapshot])
    await harness.deposit(3)
    await harness.deposit(4)
    await harness.mine()
    assert await harness.read() == [[1, 2], [3], [4]]
    assert harness.state == "connected"
    harness.restart((2, harness.blocks[0].inbox_hash))
    assert await harness.read() == [[3], [4]]


async def test_B11_message_takes_the_index_of_one_that_a_reorganization_has_removed(harness: Harness) -> None:
    removed, kept = (make_l1_message(1, bytes(20), number.to_bytes(32)).recipient for number in range(2))
    snapshot = await harness.l1.call("evm_snapshot", [])
    await broadcast(harness.l1, await harness.contract.prepare_deposit(KEY, 1, removed, 1))
    await harness.mine(2)
    assert await harness.read() == []

    await harness.l1.call("evm_revert", [snapshot])
    await broadcast(harness.l1, await harness.contract.prepare_deposit(KEY, 1, kept, 1))
    await harness.mine(3)
    assert await harness.read() == [[1]]
    assert harness.blocks[0].first_index == 0
    assert kept in harness.blocks[0].entries[0]


@pytest.mark.parametrize("is_restarted", [False, True])
async def test_B7_changed_finalized_block_halts_the_reader(harness: Harness, is_restarted: bool) -> None:
    snapshot = await harness.l1.call("evm_snapshot", [])
    await harness.deposit(1)
    await harness.mine()
    assert await harness.read() == [[1]]
    await harness.l1.call("evm_revert", [snapshot])
    await harness.deposit(666, 2)
    await harness.mine(3)
    if is_restarted:
        harness.restart(harness.inbox.position)
    assert await harness.read() == ([] if is_restarted else [[1]])
    assert harness.state == "halted"


def fail(_method: str, _parameters: Any, _result: Any) -> Any:
    raise UnreachableError("connection refused")


def alter_logs(change: Callable[[list[Any]], object]) -> Callable[[str, Any, Any], Any]:
    return lambda method, _, result: change(result) if method == "eth_getLogs" else result


async def test_B7_faulty_endpoint_delivers_nothing_and_the_reader_recovers(harness: Harness) -> None:
    await harness.deposit(0xABCDEF, 2, 3)
    await harness.mine()
    for harness.client.alter in (
        fail,
        lambda *_: None,
        lambda method, _, result: "0x" if method == "eth_call" else result,
        alter_logs(lambda _: []),
        alter_logs(lambda logs: logs[:2]),
        alter_logs(lambda logs: logs[::2]),
        alter_logs(lambda logs: [log | {"data": log["data"].replace("abcdef", "ffffff")} for log in logs]),
        alter_logs(lambda logs: [log | {"data": "0x00"} for log in logs]),
        alter_logs(lambda logs: [log | {"address": "0x" + "11" * 20} for log in logs]),
        alter_logs(lambda logs: [log | {"removed": True} for log in logs]),
    ):
        assert (await harness.read(), harness.state) == ([], "unavailable")
    harness.client.alter = None
    assert (await harness.read(), harness.state) == ([[0xABCDEF, 2, 3]], "connected")


async def test_B4_backlog_is_read_through_errors_lag_and_a_log_limit_without_searching_empty_blocks(
    harness: Harness,
) -> None:
    for gwei in (1, 2, 3):
        await harness.deposit(gwei, gwei)
        await harness.mine(30 if gwei < 3 else 6)
    harness.provider.faults = ProviderFaults(error_rate=0.1, max_log_blocks=2, lag_blocks=6)
    assert [await harness.read() for _ in range(10)][-1] == [[1, 1], [2, 2], [3, 3]]
    assert harness.provider.calls["eth_getLogs"] < 25


async def test_B4_failure_keeps_the_pages_before_it_and_a_rate_limit_keeps_the_range(harness: Harness) -> None:
    for gwei in (1, 2):
        await harness.deposit(gwei)
        await harness.mine(8)

    def throttle_after_first_page(method: str, _parameters: Any, result: Any) -> Any:
        if method == "eth_getLogs" and harness.blocks:
            raise ResponseError(-32005, "project ID request rate exceeded", {})
        return result

    harness.provider.faults = ProviderFaults(max_log_blocks=4)
    harness.client.alter = throttle_after_first_page
    assert (await harness.read(), harness.state) == ([[1]], "unavailable")
    assert 2 <= harness.view.scanner.range_blocks <= 4
    harness.client.alter = None
    assert await harness.read() == [[1], [2]]


async def test_B7_one_wrong_answer_about_a_finalized_block_does_not_halt_the_reader(harness: Harness) -> None:
    await harness.deposit(1)
    await harness.mine()
    assert await harness.read() == [[1]]

    def lie_once(method: str, _parameters: Any, result: Any) -> Any:
        harness.client.alter = None
        return result | {"hash": "0x" + "66" * 32}

    harness.client.alter = lie_once
    assert (await harness.read(), harness.state) == ([[1]], "connected")
    assert harness.client.alter is not lie_once


async def test_status_has_the_current_error_and_the_freeze_deadline_but_no_secret(harness: Harness) -> None:
    await harness.deposit(1)
    await harness.mine()
    for faults, cause in ((ProviderFaults(is_down=True), "503"), (ProviderFaults(error_rate=1), "rate")):
        harness.provider.faults = faults
        await harness.read()
        assert cause in (error := harness.reader.get_status().error or "")
        assert (harness.provider.url in error, "SECRET" in error) == (True, False)
    harness.provider.faults = ProviderFaults()
    await harness.l1.call("evm_increaseTime", [DEFAULT_FREEZE_DELAY_SECONDS - 86_400])
    await harness.mine(3)
    await harness.read()
    assert harness.reader.get_status().error is None
    assert 80_000 < (harness.reader.get_status().freezable_in_seconds or 0) <= 86_400


@pytest.mark.parametrize("changes", [{"chain_id": 1}, {"contract": bytes(20)}])
async def test_B4_endpoint_of_another_chain_or_without_the_contract_is_refused(
    harness: Harness, changes: dict[str, Any]
) -> None:
    await harness.deposit(1)
    await harness.mine()
    harness.restart((0, ZERO_DIGEST), **changes)
    assert (await harness.read(), harness.state) == ([], "unavailable")
