"""The source of a rollup that this executor's execution client runs. The client stores only final blocks (A39).

The client's own port has no limits and serves methods that can change its chain. Users therefore reach only a list of
reads, whose gas and range this module caps.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Sequence
from functools import partial
from typing import Any, Protocol, TypeAlias

import trio
from msgspec import Struct, structs

from sequencer.api import ethereum as api
from sequencer.api.encoding import from_json, to_hex
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.node.http.cpu_budget import without_cpu_waits
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.backend import RpcBackend, UnavailableError
from sequencer.node.rpc.eth.fees import raise_rewards
from sequencer.node.rpc.eth.objects import Json, format_transaction
from sequencer.node.rpc.eth.pool import Pool
from sequencer.node.rpc.eth.sources.batching import Batcher
from sequencer.node.rpc.eth.sources.forwarded import ForwardedSource, convert_error, format_call
from sequencer.node.rpc.shared_results import SharedResults
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.ethereum import admission
from sequencer.protocol.ethereum.admission import Problem
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.state import EMPTY_CODE_HASH, Account
from sequencer.protocol.ethereum.vault import VAULT_ADDRESS, can_advance, read_advance
from sequencer.protocol.items.courier import ADVANCE_GAS
from sequencer.protocol.items.wrapper import COURIER, MAX_WRAPPER_GAS
from sequencer.protocol.primitives import Digest
from sequencer.sdk.abi import encode_call
from sequencer.sdk.errors import ResponseError, UnreachableError
from sequencer.vm.evm.legs import describe_output

_Call: TypeAlias = tuple[str, list[Any]]
"""A method and its parameters."""

CALL_METHODS = ("eth_call", "eth_estimateGas", "eth_createAccessList")
READ_METHODS = (
    *CALL_METHODS,
    "eth_blockNumber",
    "eth_gasPrice",
    "eth_maxPriorityFeePerGas",
    "eth_blobBaseFee",
    "eth_feeHistory",
    "eth_getBalance",
    "eth_getTransactionCount",
    "eth_getCode",
    "eth_getStorageAt",
    "eth_getProof",
    "eth_getBlockByNumber",
    "eth_getBlockByHash",
    "eth_getBlockReceipts",
    "eth_getBlockTransactionCountByNumber",
    "eth_getBlockTransactionCountByHash",
    "eth_getUncleCountByBlockNumber",
    "eth_getUncleCountByBlockHash",
    "eth_getTransactionByBlockNumberAndIndex",
    "eth_getTransactionByBlockHashAndIndex",
    "eth_getTransactionByHash",
    "eth_getRawTransactionByHash",
    "eth_getTransactionReceipt",
)
MAX_LOG_BLOCKS = 10_000
MAX_CONCURRENT_READS = 4
"""The number of users' reads that geth serves at once.

Reads must leave the client and its connections free for verdicts and blocks.
"""
BASE_FEE_SECONDS = 0.25
"""How long a base fee is reused. The client seals at most one block per second."""
START_SECONDS = 30.0
"""For this long after the node has started, a call waits for a client that is not listening yet."""
START_POLL_SECONDS = 0.1
_HEAD_TAGS = ("pending", "safe", "finalized")
_INDEXING = "transaction indexing is in progress"


class GethRpc(Protocol):
    """The JSON-RPC port of an execution client. Its methods raise like `RpcCaller.call`."""

    async def call(self, method: str, parameters: list[Any], /) -> Any: ...

    async def call_batch(self, calls: Sequence[_Call], /) -> list[Any]: ...


class _Proof(Struct, rename="camel"):
    nonce: api.Quantity
    balance: api.Quantity
    code_hash: api.Hash


class _CallError(Struct):
    code: int
    message: str
    data: api.Data = b""


class _CallResult(Struct, rename="camel"):
    return_data: api.Data
    gas_used: api.Quantity
    logs: tuple[api.LogFields, ...] | None = None
    max_used_gas: api.Quantity | None = None
    error: _CallError | None = None


class GethSource(ForwardedSource):
    """Reads a rollup's chain from this executor's geth. Implements `ChainSource`."""

    def __init__(
        self, node: RpcBackend, rollup: Rollup, client: GethRpc, pool: Pool, limits: RpcLimits, shared: SharedResults
    ) -> None:
        super().__init__(rollup, shared)
        self._node = node
        self._client = client
        self._pool = pool
        self._limits = limits
        self._slots = trio.Semaphore(MAX_CONCURRENT_READS)
        self._batcher = Batcher(self._call_batch)
        self._base_fee = 0
        self._base_fee_expiry = 0.0
        self._started_by = trio.current_time() + START_SECONDS

    def identify_server(self) -> Hashable:
        self._check_not_frozen()
        return self

    def _check_not_frozen(self) -> None:
        if self._node.get_executed_state().is_frozen(self.rollup.id):
            raise UnavailableError(f"{self.rollup.name} is frozen on this executor; seq_status tells why (A12)")

    async def call(self, method: str, params: list[Any]) -> Any:
        self._check_not_frozen()
        while True:
            try:
                with without_cpu_waits():
                    async with self._slots:
                        return await self._client.call(method, params)
            except UnreachableError as error:
                if error.check != "connect" or trio.current_time() > self._started_by:
                    raise UnavailableError("the execution client does not respond; retry later") from None
            except ResponseError as error:
                if error.message == _INDEXING:  # geth says this of an unknown hash until it has indexed a block.
                    return None
                raise convert_error(error) from None
            await trio.sleep(START_POLL_SECONDS)

    async def _call_batch(self, calls: Sequence[_Call]) -> list[Any]:
        if len(calls) == 1:
            return [await self.call(*calls[0])]
        self._check_not_frozen()
        with without_cpu_waits():
            async with self._slots:
                return await self._client.call_batch(calls)

    async def read(self, method: str, params: list[Any]) -> Any:
        """Answer one of `READ_METHODS` for a user."""
        match method, params:
            case "eth_getTransactionCount", [address, "pending"]:
                return hex(await self._pool.get_pending_nonce(api.read_address(address, "$.address")))
            case "eth_getTransactionByHash" | "eth_getRawTransactionByHash", [digest]:
                # The pool is asked first, so that a block that is sealed during the call is not missed.
                pending = self._pool.get_transaction(api.read_data(digest, "$.hash", 32, 32))
                if (found := await self.call(method, params)) not in (None, "0x") or pending is None:
                    return found
                if method == "eth_getTransactionByHash":
                    return format_transaction(pending)
                return pending.raw
            case "eth_feeHistory", _:
                return raise_rewards(await self.call(method, list(map(_replace_tag, params))), self._pool.suggest_tip())
            case "eth_getProof", [_, list(slots), *_] if len(slots) > api.MAX_STORAGE_SLOTS:
                raise DecodeError("$[1]", f"must have at most {api.MAX_STORAGE_SLOTS} slots; split the request")
        if method in CALL_METHODS:
            cap = self._limits.max_call_gas if method == "eth_call" else MAX_WRAPPER_GAS
            params = [_cap_gas(next(iter(params), None), cap), *params[1:]]
        return await super().read(method, list(map(_replace_tag, params)))

    async def get_logs(self, criteria: api.LogCriteria) -> list[Json]:
        if criteria.block_hash is None:
            head = await self.get_head_number()
            first = _resolve_bound(criteria.from_block, head)
            last = _resolve_bound(criteria.to_block, head)
            if last - first >= MAX_LOG_BLOCKS:
                message = f"exceed maximum block range: {MAX_LOG_BLOCKS}; split the range into several queries"
                raise RpcError(ErrorCode.LIMIT_EXCEEDED, message, {"limit": "block_range"})
            criteria = structs.replace(criteria, from_block=first, to_block=last)
        return await super().get_logs(criteria)

    async def list_arrivals(self, seen: int | None) -> tuple[list[Digest], int]:
        return self._pool.list_arrivals(seen)

    async def read_account(self, address: bytes) -> Account:
        proof = from_json(await self._batcher.call(("eth_getProof", [address, [], "latest"])), _Proof, "result")
        return Account(proof.nonce, proof.balance, proof.code_hash if any(proof.code_hash) else EMPTY_CODE_HASH)

    async def get_base_fee(self) -> int:
        if trio.current_time() >= self._base_fee_expiry:
            history = await self._batcher.call(("eth_feeHistory", ["0x1", "latest", []]))
            self._base_fee = api.read_quantity(history["baseFeePerGas"][-1], "result")
            self._base_fee_expiry = trio.current_time() + BASE_FEE_SECONDS
        return self._base_fee

    async def simulate_legs(self, legs: Sequence[api.LegCall]) -> api.LegCallResult:
        advances = await self._list_advances(legs)
        if problem := await self._check_admission(legs, advances):
            return api.LegCallResult(*problem)
        # A simulation finds the messages that a wrapper must declare, so it permits any number of them.
        calls: list[Json] = [{"from": COURIER, "to": MAILBOX_ADDRESS, "input": encode_call("permit(uint256)", 2**64)}]
        delivered = set[bytes]()
        for leg, advance in zip(legs, advances, strict=True):
            for key, payload in leg.inbox:
                if key not in delivered:
                    delivered.add(key)
                    data = encode_call("deliver(bytes32,bytes)", key, payload)
                    calls.append({"from": COURIER, "to": MAILBOX_ADDRESS, "input": data})
            if advance:
                calls.append(
                    {
                        "from": COURIER,
                        "to": leg.call.sender or bytes(20),
                        "value": hex(advance),
                        "gas": hex(ADVANCE_GAS),
                    }
                )
            gas = min(leg.call.gas or MAX_WRAPPER_GAS, MAX_WRAPPER_GAS)
            calls.append(format_call(structs.replace(leg.call, gas=gas)))
        # geth derives the address of a new contract from the account's nonce, so each sender starts at its first one.
        nonces = {to_hex(leg.call.sender or bytes(20)): {"nonce": hex(leg.call.nonce or 0)} for leg in legs[::-1]}
        # Only the wrapper's limit applies, which the legs need not respect together while their gas is estimated.
        block = {
            "calls": calls,
            "stateOverrides": nonces,
            "blockOverrides": {"gasLimit": hex(len(calls) * MAX_WRAPPER_GAS)},
        }
        (simulated,) = await self._batcher.call(("eth_simulateV1", [{"blockStateCalls": [block]}, "latest"]))
        results = from_json(simulated["calls"], list[_CallResult], "result")
        return _describe(next((result for result in results if result.error), results[-1]))

    async def _list_advances(self, legs: Sequence[api.LegCall]) -> list[int]:
        """Return the wei that the courier account would advance to the sender of each leg (A57).

        The amount is 0 unless a new message is delivered before that leg.
        """
        advances = []
        delivered = set[bytes]()
        for leg in legs:
            arriving = {key for key, _ in leg.inbox} - delivered
            advances.append(await self._find_advance(leg.call) if arriving else 0)
            delivered |= arriving
        return advances

    async def _find_advance(self, call: api.CallObject) -> int:
        if wei := read_advance(call.to or b"", call.input or call.data or b""):
            vault = await self.read_account(VAULT_ADDRESS)
            if can_advance(wei, vault_balance=vault.balance, vault_has_code=vault.code_hash != EMPTY_CODE_HASH):
                return wei
        return 0

    async def _check_admission(self, legs: Sequence[api.LegCall], advances: Sequence[int]) -> Problem | None:
        """Return why a block would not admit the legs, given the accounts at its parent, or None (A38)."""
        accounts = dict[bytes, Account]()
        costs = Counter[bytes]()
        for leg, advance in zip(legs, advances, strict=True):
            call = leg.call
            sender = call.sender or bytes(20)
            nonce, balance, code_hash = account = accounts.get(sender) or await self.read_account(sender)
            accounts[sender] = account._replace(nonce=nonce + 1)
            costs[sender] += (call.gas or 0) * (call.max_fee_per_gas or 0) + (call.value or 0)
            costs[sender] -= advance
            problem = None
            if not leg.is_admitted:
                problem = (
                    admission.check_eoa(code_hash != EMPTY_CODE_HASH)
                    or admission.check_fee(call.max_fee_per_gas or 0, await self.get_base_fee())
                    or admission.check_nonce(call.nonce or 0, nonce)
                )
            if problem := problem or admission.check_funds(sender, balance, costs[sender]):
                return problem
        return None


def _cap_gas(call: object, cap: int) -> Json:
    """Return a call object with a gas limit. Only known fields pass, because geth ignores the case of their names."""
    gas = from_json(call, api.CallObject, "$.transaction").gas
    assert isinstance(call, dict)
    known = {name: call[name] for name in api.CallObject.__struct_encode_fields__ if name in call}
    return known | {"gas": hex(min(gas or cap, cap))}


def _replace_tag(value: object) -> object:
    """Replace the block tags `pending`, `safe` and `finalized` with `latest`, as the other rollups do.

    geth would otherwise build a pending block of its own.
    """
    tag = value.get("blockNumber") if isinstance(value, dict) else value
    return "latest" if tag in _HEAD_TAGS else value


def _describe(result: _CallResult) -> api.LegCallResult:
    make_result = partial(api.LegCallResult, gas_used=result.gas_used, gas_spent=result.max_used_gas or result.gas_used)
    error = result.error
    if error is None:
        return make_result(output=result.return_data, logs=result.logs or ())
    if error.code == ErrorCode.EXECUTION_REVERTED:
        return make_result(code="REVERT", error=describe_output(error.data), output=error.data)
    return make_result(code="HALT", error=error.message)


def _resolve_bound(bound: api.BlockId | None, head: int) -> int:
    """Return the block number for one end of a log filter's range."""
    if isinstance(bound, int):
        return bound
    return 0 if bound == "earliest" else head
