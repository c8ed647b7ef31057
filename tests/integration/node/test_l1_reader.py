"""The L1 reader against a real anvil that is reorganized, and through an endpoint that fails or lies (B4, B7)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from typing import Any

import pytest
import structlog

from sequencer.node import l1_reader
from sequencer.node.l1_reader import L1Reader
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.host.events import L1EntriesFinalized, L1FinalityViolated
from sequencer.protocol.items.inbox import Deposit, Segment, decode_entry
from sequencer.replica.relays.inbox_relay import InboxRelay
from sequencer.sdk.bridge.contract import SettlementContract
from sequencer.sdk.bridge.l1 import L1Client
from sequencer.sdk.errors import UnreachableError
from sequencer.sdk.transport import Params
from sequencer.testing.devnet.anvil import Anvil
from sequencer.testing.devnet.genesis.evm_genesis import derive_key
from tests.support.core.committee import VERIFY, make_genesis
from tests.support.core.inbox import add_l1
from tests.support.tools import needs_foundry

pytestmark = needs_foundry

GENESIS, KEY = add_l1(make_genesis()), derive_key(0)


class FaultyClient(L1Client):
    alter: Callable[[str, Any, Any], Any] | None = None
    """Maps a method, its parameters and its result to another result."""

    async def call(self, method: str, parameters: Params, path: str = "") -> Any:
        result = await super().call(method, parameters, path)
        return result if self.alter is None else self.alter(method, parameters, result)


class Harness:
    def __init__(self, l1: FaultyClient, contract: SettlementContract) -> None:
        self.l1, self.contract = l1, contract
        self.restart((0, ZERO_DIGEST))

    def restart(self, executed: tuple[int, bytes], **changes: Any) -> None:
        self.inbox = InboxRelay(GENESIS.chain_id, GENESIS.committee, VERIFY, executed)
        self.reader = L1Reader(replace(self.contract.config, **changes), self.inbox, structlog.get_logger())
        self.blocks: list[Segment] = []

    async def deposit(self, *amounts: int) -> None:
        """Mine one block with these deposits."""
        for gwei in amounts:
            await self.contract.send_deposit(KEY, 1, bytes(32), gwei)
        await self.mine(1)

    async def mine(self, count: int = 2) -> None:
        """Mine blocks. Two of them finalize the earlier ones."""
        await self.l1.call("anvil_mine", [count])

    async def read(self) -> list[list[int]]:
        """Poll once, and return the amounts that have been delivered since the start, by block."""
        await self.reader.step(self.l1, self._deliver)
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
    async with FaultyClient(l1_anvil.url) as l1:
        await l1.call("evm_setIntervalMining", [0])
        await l1.call("evm_setAutomine", [True])
        contract = await SettlementContract.deploy(l1, KEY, GENESIS.committee.validators)
        await l1.call("evm_setAutomine", [False])
        yield Harness(l1, contract)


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
    for harness.l1.alter in (
        fail,
        lambda *_: None,
        lambda method, _, result: "0x" if method == "eth_call" else result,
        alter_logs(lambda logs: logs[:2]),
        alter_logs(lambda logs: logs[::2]),
        alter_logs(lambda logs: [log | {"data": log["data"].replace("abcdef", "ffffff")} for log in logs]),
        alter_logs(lambda logs: [log | {"data": "0x00"} for log in logs]),
        alter_logs(lambda logs: [log | {"address": "0x" + "11" * 20} for log in logs]),
        alter_logs(lambda logs: [log | {"removed": True} for log in logs]),
    ):
        assert (await harness.read(), harness.state) == ([], "unavailable")
    harness.l1.alter = None
    assert (await harness.read(), harness.state) == ([[0xABCDEF, 2, 3]], "connected")


async def test_B4_reader_narrows_its_range_until_the_endpoint_accepts_it(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(l1_reader, "MAX_LOG_BLOCKS", 16)
    harness.restart((0, ZERO_DIGEST))

    def limit(method: str, parameters: Any, result: Any) -> Any:
        is_wide = (
            method == "eth_getLogs" and int(parameters[0]["toBlock"], 16) > int(parameters[0]["fromBlock"], 16) + 3
        )
        return fail(method, parameters, result) if is_wide else result

    for gwei in (1, 2):
        await harness.deposit(gwei)
        await harness.mine(8)
    harness.l1.alter = limit
    assert [await harness.read() for _ in range(5)][-1] == [[1], [2]]


@pytest.mark.parametrize("changes", [{"chain_id": 1}, {"contract": bytes(20)}])
async def test_B4_endpoint_of_another_chain_or_without_the_contract_is_refused(
    harness: Harness, changes: dict[str, Any]
) -> None:
    await harness.deposit(1)
    await harness.mine()
    harness.restart((0, ZERO_DIGEST), **changes)
    assert (await harness.read(), harness.state) == ([], "unavailable")
