"""The Ethereum JSON-RPC methods of an executor whose rollup an execution client runs (A39)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from sequencer import __version__
from sequencer.api.encoding import StrictStruct, from_json, read_hex, to_hex
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.api.execution import READ_METHODS
from sequencer.api.results import BundleStatus
from sequencer.errors import DecodeError
from sequencer.ethereum.block import BASE_FEE
from sequencer.node.client_reader import ClientReader
from sequencer.node.gateway import Gateway
from sequencer.rpc.backend import RpcBackend
from sequencer.types.client_bundle import check_client_transactions
from sequencer.types.genesis import Rollup
from sequencer.types.outcome import Rejection
from sequencer.types.parameters import MAX_ITEM_BYTES, MAX_LEGS
from sequencer.types.primitives import Digest


class _RawBundle(StrictStruct, frozen=True, rename="camel"):
    txs: list[str]
    valid_until: int | str
    conditions: list[Any] | None = None


class ClientEndpoint:
    """Answers constants itself, and passes reads to the client and transactions to the gateway."""

    def __init__(self, rollup: Rollup, backend: RpcBackend, reader: ClientReader, gateway: Gateway) -> None:
        self.rollup = rollup
        self._backend = backend
        self._reader = reader
        self._gateway = gateway
        self._constants: dict[str, object] = {
            "eth_accounts": [],
            "eth_chainId": hex(rollup.chain_id),
            "eth_gasPrice": hex(BASE_FEE),
            "eth_maxPriorityFeePerGas": "0x0",
            "eth_syncing": False,
            "net_version": str(rollup.chain_id),
            "seq_networkId": to_hex(backend.genesis.chain_id),
            "web3_clientVersion": f"sequencer/{__version__}",
        }
        self.methods = READ_METHODS.union(
            self._constants, ("eth_blockNumber", "eth_sendRawTransaction", "seq_sendRawBundle", "seq_getRawBundle")
        )

    async def call(self, method: str, params: list[Any]) -> object:
        """Run one of `methods`, or raise `RpcError`, `DecodeError` or `UnavailableError`."""
        if method in self._constants:
            return self._constants[method]
        match method, params:
            case "eth_blockNumber", _:
                return hex(await self._reader.get_final_number())
            case "eth_getTransactionCount", [address, "pending"]:
                return hex(await self._gateway.get_pending_nonce(_read_data(address, "$[0]", 20, 20)))
            case "eth_feeHistory", _:  # The client does not know that the next block has the same base fee.
                history = await self._reader.read(method, params)
                return history | {"baseFeePerGas": [hex(BASE_FEE)] * len(history.get("baseFeePerGas", ()))}
            case "eth_sendRawTransaction", [raw]:
                return await self._send([_read_data(raw, "$[0]", MAX_ITEM_BYTES)], 0)
            case "seq_sendRawBundle", [bundle]:
                return {"bundleHash": await self._send(*_read_bundle(bundle))}
            case "seq_getRawBundle", [bundle_hash]:
                return await self._describe(_read_data(bundle_hash, "$[0]", 32, 32))
            case _ if method in READ_METHODS:
                return await self._reader.read(method, params)
        raise DecodeError("$", "must have one parameter")

    async def _send(self, raws: Sequence[bytes], valid_until: int) -> Digest:
        bundle = check_client_transactions(raws, valid_until, self._backend.genesis.item_rules)
        if isinstance(bundle, Rejection):
            raise RpcError(ErrorCode.REJECTED, bundle.detail, {"reason": bundle.reason.value, "path": bundle.path})
        await self._gateway.submit(bundle)
        return bundle.id

    async def _describe(self, bundle_hash: Digest) -> dict[str, object] | None:
        """Report the outcome of a bundle that this gateway submitted. Only its own rollup's legs have details."""
        record = self._gateway.records.get(bundle_hash)
        if record is None:
            return None
        legs: list[dict[str, object]] = [{"chainId": hex(chain_id), "hash": each} for chain_id, each in record.legs]
        report: dict[str, object] = {"legs": legs, "envelopeId": record.envelope_id, "payer": self._gateway.payer}
        if self._gateway.is_in_flight(bundle_hash):
            return report | {"status": BundleStatus.PENDING.value, "reason": None, "height": None}
        trace = await self._backend.get_bundle_trace(record.envelope_id)
        status, reason = trace.status, trace.result and trace.result.reason
        errors = {failure.path.partition(".")[0]: failure.actual for failure in trace.failures}
        for index, (leg, (chain_id, transaction_hash)) in enumerate(zip(legs, record.legs, strict=True)):
            is_own = chain_id == self.rollup.chain_id
            if is_own and (receipt := await self._reader.read("eth_getTransactionReceipt", [transaction_hash])):
                # Another payer's envelope may have committed the transactions while this gateway's aborted.
                status, reason = BundleStatus.COMMITTED, ""
                leg |= {name: receipt[name] for name in ("blockNumber", "status", "gasUsed")}
                leg |= {} if receipt["status"] == "0x1" else {"error": "execution reverted"}
            elif error := errors.get(f"legs[{index}]"):
                leg["error"] = error
        height = None if trace.decided_height is None else hex(trace.decided_height)
        return report | {"status": status.value, "reason": reason, "height": height}


def _read_data(value: object, path: str, max_bytes: int, min_bytes: int = 1) -> bytes:
    return read_hex(value.lower() if isinstance(value, str) else value, path, max_bytes, min_bytes)


def _read_bundle(value: object) -> tuple[list[bytes], int]:
    bundle = from_json(value, _RawBundle, "$[0]")
    if bundle.conditions:
        raise DecodeError("$[0].conditions", "are not supported on external rollups; check them in a contract")
    if not 1 <= len(bundle.txs) <= MAX_LEGS:
        raise DecodeError("$[0].txs", f"must have 1..{MAX_LEGS} transactions")
    try:
        valid_until = int(bundle.valid_until, 16) if isinstance(bundle.valid_until, str) else bundle.valid_until
    except ValueError:
        valid_until = 0
    if valid_until <= 0:
        raise DecodeError("$[0].validUntil", "must be a positive timestamp in seconds")
    return [_read_data(raw, f"$[0].txs[{index}]", MAX_ITEM_BYTES) for index, raw in enumerate(bundle.txs)], valid_until
