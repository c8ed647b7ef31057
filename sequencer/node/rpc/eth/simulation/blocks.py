"""`eth_simulateV1`, which runs calls in a series of hypothetical blocks of one rollup."""

from collections.abc import Iterator
from functools import partial

import msgspec
from msgspec import structs

from sequencer.api import ethereum as api
from sequencer.api.errors import ErrorCode, RpcError, SimulationCode
from sequencer.node.http.cpu_budget import cpu_checkpoint, run_metered_thread
from sequencer.node.rpc.eth.calls import CallState, open_next_block
from sequencer.node.rpc.eth.chain import AdmissionError, EthChain, in_execution_slot
from sequencer.node.rpc.eth.objects import BlockFormatter, Json
from sequencer.node.rpc.eth.overrides import override_block
from sequencer.node.rpc.eth.tracing.recorder import Recorder
from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.ethereum import admission
from sequencer.protocol.ethereum import state as layout
from sequencer.protocol.ethereum.base_fee import encode_excess, predict_excess
from sequencer.protocol.ethereum.block import BLOOM_BYTES, EvmBlock, Header, IncludedTransaction, Log, compute_bloom
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.revert import describe_revert
from sequencer.protocol.ethereum.transaction import Transaction, encode_unsigned
from sequencer.protocol.ethereum.trie import compute_list_root
from sequencer.vm.extensions.ethereum.execution import REVERTED, Environment, Execution, Tracer

ETHER_ADDRESS = b"\xee" * 20
"""The address from which `traceTransfers` reports transfers of ether as ERC-20 logs (ERC-7528)."""
TRANSFER_TOPIC = keccak(b"Transfer(address,address,uint256)")
LOG_BYTES = 1_200
"""The approximate size of a log's JSON without its data."""
MIN_CALL_GAS = 21_000


_CODES_BY_FAILURE = {
    "UNDERPRICED": SimulationCode.FEE_TOO_LOW,
    "INTRINSIC_GAS": SimulationCode.INTRINSIC_GAS,
    "INSUFFICIENT": SimulationCode.INSUFFICIENT_FUNDS,
}


@in_execution_slot
async def simulate_blocks(chain: EthChain, params: api.EthSimulateParams) -> list[Json]:
    """Return the simulated blocks, each with the results of its calls."""
    simulation = _Simulation(chain, await open_next_block(chain, params.block), params.request)
    for index, block in enumerate(params.request.block_state_calls):
        await simulation.add_block(block, f"$.request.blockStateCalls[{index}]")
    return simulation.results


class _Simulation:
    """The blocks of one request. Their calls share `max_call_gas`, and their results share `max_trace_bytes`."""

    def __init__(self, chain: EthChain, state: CallState, request: api.SimulationRequest) -> None:
        self.results: list[Json] = []
        self._chain = chain
        self._state = state
        self._request = request
        self._recorder = Recorder(chain)
        self._gas_left = chain.limits.max_call_gas
        self._next = state.environment
        """The next block, before any overrides."""

    async def add_block(self, block: api.SimulatedBlockCalls, path: str) -> None:
        """Simulate a block, after empty ones if it skips numbers."""
        number = override_block(self._next, block.block_overrides).number
        if number < self._next.number:
            raise RpcError(SimulationCode.BLOCK_NUMBER, f"block numbers must be in order: {number} (at {path})")
        if len(self.results) + number - self._next.number >= api.MAX_SIMULATED_BLOCKS or number == U64_MAX:
            raise RpcError(SimulationCode.CLIENT_LIMIT, f"too many blocks (limit: {api.MAX_SIMULATED_BLOCKS})")
        while self._next.number < number:
            await self._run_block(api.SimulatedBlockCalls(), path)
        await self._run_block(block, path)

    async def _run_block(self, block: api.SimulatedBlockCalls, path: str) -> None:
        await cpu_checkpoint()
        state = self._state
        parent = layout.read_head(self._state.vm.state)
        default = self._next if self._request.validation else self._next._replace(base_fee=0)
        environment = override_block(default, block.block_overrides)
        state.environment = environment
        if environment.timestamp < min(parent.timestamp, default.timestamp):  # A control can set the clock back.
            problem = f"block timestamps must be in order: {environment.timestamp} < {parent.timestamp}"
            raise RpcError(SimulationCode.TIMESTAMP, f"{problem} (at {path})")
        state.min_fee = environment.base_fee
        state.override(block.state_overrides, f"{path}.stateOverrides")
        calls = list[tuple[Transaction, Execution]]()
        gas_left = environment.gas_limit
        for index, call in enumerate(block.calls or ()):
            transaction = self._read(call, gas_left, f"{path}.calls[{index}]")
            execution = await self._run(transaction)
            gas_left -= execution.gas_used
            self._gas_left -= execution.gas_spent
            calls.append((transaction, execution))
        header, result = await run_metered_thread(partial(self._seal, parent, environment, calls))
        state.vm.journal.apply_writes(dict(layout.list_head_entries(header)))
        self.results.append(result)
        self._next = environment._replace(
            number=header.number + 1,
            timestamp=min(header.timestamp + 1, U64_MAX),
            base_fee=state.vm.settings.compute_base_fee(header, state.chain.parameters),
            prev_randao=keccak(header.hash),
        )

    def _read(self, call: api.CallObject, block_gas: int, path: str) -> Transaction:
        if (call.gas or MIN_CALL_GAS) > block_gas:
            raise RpcError(SimulationCode.BLOCK_FULL, f"block gas limit reached: {block_gas} gas is left (at {path})")
        if self._gas_left < MIN_CALL_GAS:
            raise RpcError(SimulationCode.CLIENT_LIMIT, f"the calls exceed rpc.limits.max_call_gas (at {path})")
        state = self._state
        max_gas = min(block_gas, self._gas_left)
        try:
            transaction = state.read(call, max_gas, path)
            state.check(transaction, min(call.gas or 0, max_gas))
        except AdmissionError as error:
            raise RpcError(_CODES_BY_FAILURE.get(error.failure, error.code), f"{error} (at {path})") from None
        if self._request.validation:
            nonce = layout.read_account(state.vm.state, transaction.sender).nonce
            base_fee = state.environment.base_fee
            if problem := admission.check_nonce(transaction.nonce, nonce):
                if transaction.nonce < nonce:
                    code = SimulationCode.NONCE_TOO_LOW
                else:
                    code = SimulationCode.NONCE_TOO_HIGH
                raise RpcError(code, f"{problem[1]} (at {path})")
            if problem := admission.check_fee(transaction.max_fee_per_gas, base_fee):
                raise RpcError(SimulationCode.FEE_TOO_LOW, f"{problem[1]} (at {path})")
        return structs.replace(transaction, chain_id=self._chain.rollup.chain_id)

    async def _run(self, transaction: Transaction) -> Execution:
        if self._request.trace_transfers:
            options = '{"tracer":"callTracer","tracerConfig":{"withLog":true}}'
            tracer = Tracer(False, options, self._chain.limits.max_trace_bytes)
            execution = await self._recorder.trace_call(self._state, transaction, tracer)
        else:
            execution = await self._state.run(transaction)
        self._recorder.count(2 * len(execution.output) + sum(LOG_BYTES + 2 * len(log.data) for log in execution.logs))
        return execution

    def _seal(
        self, parent: Header, environment: Environment, calls: list[tuple[Transaction, Execution]]
    ) -> tuple[Header, Json]:
        """Return a block's header, whose state root is zero, and its result."""
        included = [_make_receipt(*call) for call in calls]
        gas_used = sum(transaction.gas_used for transaction in included)
        excess = predict_excess(parent, gas_used, environment.timestamp, self._state.chain.parameters)
        header = Header(
            parent_hash=layout.read_head_hash(self._state.vm.state),
            coinbase=environment.coinbase,
            transactions_root=compute_list_root(transaction.raw for transaction in included),
            receipts_root=compute_list_root(EvmBlock(0, b"", tuple(included)).encode_receipts()),
            logs_bloom=compute_bloom(log for transaction in included for log in transaction.logs).to_bytes(BLOOM_BYTES),
            number=environment.number,
            gas_limit=environment.gas_limit,
            gas_used=gas_used,
            timestamp=environment.timestamp,
            extra_data=encode_excess(excess if self._chain.rollup.is_embedded_evm else 0),
            prev_randao=environment.prev_randao,
            base_fee_per_gas=environment.base_fee,
        )
        for index, (_, execution) in enumerate(calls):
            if execution.trace and execution.error is None:
                logs = _merge_logs(_read_frame(execution.trace), iter(execution.logs))
                included[index] = structs.replace(included[index], logs=tuple(logs))
        formatter = BlockFormatter(EvmBlock(self._chain.rollup.id, header.to_bytes(), tuple(included)))
        results = [_format_call(formatter, index, execution) for index, (_, execution) in enumerate(calls)]
        return header, formatter.format_block(bool(self._request.return_full_transactions)) | {"calls": results}


def _make_receipt(transaction: Transaction, execution: Execution) -> IncludedTransaction:
    raw = encode_unsigned(transaction)
    is_success = execution.error is None
    return IncludedTransaction(
        raw=raw,
        sender=transaction.sender,
        item_id=keccak(raw),
        is_success=is_success,
        gas_used=execution.gas_used,
        logs=execution.logs,
        revert_data=b"",
    )


def _format_call(formatter: BlockFormatter, index: int, execution: Execution) -> Json:
    result: Json = {
        "status": hex(execution.error is None),
        "returnData": execution.output,
        "gasUsed": hex(execution.gas_used),
        "maxUsedGas": hex(execution.gas_spent),
        "logs": list(formatter.format_logs(index, list(enumerate(formatter.block.transactions[index].logs)))),
    }
    if execution.error == REVERTED:
        code = int(ErrorCode.EXECUTION_REVERTED)
        message = describe_revert(execution.output)
        result["error"] = {"code": code, "message": message, "data": execution.output}
    elif execution.error is not None:
        result["error"] = {"code": int(SimulationCode.VM_ERROR), "message": execution.error}
    return result


class _FrameLog(msgspec.Struct):
    position: str
    """The number of the frame's calls that precede the log."""


class _Frame(msgspec.Struct):
    """The part of the `callTracer`'s result that places transfers among logs."""

    type: str
    sender: str = msgspec.field(name="from")
    to: str = "0x"
    value: str = "0x0"
    error: str | None = None
    logs: list[_FrameLog] = []
    calls: list[_Frame] = []


def _read_frame(trace: bytes) -> _Frame:
    try:
        return msgspec.json.decode(trace, type=_Frame)
    except RecursionError:
        message = "the calls are nested too deeply to trace their transfers; simulate them without traceTransfers"
        raise RpcError(SimulationCode.CLIENT_LIMIT, message) from None


def _merge_logs(root: _Frame, emitted: Iterator[Log]) -> Iterator[Log]:
    """Yield the emitted logs and one for each transfer of ether, in the order of execution."""
    stack: list[_Frame | _FrameLog] = [root]
    while stack:
        if isinstance(element := stack.pop(), _FrameLog):
            yield next(emitted)
        elif element.error is None:
            if (value := int(element.value, 16)) and element.type not in ("DELEGATECALL", "CALLCODE"):
                parties = (bytes.fromhex(address[2:]).rjust(32, b"\0") for address in (element.sender, element.to))
                yield Log(ETHER_ADDRESS, (TRANSFER_TOPIC, *parties), value.to_bytes(32))
            inner: list[tuple[int, _Frame | _FrameLog]] = [(int(log.position, 16), log) for log in element.logs]
            inner += enumerate(element.calls)
            stack += reversed([child for _, child in sorted(inner, key=lambda pair: pair[0])])
