"""Try and commit blocks on an unmodified geth (A37, A38)."""

from collections.abc import Callable, Sequence
from typing import Any

import trio

from sequencer.api.encoding import read_hex, to_hex
from sequencer.node.extensions.execution_clients.adapter import BlockHashes, CommittedBlock, QuotedClientError
from sequencer.node.extensions.execution_clients.geth import checks
from sequencer.node.extensions.execution_clients.geth.connection import (
    MAX_TRANSACTION_GAS,
    ZERO_HASH,
    Geth,
    read_result,
)
from sequencer.node.extensions.execution_clients.geth.contents import BlockContents, find_failed_bundle
from sequencer.node.extensions.execution_clients.geth.open_block import GethOpenBlock
from sequencer.node.extensions.execution_clients.geth.payload import Payload
from sequencer.node.extensions.execution_clients.geth.process import GethProcess
from sequencer.protocol.chain.genesis import ItemRules, Rollup
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.errors import LocalError
from sequencer.protocol.host.execution_api import ClientBlock, Trial
from sequencer.protocol.primitives import Digest
from sequencer.sdk.errors import UnreachableError

_PROBE_ADDRESS = to_hex((0xB0DF).to_bytes(20))
_PROBE_CODE = "0x5a5f5260205ff3"
"""EVM code that returns the gas that it has left."""
_PROBE_GAS = 21_002
"""The gas that a transaction has spent when `_PROBE_CODE` reads the remainder."""


class GethAdapter:
    """Runs a rollup on geth. Implements `Adapter`.

    Args:
        geth: The connections, which must be open unless there is a `process`.
        rollup: The rollup.
        first_hash: The hash of geth's genesis block.
        get_rules: Returns the current rules, which change when a rollup registers.
        process: The geth that this executor runs, or None if the operator runs one.
    """

    reset_remedy = checks.RESET_REMEDY

    def __init__(
        self,
        *,
        geth: Geth,
        rollup: Rollup,
        first_hash: Digest,
        get_rules: Callable[[], ItemRules],
        process: GethProcess | None,
    ) -> None:
        self.geth = geth
        self.first_hash = first_hash
        self.open_block: GethOpenBlock | None = None
        """The block above geth's head, or None until geth has been opened."""
        self._rollup = rollup
        self._get_rules = get_rules
        self._process = process
        self._advanced = trio.Event()

    async def wait_for_block(self) -> None:
        """Wait until there is another `open_block`."""
        await self._advanced.wait()

    def _advance(self, opened: GethOpenBlock) -> None:
        self.open_block = opened
        self._advanced.set()
        self._advanced = trio.Event()

    async def open(self) -> None:
        self.open_block = None
        if self._process is not None:
            await self._process.start()
        await checks.check_version(self.geth)
        await checks.check_genesis(self.geth, self._rollup.chain_id, self.first_hash)
        await checks.check_port(self.geth)
        latest = await self.geth.rpc.call("eth_getBlockByNumber", ["latest", False])
        # A crash can rewind geth's state below blocks that it still lists. It ignores a request to move to such a block
        # until one update of the fork choice has succeeded.
        await self._set_head(latest["hash"])
        opened = GethOpenBlock(self.geth, self._rollup.id, latest)
        # An empty block reveals the remaining wrong flags.
        empty = ClientBlock(opened.number, opened.parent_hash, opened.parent_timestamp + 1, b"", ())
        await self._build(empty, ())
        contents = await opened.admit((), empty.timestamp)
        await self._simulate(opened, contents, first=0, validates=False)
        self._advance(opened)

    async def read_head(self) -> tuple[int, Digest]:
        latest = await self.geth.rpc.call("eth_getBlockByNumber", ["latest", False])
        return int(latest["number"], 16), read_hex(latest["hash"], "hash")

    def read_hashes(self, data: bytes) -> BlockHashes:
        payload = decode(data, Payload, "block")
        block_hash = payload.compute_hash(self._rollup.coinbase)
        return BlockHashes(parent=payload.parent_hash, own=block_hash, client=block_hash)

    async def _open_above(self, parent: Digest) -> GethOpenBlock:
        if self.open_block is not None and self.open_block.parent_hash == parent:
            return self.open_block
        header = await self.geth.rpc.call("eth_getBlockByHash", [parent, False])
        if header is None:
            raise LocalError("geth lacks a block that it has imported; give rpc_url and engine_url of the same geth")
        return GethOpenBlock(self.geth, self._rollup.id, header)

    async def try_block(self, block: ClientBlock, first: int) -> Trial:
        """Simulate the block, and return the results up to the first bundle that fails while it runs."""
        opened = await self._open_above(block.parent)
        wrappers = [opened.decode(bundle, self._get_rules()) for bundle in block.bundles]
        contents = await opened.admit(wrappers, block.timestamp)
        start = contents.count_transactions_before(first)
        results = await self._simulate(opened, contents, first=start, validates=True)
        pairs = zip(contents.transactions[start:], results, strict=True)
        return contents.judge_trial(first, [read_result(transaction.hash, result) for transaction, result in pairs])

    async def _simulate(
        self, opened: GethOpenBlock, contents: BlockContents, *, first: int, validates: bool
    ) -> list[dict[str, Any]]:
        """Return the results of `GethOpenBlock.simulate`, or raise `LocalError` if geth may have capped their gas.

        A gas cap would change the results without an error. All calls of a simulation share it, so a last call asks
        for as much gas as it may, and reports what it got. That is a whole block's, unless geth validates the call.
        """
        probe_gas = min(self.geth.gas_limit, MAX_TRANSACTION_GAS) if validates else self.geth.gas_limit
        probe = {
            "blockOverrides": {"baseFeePerGas": "0x0"},
            "stateOverrides": {_PROBE_ADDRESS: {"code": _PROBE_CODE}},
            "calls": [{"to": _PROBE_ADDRESS, "gas": hex(probe_gas)}],
        }
        call = self.geth.rpc.call
        *results, probed = await opened.simulate(call, contents, first=first, child=probe, validates=validates)
        if int(probed["returnData"], 16) != probe_gas - _PROBE_GAS:
            raise LocalError("geth caps the gas of simulations; restart it with --rpc.gascap 0")
        return results

    async def commit(self, block: ClientBlock) -> CommittedBlock:
        opened = await self._open_above(block.parent)
        wrappers = {bundle.id: opened.decode(bundle, self._get_rules()) for bundle in block.bundles}
        if opened is self.open_block:
            contents = await opened.admit(list(wrappers.values()), block.timestamp)
            payload = await self._build(block, [transaction.raw for transaction in contents.transactions])
            await self._import(payload)
        else:
            payload = await self._read_payload(block)
        found = []
        if not all(wrapper.is_plain for wrapper in wrappers.values()):
            found = await self.geth.rpc.call("eth_getBlockReceipts", [hex(block.number)])
        receipts = [read_result(read_hex(receipt["transactionHash"], "hash"), receipt) for receipt in found]
        return CommittedBlock(encode(payload), find_failed_bundle(wrappers, self._rollup.id, receipts))

    async def replay(self, data: bytes) -> Digest:
        payload = decode(data, Payload, "block")
        await self._import(payload)
        return payload.compute_hash(self._rollup.coinbase)

    async def _read_payload(self, block: ClientBlock) -> Payload:
        """Return a block that geth has imported just before the executor crashed."""
        header = await self.geth.rpc.call("eth_getBlockByNumber", [hex(block.number), False])
        (body,) = await self.geth.engine.call("engine_getPayloadBodiesByHashV1", [[header["hash"]]])
        payload = Payload.from_json(header | body | {"blockNumber": header["number"]})
        self._check_payload(payload, block, header["hash"])
        return payload

    async def _build(self, block: ClientBlock, transactions: Sequence[bytes]) -> Payload:
        """Have geth build a block, and return it without importing it."""
        attributes = {
            "timestamp": hex(block.timestamp),
            "suggestedFeeRecipient": to_hex(self._rollup.coinbase),
            "withdrawals": [],
            "prevRandao": ZERO_HASH,
            "parentBeaconBlockRoot": ZERO_HASH,
        }
        parameters = [block.parent, attributes, transactions, block.position]
        built = (await self.geth.rpc.call("testing_buildBlockV1", parameters))["executionPayload"]
        payload = Payload.from_json(built)
        gas_limit = self.geth.gas_limit
        if payload.gas_limit != gas_limit:
            raise LocalError(f"geth builds blocks with another gas limit; restart it with --miner.gaslimit {gas_limit}")
        if payload.transactions != tuple(transactions):
            raise UnreachableError("geth has built a block with other transactions than it was given")
        self._check_payload(payload, block, built["blockHash"])
        return payload

    async def _set_head(self, block_hash: str) -> Any:
        heads = dict.fromkeys(("headBlockHash", "safeBlockHash", "finalizedBlockHash"), block_hash)
        return (await self.geth.engine.call("engine_forkchoiceUpdatedV3", [heads, None]))["payloadStatus"]

    async def _import(self, payload: Payload) -> None:
        """Have geth execute a block and make it the head."""
        block = payload.to_json(self._rollup.coinbase)
        status = await self.geth.engine.call("engine_newPayloadV4", [block, [], ZERO_HASH, []])
        if status["status"] == "SYNCING":
            # A geth that crashes before it has first saved its state takes its blocks for an unfinished snap sync. It
            # then imports no new block until it is restarted with the state that the replayed blocks have rebuilt.
            if self._process is not None:
                self._process.stop()
            raise LocalError("geth has switched to snap sync after a crash; stop it with SIGTERM and start it again")
        if status["status"] == "VALID":
            status = await self._set_head(block["blockHash"])
        if status["status"] != "VALID":
            problem = f"{status['status']} {status.get('validationError') or ''}".strip()
            raise QuotedClientError(f"geth did not import block {payload.number}: {problem}")
        self._advance(await self._open_above(read_hex(block["blockHash"], "hash")))

    def _check_payload(self, payload: Payload, block: ClientBlock, block_hash: str) -> None:
        own_hash = payload.compute_hash(self._rollup.coinbase)
        found = payload.parent_hash, payload.timestamp, payload.extra_data, to_hex(own_hash)
        if found != (block.parent, block.timestamp, block.position, block_hash):
            raise UnreachableError(f"geth has built another block {block.number} than it was asked to")
