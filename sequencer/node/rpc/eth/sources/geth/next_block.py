"""The block that a transaction would enter if it were ordered now (A39b).

While the open block's second lasts, the transaction would follow the committed ones in that block. Otherwise it would
start another block at the current time.
"""

from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from typing import Any

import trio
from msgspec import Struct

from sequencer.api import ethereum as api
from sequencer.api.encoding import from_json
from sequencer.node.extensions.execution_clients.geth.adapter import GethAdapter
from sequencer.node.extensions.execution_clients.geth.checkpoints import Json
from sequencer.node.extensions.execution_clients.geth.contents import BlockContents
from sequencer.node.extensions.execution_clients.geth.open_block import GethOpenBlock
from sequencer.node.rpc.backend import RpcBackend, UnavailableError
from sequencer.node.rpc.eth.chain import make_error
from sequencer.node.rpc.eth.sources.geth.port import GethPort, convert_errors
from sequencer.node.rpc.min_height import get_min_height, limit_catch_up, use_min_height, wait_for_covering_block
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.ethereum.state import EMPTY_CODE_HASH, EvmAccount
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Height
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.extensions.execution_clients import blocks


class SimulatedCallError(Struct):
    """Why a simulated call has failed."""

    code: int
    message: str
    data: api.Data = b""


class CallResult(Struct, rename="camel"):
    """The result of one call of `eth_simulateV1`."""

    return_data: api.Data
    gas_used: api.Quantity
    max_used_gas: api.Quantity
    logs: tuple[api.LogFields, ...] | None = None
    error: SimulatedCallError | None = None


class _Proof(Struct, rename="camel"):
    nonce: api.Quantity
    balance: api.Quantity
    code_hash: api.Hash


@dataclass(frozen=True)
class NextBlock:
    """A place for new transactions: after one of geth's blocks and the transactions that have committed since."""

    port: GethPort
    opened: GethOpenBlock
    committed: BlockContents | None
    """The committed transactions of the open block, or None if no block is open."""
    timestamp: int
    fixed_base_fee: int | None = None
    """A base fee in wei that replaces the block's own."""

    @property
    def has_started(self) -> bool:
        """Whether this is the open block, whose second may end before a new transaction arrives."""
        return self.committed is not None and self.committed.timestamp == self.timestamp

    async def read_account(self, address: bytes) -> EvmAccount:
        """Return an account's next nonce, and the balance that no committed transaction may spend (A38e)."""
        known = self.committed.accounts.get(address) if self.committed else None
        if known is not None and not known.has_code:
            return EvmAccount(known.nonce, known.balance, EMPTY_CODE_HASH)
        result = await self.port.call_batched("eth_getProof", [address, [], self.opened.parent_hash])
        proof = from_json(result, _Proof, "result")
        return EvmAccount(proof.nonce, proof.balance, proof.code_hash if any(proof.code_hash) else EMPTY_CODE_HASH)

    async def get_base_fee(self) -> int:
        """Return the base fee in wei."""
        if self.fixed_base_fee is not None:
            return self.fixed_base_fee
        if self.committed is None or self.has_started:
            return self.opened.base_fee
        with convert_errors():
            return await self.opened.compute_child_base_fee(self.port.call_batched, self.committed)

    async def delay(self) -> NextBlock:
        """Return the block of the following second. It keeps the base fee, against which calls have been checked."""
        return replace(self, timestamp=self.timestamp + 1, fixed_base_fee=await self.get_base_fee())

    async def limit_base_fee(self, max_fee: int) -> NextBlock:
        """Return a block whose base fee is at most `max_fee` wei. It may be that of the following second."""
        if await self.get_base_fee() <= max_fee:
            return self
        block = await self.delay() if self.has_started else self  # A started block's header cannot change.
        return replace(block, fixed_base_fee=max_fee)

    async def run(self, calls: Sequence[Json], overrides: Json | None = None) -> list[CallResult]:
        """Simulate calls one after another. Overrides need a block that has not started."""
        has_fees = any(int(call.get("maxFeePerGas", "0x0"), 16) for call in calls)
        header = {"time": hex(self.timestamp), "baseFeePerGas": hex(await self.get_base_fee() if has_fees else 0)}
        block = {"calls": calls, "stateOverrides": overrides, "blockOverrides": header}
        send = self.port.call_batched
        if self.committed is None:
            *_, simulated = await send("eth_simulateV1", [{"blockStateCalls": [block]}, self.opened.parent_hash])
            return from_json(simulated["calls"], list[CallResult], "result")
        first = len(self.committed.transactions)
        with convert_errors():
            if self.has_started:
                assert not overrides
                results = await self.opened.simulate(send, self.committed, first=first, calls=calls)
            else:
                results = await self.opened.simulate(send, self.committed, first=first, child=block)
        return from_json(results, list[CallResult], "result")


class NextBlocks:
    """Finds the next block from the log, the clock and geth's head. Its methods raise like those of `GethPort`."""

    def __init__(
        self, *, node: RpcBackend, rollup: Rollup, adapter: GethAdapter, port: GethPort, get_time_ns: Callable[[], int]
    ) -> None:
        self._node = node
        self._rollup = rollup
        self._adapter = adapter
        self._port = port
        self._get_time_ns = get_time_ns
        self._cached: tuple[StateTree, BlockContents] | None = None

    def _read_state(self) -> StateTree:
        return self._node.get_executed_state(self._rollup.id).latest.get_state(self._rollup.id)

    def _read_seconds(self) -> float:
        return max(self._get_time_ns() / 1e9, self._node.get_executed_state().time_ms / 1_000)

    @asynccontextmanager
    async def _limit_wait(self) -> AsyncIterator[None]:
        with trio.move_on_at(self._port.choose_deadline()) as scope:
            yield
        if scope.cancelled_caught:
            raise UnavailableError(f"geth lacks transactions that {self._rollup.name} has committed; retry later")

    async def wait_for_min_height(self, *, may_be_open: bool = False) -> None:
        """Wait until geth has imported the transactions that have committed up to the request's minimum height.

        With `may_be_open`, they may also be in the block that follows geth's head.
        """
        if get_min_height() == 0:
            return
        async with limit_catch_up(f"the execution client of {self._rollup.name}"):
            await self.wait_for_commits(get_min_height(), may_be_open=may_be_open)

    async def wait_for_commits(self, height: Height, *, may_be_open: bool = False) -> None:
        """Wait as `wait_for_min_height` does, but for this height and without a time limit."""
        with use_min_height(height):
            number = await wait_for_covering_block(self._node, self._rollup.id)
        next_number = number if may_be_open else number + 1
        while (opened := self._adapter.open_block) is None or opened.number < next_number:
            await self._adapter.wait_for_block()

    async def open(self) -> NextBlock:
        """Return the next block, which sees every transaction that has committed so far."""
        await self.wait_for_min_height(may_be_open=True)
        state = self._read_state()
        # An item that has found no room enters the block after the open one.
        last_item = blocks.find_last_commit(state)
        async with self._limit_wait():
            while True:
                opened = self._adapter.open_block
                cursor = blocks.read_cursor(state)
                if opened is not None and opened.number > cursor.sealed and cursor.last_taken >= last_item:
                    break
                # Either geth is behind, or the item waits for the open block to be sealed, which geth then imports.
                await self._adapter.wait_for_block()
                state = self._read_state()
        committed = await self._list_committed(opened, state)
        earliest = opened.parent_timestamp + 1 if committed is None else committed.timestamp
        return NextBlock(self._port, opened, committed, max(earliest, int(self._read_seconds())))

    async def _list_committed(self, opened: GethOpenBlock, state: StateTree) -> BlockContents | None:
        block = blocks.read_block(state, opened.number)
        if block is None:
            return None
        if self._cached is not None and self._cached[0] is state:
            return self._cached[1]
        rules = self._node.amended_genesis.item_rules
        wrappers = [
            opened.wrappers.get(item.id) or opened.decode(blocks.read_bundle(state, number), rules)
            for number, item in blocks.list_items(state, block)
            if item.status is Status.COMMIT
        ]
        with convert_errors():
            contents = await opened.admit(wrappers, block.timestamp)
        self._cached = state, contents
        return contents

    async def wait_for_start(self, block: NextBlock) -> NextBlock:
        """Return a block that has not started, because geth applies overrides only before a block's transactions."""
        if not block.has_started:
            return block
        await trio.sleep(max(0, block.timestamp + 1 - self._read_seconds()))
        return replace(block, timestamp=block.timestamp + 1)

    async def wait_for_import(self, block: NextBlock) -> NextBlock:
        """Return a block whose parent in geth has all transactions that `block` sees.

        This serves the methods that cannot run other transactions first. It usually takes less than a second.
        """
        if block.committed is None:
            return block
        async with self._limit_wait():
            while (opened := self._adapter.open_block) is None or opened.number <= block.opened.number:
                await self._adapter.wait_for_block()
        return NextBlock(self._port, opened, None, max(opened.parent_timestamp + 1, int(self._read_seconds())))

    async def open_after(self, parent: api.BlockId | None) -> NextBlock:
        """Return the next block or, if `parent` is older than the head, a block that follows it by one second."""
        current = await self.open()
        head = current.opened.number - 1, current.opened.parent_hash
        if parent in (None, "latest", "safe", "finalized", "pending", *head):
            return current
        header: Any
        if isinstance(parent, bytes):
            header = await self._port.call("eth_getBlockByHash", [parent, False])
        else:
            number = hex(parent) if isinstance(parent, int) else parent
            header = await self._port.call("eth_getBlockByNumber", [number, False])
        if header is None:
            raise make_error("header not found")
        opened = GethOpenBlock(self._adapter.geth, self._rollup.id, header)
        return NextBlock(self._port, opened, None, opened.parent_timestamp + 1)
