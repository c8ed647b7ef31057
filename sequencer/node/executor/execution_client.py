"""Perform the replica's calls on an unmodified geth (A37).

The replica decides what a rollup's blocks contain, but cannot do I/O. It asks this module to read accounts, to simulate
transactions and to seal blocks. geth loses its latest blocks in a crash, so each block is saved in the `PayloadStore`
before geth imports it.

For example, the store has the blocks up to 10 when geth is killed and falls back to block 7. The next call or periodic
check fails, and the replica responds with `OpenGeth`. That call imports blocks 8 to 10 again and returns block 10 as
the head.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any, TypeAlias

import trio
from structlog.typing import FilteringBoundLogger

from sequencer.api.encoding import read_hex, to_hex
from sequencer.node.executor.geth import (
    ZERO_ADDRESS,
    ZERO_HASH,
    Geth,
    format_call,
    make_install_command,
    read_result,
)
from sequencer.node.executor.geth_process import GethProcess
from sequencer.node.executor.payloads import Payload, PayloadStore
from sequencer.protocol.errors import LocalError, SequencerError, StoreError
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.host.events import ExecutionClientResponded
from sequencer.protocol.host.execution_api import (
    RECENT_HASHES,
    ExecutionCall,
    ExecutionCallError,
    ExecutionCallResult,
    FetchBlocks,
    GethAccount,
    GethAccounts,
    GethHead,
    OpenGeth,
    ReadAccounts,
    SealBlock,
    SimulateBlock,
    SimulatedBlock,
    adjust_base_fee,
)
from sequencer.protocol.primitives import Digest
from sequencer.sdk.errors import ResponseError, UnreachableError

PROBE_SECONDS = 1.0
"""An idle client is checked this often, so that it is rebuilt before the next bundle needs it."""
MIN_RETRY_SECONDS = 0.05
MAX_RETRY_SECONDS = 2.0
MAX_MESSAGE_CHARACTERS = 512
ACCOUNTS_PER_BATCH = 300
"""The accounts to read in one JSON-RPC batch.

Each account takes three of the 1,000 calls that geth allows in a batch.
"""
_ACCOUNT_METHODS = "eth_getTransactionCount", "eth_getBalance", "eth_getCode"
_PROBE_ADDRESS = to_hex((0xB0DF).to_bytes(20))
_PROBE_CODE = "0x5a5f5260205ff3"
"""EVM code that returns the gas that it has left."""
_PROBE_GAS = 21_002
"""The gas that a transaction has spent when `_PROBE_CODE` reads the remainder."""
_INITIALIZE = "empty its data directory and run `geth init` on the output of `sequencer rollup genesis`"

Downloader: TypeAlias = Callable[[int, Digest], Awaitable[None]]
"""Adds the blocks up to the one with this number and hash to the store, or raises `SequencerError`."""


class ExecutionClient:
    """Performs the replica's calls on geth one at a time, and reports each failure as an `ExecutionCallError`."""

    def __init__(
        self,
        geth: Geth,
        chain_id: int,
        store: PayloadStore,
        process: GethProcess | None,
        download: Downloader,
        log: FilteringBoundLogger,
    ) -> None:
        """Create the client of one rollup's geth.

        `process` is None if the operator runs geth, in which case `geth` must be connected.
        """
        self._geth = geth
        self._chain_id = chain_id
        self._store = store
        self._log = log
        self._process = process
        self._download = download
        # The replica sends one call at a time.
        self._sender, self._calls = trio.open_memory_channel[ExecutionCall](math.inf)

    def submit(self, call: ExecutionCall) -> None:
        """Queue a call. Its result reaches the callback of `run`."""
        self._sender.send_nowait(call)

    async def run(self, respond: Callable[[ExecutionClientResponded], None]) -> None:
        """Perform the queued calls and pass their results to `respond`, until cancelled.

        Raises `StoreError` if a block cannot be stored.
        """
        delay = 0.0
        reported = ""
        probe_seconds = math.inf  # The first call opens geth, and comes only once the rollup has started.
        while True:
            call: ExecutionCall | None = None
            with trio.move_on_after(probe_seconds):
                call = await self._calls.receive()
            probe_seconds = PROBE_SECONDS
            if isinstance(call, OpenGeth):
                await trio.sleep(delay)
            result = await self.perform(call)
            if isinstance(result, ExecutionCallError):
                delay = min(max(2 * delay, MIN_RETRY_SECONDS), MAX_RETRY_SECONDS)
                if result.message != reported:
                    self._log.warning("execution_client_failed", reason=result.message)
                reported = result.message
            elif not isinstance(call, OpenGeth | ReadAccounts):  # These succeed between the attempts at a block.
                delay = 0.0
                reported = ""
            if result is not None:
                respond(ExecutionClientResponded(call, result))

    async def perform(self, call: ExecutionCall | None) -> ExecutionCallResult | None:
        """Perform a call on geth, and return its result or an `ExecutionCallError`.

        If `call` is None, only check that geth has not lost any blocks, and return None if it has not.
        """
        try:
            match call:
                case OpenGeth():
                    if self._process is not None:
                        await self._process.start()
                    await self._check_version()
                    await self._check_genesis()
                    head = await self._restore()
                    await self._check_flags(head.hash)
                    return head
                case FetchBlocks(number, block_hash):
                    await self._download(number, block_hash)
                    return await self._restore()
                case ReadAccounts(parent, addresses):
                    return await self._read_accounts(parent, addresses)
                case SimulateBlock(parent, timestamp, transactions):
                    return await self._simulate(parent, timestamp, transactions)
                case SealBlock():
                    return await self._seal(call)
                case None:
                    number = int(await self._geth.rpc.call("eth_blockNumber", []), 16)
                    if number != self._store.last_number:
                        raise UnreachableError("geth has lost blocks")
                    return None
        except StoreError:
            raise
        except (SequencerError, OSError) as error:
            return ExecutionCallError(str(error)[:MAX_MESSAGE_CHARACTERS])
        except (LookupError, TypeError, ValueError, AttributeError, OverflowError) as error:
            return ExecutionCallError(f"geth sent an unexpected response: {error!r}"[:MAX_MESSAGE_CHARACTERS])

    async def _check_version(self) -> None:
        """Raise `LocalError` unless the Engine API accepts our secret and belongs to the expected version of geth."""
        geth = self._geth
        identity = {"code": "SS", "name": "sequencer", "version": "", "commit": "0x00000000"}
        try:
            (client,) = await geth.engine.call("engine_getClientVersionV1", [identity])
        except UnreachableError as error:
            if error.check != "http.401":
                raise
            geth.reload_secret()  # geth may have restarted with a new one, which the next attempt then uses.
            remedy = "put the secret with which geth has started into executor.jwt_secret_file, and compare the clocks"
            raise LocalError(f"geth refuses the JWT secret; {remedy}") from None
        except ResponseError:
            remedy = "set it to geth's --authrpc.port and restart the node"
            raise LocalError(f"executor.engine_url has no Engine API; {remedy}") from None
        if client["code"] != "GE":
            raise LocalError(f"executor.engine_url leads to {client['name']}; only geth is supported")
        version = client["version"].partition("-")[0]
        if version != geth.version:
            remedy = f"run `{make_install_command(geth.version)}`, or set executor.geth_version to {version}"
            raise LocalError(
                f"geth has the version {version}, not {geth.version}; {remedy}, and restart geth and the node"
            )

    async def _check_genesis(self) -> None:
        """Raise `LocalError` unless both of geth's ports serve the rollup's chain under the Cancun rules."""
        (expected,) = await trio.to_thread.run_sync(self._store.list_hashes, 0, 0)
        for endpoint in (self._geth.engine, self._geth.rpc):
            calls = [("eth_getBlockByNumber", ["0x0", False]), ("eth_config", list[Any]())]
            block, forks = await endpoint.call_batch(calls)
            is_cancun = not forks["next"] and not forks["current"]["activationTime"]
            if block["hash"] != to_hex(expected) or int(forks["current"]["chainId"], 16) != self._chain_id:
                raise LocalError(f"geth has another genesis than the rollup; {_INITIALIZE}")
            if not is_cancun:
                raise LocalError(f"geth's genesis schedules a fork after Cancun; {_INITIALIZE}")

    async def _check_flags(self, head: Digest) -> None:
        """Raise `LocalError` if geth's command-line flags would not allow the largest block.

        Trying this at the start reveals a wrong flag before the executor signs anything.
        """
        rpc = self._geth.rpc
        header = await rpc.call("eth_getHeaderByHash", [head])
        timestamp = int(header["timestamp"], 16) + 1
        await self._build(SealBlock(head, timestamp, b"", (), False))
        await self._simulate(head, timestamp, ())
        try:
            with suppress(ResponseError):  # A byte of calldata costs at least 4 gas, and takes two digits.
                await rpc.call("eth_chainId", [" " * (self._geth.gas_limit * 6 // 10)])
        except UnreachableError as error:
            if error.check in ("connect", "timeout"):
                raise  # geth is down or slow, which no flag cures.
            raise LocalError("geth refuses large requests; restart it with --rpc.http-body-limit 128") from None

    async def _restore(self) -> GethHead:
        """Import the stored blocks that geth lacks. After a crash, only its latest block tells which those are."""
        latest = await self._geth.rpc.call("eth_getHeaderByNumber", ["latest"])
        last = self._store.last_number
        number = int(latest["number"], 16)
        stored_hashes = await trio.to_thread.run_sync(self._store.list_hashes, number, number)
        if stored_hashes != [read_hex(latest["hash"], "hash")]:
            raise LocalError(f"geth's block {number} is not one that this executor has stored; {_INITIALIZE}")
        # A crash can rewind geth's state below blocks that it still lists. It ignores a request to move to such a block
        # until one update of the fork choice has succeeded.
        await self._set_head(latest["hash"])
        for missing in range(number + 1, last + 1):
            payload = await trio.to_thread.run_sync(self._store.get, missing)
            await self._import(payload)
        self._log.info("execution_client_opened", block=last, imported=last - number)
        hashes = await trio.to_thread.run_sync(self._store.list_hashes, last + 1 - RECENT_HASHES, last)
        return await self._read_head(hashes, needs_receipts=True)

    async def _read_head(self, hashes: Sequence[Digest], needs_receipts: bool) -> GethHead:
        header = await self._geth.rpc.call("eth_getHeaderByNumber", ["latest"])
        if header["hash"] != to_hex(hashes[-1]):
            raise LocalError("geth lacks a block that it has imported; give rpc_url and engine_url of the same geth")
        if needs_receipts:
            found = await self._geth.rpc.call("eth_getBlockReceipts", [hashes[-1]])
        else:
            found = []
        receipts = tuple(read_result(read_hex(receipt["transactionHash"], "hash"), receipt) for receipt in found)
        base_fee = int(header["baseFeePerGas"], 16)
        next_base_fee = adjust_base_fee(base_fee, int(header["gasUsed"], 16), int(header["gasLimit"], 16))
        return GethHead(int(header["number"], 16), tuple(hashes), next_base_fee, receipts)

    async def _read_accounts(self, head: Digest, addresses: Sequence[bytes]) -> GethAccounts:
        accounts = {}
        for start in range(0, len(addresses), ACCOUNTS_PER_BATCH):
            part = addresses[start : start + ACCOUNTS_PER_BATCH]
            calls = [(method, [address, head]) for address in part for method in _ACCOUNT_METHODS]
            values = await self._geth.rpc.call_batch(calls)
            for address, nonce, balance, code in zip(part, values[::3], values[1::3], values[2::3], strict=True):
                accounts[address] = GethAccount(int(nonce, 16), int(balance, 16), bool(read_hex(code, "code")))
        return GethAccounts(accounts)

    async def _simulate(self, head: Digest, timestamp: int, transactions: Sequence[Transaction]) -> SimulatedBlock:
        """Simulate the transactions on geth, in a block that follows `head`.

        A gas cap would change their results without an error. The request therefore ends with a call that reports its
        own gas, and this method raises `LocalError` if that call got too little.
        """
        overrides = {"time": hex(timestamp), "feeRecipient": ZERO_ADDRESS, "prevRandao": ZERO_HASH}
        block = {
            "blockOverrides": overrides,
            "calls": [format_call(transaction, is_exact=True) for transaction in transactions],
        }
        gas = self._geth.gas_limit
        probe = {
            "blockOverrides": {"baseFeePerGas": "0x0"},
            "stateOverrides": {_PROBE_ADDRESS: {"code": _PROBE_CODE}},
            "calls": [{"to": _PROBE_ADDRESS, "gas": hex(gas)}],
        }
        request = {"blockStateCalls": [block, probe], "validation": True}
        simulated, probed = await self._geth.rpc.call("eth_simulateV1", [request, head])
        if int(probed["calls"][0]["returnData"], 16) != gas - _PROBE_GAS:
            raise LocalError("geth caps the gas of simulations; restart it with --rpc.gascap 0")
        results = zip(transactions, simulated["calls"], strict=True)
        return SimulatedBlock(tuple(read_result(transaction.hash, result) for transaction, result in results))

    async def _seal(self, call: SealBlock) -> GethHead:
        """Build a block, store it durably, and then make it geth's head."""
        payload = await self._build(call)
        block_hash = payload.compute_hash()
        await trio.to_thread.run_sync(self._store.append, payload, block_hash)
        await self._import(payload)
        return await self._read_head([block_hash], call.needs_receipts)

    async def _build(self, call: SealBlock) -> Payload:
        """Have geth build a block, and return it without storing or importing it.

        This needs `testing_buildBlockV1`, the only method in use that is not standard.
        """
        attributes = {
            "timestamp": hex(call.timestamp),
            "suggestedFeeRecipient": ZERO_ADDRESS,
            "withdrawals": [],
            "prevRandao": ZERO_HASH,
            "parentBeaconBlockRoot": ZERO_HASH,
        }
        parameters = [call.head, attributes, call.transactions, call.extra_data]
        try:
            built = (await self._geth.rpc.call("testing_buildBlockV1", parameters))["executionPayload"]
        except ResponseError as error:
            if error.code != -32601:
                raise
            raise LocalError("geth does not serve testing_; restart it with --http.api eth,testing") from None
        payload = Payload.from_json(built)
        gas_limit = self._geth.gas_limit
        if payload.gas_limit != gas_limit:
            raise LocalError(f"geth builds blocks with another gas limit; restart it with --miner.gaslimit {gas_limit}")
        found = payload.parent_hash, payload.timestamp, payload.extra_data, payload.transactions, built["blockHash"]
        expected = call.head, call.timestamp, call.extra_data, call.transactions, to_hex(payload.compute_hash())
        if found != expected:
            raise UnreachableError("geth has built another block than it was asked to")
        return payload

    async def _set_head(self, block_hash: str) -> Any:
        heads = dict.fromkeys(("headBlockHash", "safeBlockHash", "finalizedBlockHash"), block_hash)
        return (await self._geth.engine.call("engine_forkchoiceUpdatedV3", [heads, None]))["payloadStatus"]

    async def _import(self, payload: Payload) -> None:
        """Have geth execute a block and make it the head."""
        block = payload.to_json()
        status = await self._geth.engine.call("engine_newPayloadV3", [block, [], ZERO_HASH])
        if status["status"] == "SYNCING":
            # A geth that crashes before it has first saved its state takes its blocks for an unfinished snap sync. It
            # then imports no new block until it is restarted with the state that `_restore` has rebuilt.
            if self._process is not None:
                self._process.stop()
            raise LocalError("geth has switched to snap sync after a crash; stop it with SIGTERM and start it again")
        if status["status"] == "VALID":
            status = await self._set_head(block["blockHash"])
        if status["status"] != "VALID":
            problem = f"{status['status']} {status.get('validationError') or ''}".strip()
            raise UnreachableError(f"geth did not import block {payload.number}: {problem}")
