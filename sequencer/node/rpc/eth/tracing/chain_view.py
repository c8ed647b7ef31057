"""Reduce the trace of a transaction that ran on several chains to what happened on one, in each tracer's format."""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec
from msgspec import Raw

from sequencer.api.encoding import encode_json, to_hex
from sequencer.node.rpc.eth.tracing import crossings
from sequencer.node.rpc.eth.tracing.crossings import TracedCall
from sequencer.node.rpc.eth.tracing.remote_state import format_prestate, format_state_diff
from sequencer.protocol.ethereum.state import State, read_code
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.vm.extensions.ethereum.execution import PRECOMPILES, Execution, Tracer

ALL_CHAINS = "allChains"
"""The setting of the `callTracer` that asks for the calls on all chains."""
OPENING_OPCODES = frozenset(["CALL", "CALLCODE", "DELEGATECALL", "STATICCALL", "CREATE", "CREATE2"])


def list_further_tracers(tracer: Tracer) -> list[Tracer]:
    """Return the extra tracers that must run so that `ChainFilter` can split a tracer's result by chain."""
    if tracer.is_parity:
        return []
    options = msgspec.json.decode(tracer.options)
    calls = tracer._replace(options='{"tracer":"callTracer"}')
    if options.get("tracer"):
        return [calls] if options["tracer"] == "4byteTracer" else []
    # The engine mixes the storage of equal addresses on different chains, so that is derived from the stack instead.
    has_no_stack = bool(options.get("disableStack") and options.get("disableStorage"))
    options |= {"limit": 0, "disableStorage": True, "disableStack": has_no_stack}
    return [calls, tracer._replace(options=encode_json(options))]


class ChainFilter(NamedTuple):
    """One chain's part in a transaction that made cross-chain calls."""

    chain_id: int
    source_chain_id: int
    system: Transaction | None
    """The transaction that stands for the source, if the two chains differ."""
    state: State
    """The chain's state after the transaction, from which code is read."""
    count_bytes: Callable[[int], None]
    """Raises an error once the parts that the engine has not measured are too large."""

    def format(self, tracer: Tracer, execution: Execution, further: Sequence[bytes]) -> bytes:
        """Return the trace in JSON. `further` has the results of `list_further_tracers`."""
        options = msgspec.json.decode(tracer.options)
        if tracer.is_parity:
            return self._format_parity(execution, options)
        config = options.get("tracerConfig") or {}
        match options.get("tracer"):
            case "callTracer":
                return self._format_nested(execution.trace, config)
            case "flatCallTracer":
                return self._format_flat(execution.trace)
            case "4byteTracer":
                return self._count_selectors(further[0])
            case "prestateTracer" if self.system is not None:
                return format_prestate(execution.remote_accounts[self.chain_id], self._read_code, config)
            case None | "":
                return self._format_opcodes(further[0], further[1], options)
            case _:
                return execution.trace  # The engine reports the state of the transaction's own chain only.

    def _read_code(self, code_hash: bytes) -> bytes:
        code = read_code(self.state, code_hash)
        self.count_bytes(len(code))
        return code

    def _select_nested(self, json: bytes) -> list[TracedCall]:
        root = None
        if self.system is not None:
            root = TracedCall(0, _describe_call(self.system) | {"gasUsed": "0x0", "type": "CALL"})
        return crossings.select_chain(crossings.read_nested(json, self.source_chain_id), self.chain_id, root)

    def _format_nested(self, json: bytes, config: dict[str, Any]) -> bytes:
        if config.get(ALL_CHAINS):
            frames = crossings.read_nested(json, self.source_chain_id)
            for frame in frames:
                frame.fields["chainId"] = hex(frame.chain_id)
        else:
            frames = self._select_nested(json)
            crossings.renumber_logs(frames)
        return crossings.write_nested(frames)

    def _format_flat(self, json: bytes | Raw) -> bytes:
        frames = crossings.read_flat(json, self.source_chain_id)
        root = None
        if self.system is not None:
            action = _describe_call(self.system) | {"callType": "call"}
            root = TracedCall(0, {"type": "call", "action": action, "result": {"gasUsed": "0x0", "output": "0x"}})
        return crossings.write_flat(crossings.select_chain(frames, self.chain_id, root))

    def _format_parity(self, execution: Execution, types: list[str]) -> bytes:
        parts = msgspec.json.decode(execution.trace, type=dict[str, Raw])
        if "trace" in types:
            parts["trace"] = Raw(self._format_flat(parts["trace"]))
        if self.system is not None:
            parts["output"] = Raw(b'"0x"')
            if "stateDiff" in types:
                parts["stateDiff"] = Raw(format_state_diff(execution.remote_accounts[self.chain_id], self._read_code))
        return msgspec.json.encode(parts)

    def _count_selectors(self, calls: bytes) -> bytes:
        inputs = (
            bytes.fromhex(call["input"][2:])
            for call in (frame.fields for frame in self._select_nested(calls))
            if "CALL" in call["type"] and bytes.fromhex(call["to"][2:]) not in PRECOMPILES
        )
        return msgspec.json.encode(Counter(f"{to_hex(data[:4])}-{len(data) - 4}" for data in inputs if len(data) >= 4))

    def _format_opcodes(self, calls: bytes, json: bytes, options: dict[str, Any]) -> bytes:
        result = msgspec.json.decode(json, type=dict[str, Raw])
        steps = _select_steps(
            msgspec.json.decode(result["structLogs"], type=list[Raw]),
            crossings.read_nested(calls, self.source_chain_id),
            self,
            options,
        )
        outcome = {} if self.system is None else {"gas": 0, "returnValue": "0x"}
        return msgspec.json.encode({**result, **outcome, "structLogs": steps})


def _describe_call(system: Transaction) -> dict[str, Any]:
    ends = {"from": to_hex(system.sender), "to": to_hex(system.to)}
    return ends | {"gas": hex(system.gas), "value": "0x0", "input": to_hex(system.data)}


@dataclass(slots=True)
class _OpenFrame:
    is_local: bool
    depth: int
    """The number of local frames up to and including this one."""
    storage: dict[str, str]
    """The slots that have been accessed so far in the account on whose storage it runs."""


def _select_steps(
    steps: Sequence[Raw], frames: Sequence[TracedCall], view: ChainFilter, options: dict[str, Any]
) -> list[Raw]:
    """Return the opcodes that ran on one chain. Each call or creation that does not halt opens the next frame."""
    unopened = (frame for frame in frames if frame.fields["type"] != "SELFDESTRUCT")
    storages: dict[tuple[int, str], dict[str, str]] = {}

    def open_frame(caller: _OpenFrame) -> _OpenFrame:
        frame = next(unopened)
        if frame.fields["type"] in ("DELEGATECALL", "CALLCODE"):
            storage = caller.storage
        else:  # A creation that failed has no address.
            if "to" in frame.fields:
                storage = storages.setdefault((frame.chain_id, frame.fields["to"]), {})
            else:
                storage = {}
        is_local = frame.chain_id == view.chain_id
        return _OpenFrame(is_local, caller.depth + is_local, storage)

    stack = [open_frame(_OpenFrame(False, 0, {}))]
    selected = list[Raw]()
    for index, step in enumerate(map(msgspec.json.decode, steps)):
        del stack[step["depth"] :]
        current = stack[-1]
        has_halted = bool(step.get("error"))
        if step["op"] in OPENING_OPCODES and not has_halted:
            stack.append(open_frame(current))
        if not current.is_local:
            continue
        if step["op"] in ("SLOAD", "SSTORE") and not options.get("disableStorage"):
            if not has_halted:
                is_load = step["op"] == "SLOAD"
                value = msgspec.json.decode(steps[index + 1])["stack"][-1] if is_load else step["stack"][-2]
                current.storage[f"0x{int(step['stack'][-1], 16):064x}"] = f"0x{int(value, 16):064x}"
            step["storage"] = current.storage
        if options.get("disableStack"):
            step.pop("stack", None)
        selected.append(Raw(msgspec.json.encode(step | {"depth": current.depth})))
        view.count_bytes(len(selected[-1]))
        if len(selected) == options.get("limit"):
            break
    return selected
