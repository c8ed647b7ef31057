"""The Ethereum JSON-RPC methods of an executor whose rollup an execution client runs (A39)."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import Any

from msgspec import Struct

from sequencer import __version__
from sequencer.api.encoding import from_json, to_hex
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.ethereum import RawBundle, read_address, read_data
from sequencer.api.methods import Method
from sequencer.api.results import BundleStatus
from sequencer.node.executor.client_reader import READ_METHODS, ClientReader
from sequencer.node.executor.gateway import Gateway
from sequencer.node.executor.wrapper_index import WrapperIndex
from sequencer.node.rpc.backend import NotExecutedError, RpcBackend
from sequencer.node.rpc.dispatch import CallContext, Handler, Handlers
from sequencer.node.rpc.eth.objects import format_transaction
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum.block import MIN_BASE_FEE
from sequencer.protocol.items.legacy_wrapper import check_wrapped_transactions
from sequencer.protocol.items.outcome import Rejection, Status
from sequencer.protocol.parameters import MAX_ITEM_BYTES
from sequencer.protocol.primitives import Digest

METHODS = READ_METHODS | {
    *("eth_accounts", "eth_blockNumber", "eth_gasPrice", "eth_maxPriorityFeePerGas", "eth_syncing", "net_version"),
    *("web3_clientVersion", "eth_sendRawTransaction", "seq_sendRawBundle", "seq_getRawBundle", "seq_networkId"),
}


class _Params(Struct):
    values: list[Any]


class _PositionalMethod(Method[_Params, object]):
    """Leaves the parameters undecoded, because the client validates most of them."""

    def read_params(self, value: object) -> _Params:
        return _Params(from_json(value or [], list[Any]))


def _make_handlers(run: Callable[[str, CallContext, _Params], Awaitable[object]]) -> Handlers:
    return {name: Handler(_PositionalMethod(name, _Params, object), partial(run, name)) for name in METHODS}


def make_referral_handlers(rollup: Rollup) -> Handlers:
    """Return the methods of a node that does not execute the rollup. Their error names the executors."""

    async def refer(method: str, call: CallContext, params: _Params) -> object:
        raise NotExecutedError(rollup)

    return _make_handlers(refer)


class ClientEndpoint:
    """Answers constants itself, and passes reads to the client and transactions to the gateway."""

    def __init__(
        self, rollup: Rollup, backend: RpcBackend, reader: ClientReader, gateway: Gateway, wrappers: WrapperIndex
    ) -> None:
        self.rollup = rollup
        self._backend = backend
        self._reader = reader
        self._gateway = gateway
        self._wrappers = wrappers
        self._constants: dict[str, object] = {
            "eth_accounts": [],
            "eth_chainId": hex(rollup.chain_id),
            "eth_gasPrice": hex(MIN_BASE_FEE),
            "eth_maxPriorityFeePerGas": "0x0",
            "eth_syncing": False,
            "net_version": str(rollup.chain_id),
            "seq_networkId": to_hex(backend.genesis.chain_id),
            "web3_clientVersion": f"sequencer/v{__version__}",
        }
        self.handlers = _make_handlers(self._run)

    async def _run(self, method: str, call: CallContext, decoded: _Params) -> object:
        params = decoded.values
        if method in self._constants:
            return self._constants[method]
        match method, params:
            case "eth_blockNumber", _:
                return hex(await self._reader.get_final_number())
            case "eth_getTransactionCount", [address, "pending"]:
                return hex(await self._gateway.get_pending_nonce(read_address(address, "$[0]")))
            case "eth_getTransactionByHash", [transaction_hash]:
                # The gateway is asked first, so that a commit during the read is not missed.
                pending = self._gateway.get_pending_transaction(read_data(transaction_hash, "$[0]", 32, 32))
                return await self._reader.read(method, params) or (pending and format_transaction(pending))
            case "eth_feeHistory", _:  # The client does not know that the next block has the same base fee.
                history = await self._reader.read(method, params)
                return history | {"baseFeePerGas": [hex(MIN_BASE_FEE)] * len(history.get("baseFeePerGas", ()))}
            case "eth_sendRawTransaction", [raw]:
                return await self._send([read_data(raw, "$[0]", MAX_ITEM_BYTES)], 0)
            case "seq_sendRawBundle", [bundle]:
                return {"bundleHash": await self._send(*_read_bundle(bundle))}
            case "seq_getRawBundle", [bundle_hash]:
                return await self._describe(read_data(bundle_hash, "$[0]", 32, 32))
            case _ if method in READ_METHODS:
                return await self._reader.read(method, params)
        raise DecodeError("$", "must have one parameter")

    async def _send(self, raws: Sequence[bytes], valid_until: int) -> Digest:
        bundle = check_wrapped_transactions(raws, valid_until, self._backend.genesis.item_rules)
        if isinstance(bundle, Rejection):
            raise RpcError(ErrorCode.SERVER_ERROR, bundle.detail, {"reason": bundle.reason.value, "path": bundle.path})
        await self._gateway.submit(bundle)
        return bundle.id

    async def _describe(self, bundle_hash: Digest) -> dict[str, object] | None:
        """Report the outcome of a bundle that was submitted here or decided. Only this rollup's legs have details."""
        (record, outcome), indexed_height = self._wrappers.get(bundle_hash), self._wrappers.height
        if outcome is not Status.COMMIT:
            record = self._gateway.records.get(bundle_hash, record)
        if record is None:
            return None
        legs: list[dict[str, object]] = [{"chainId": hex(chain_id), "hash": each} for chain_id, each in record.legs]
        report: dict[str, object] = {"legs": legs, "envelopeId": record.wrapper_id, "payer": record.payer}
        pending = report | {"status": BundleStatus.PENDING.value, "reason": None, "height": None}
        if outcome is not Status.COMMIT and self._gateway.is_in_flight(bundle_hash):
            return pending
        trace = await self._backend.get_bundle_trace(record.wrapper_id)
        if trace.status is BundleStatus.ABORTED and (trace.decided_height or 0) > indexed_height:
            return pending  # It may have aborted because another gateway's wrapper has just committed.
        status, reason = trace.status, trace.result and trace.result.reason
        errors = {failure.path.partition(".")[0]: failure.actual for failure in trace.failures}
        for index, (leg, (chain_id, transaction_hash)) in enumerate(zip(legs, record.legs, strict=True)):
            is_own = chain_id == self.rollup.chain_id
            if is_own and (receipt := await self._reader.read("eth_getTransactionReceipt", [transaction_hash])):
                # Another payer's wrapper may have committed the transactions while this gateway's aborted.
                status, reason = BundleStatus.COMMITTED, ""
                leg |= {name: receipt[name] for name in ("blockNumber", "status", "gasUsed")}
                leg |= {} if receipt["status"] == "0x1" else {"error": "execution reverted"}
            elif error := errors.get(f"legs[{index}]"):
                leg["error"] = error
        height = None if trace.decided_height is None else hex(trace.decided_height)
        return report | {"status": status.value, "reason": reason, "height": height}


def _read_bundle(value: object) -> tuple[list[bytes], int]:
    bundle = from_json(value, RawBundle, "$[0]")
    if bundle.conditions:
        raise DecodeError("$[0].conditions", "are not supported on external rollups; check them in a contract")
    if not bundle.valid_until:
        raise DecodeError("$[0].validUntil", "must be a positive timestamp in seconds")
    return [read_data(raw, f"$[0].txs[{i}]", MAX_ITEM_BYTES) for i, raw in enumerate(bundle.txs)], bundle.valid_until
