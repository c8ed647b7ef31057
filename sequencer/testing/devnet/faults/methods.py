"""The JSON-RPC methods that control a devnet. Each takes named parameters and returns the result of `fault_list`."""

from collections.abc import Awaitable, Callable
from typing import Annotated, Any

import trio
from msgspec import Meta
from msgspec.structs import asdict

from sequencer.api.encoding import StrictStruct, from_json
from sequencer.api.errors import ErrorCode, RpcError
from sequencer.node.http.jsonrpc import Params
from sequencer.protocol.errors import DecodeError
from sequencer.testing.devnet.errors import DevnetError
from sequencer.testing.devnet.fault_types import Fault, FaultKind
from sequencer.testing.devnet.faults.controller import FaultController

MAX_SKEW_SECONDS = 365 * 86_400


class _Node(StrictStruct, frozen=True):
    node: str


class _Restart(_Node, frozen=True):
    is_graceful: bool = False


class _PowerCut(_Node, frozen=True):
    at_sync: Annotated[int, Meta(ge=1)] | None = None


class _Partition(StrictStruct, frozen=True):
    groups: tuple[tuple[str, ...], ...]
    one_way: bool = False


class _Delay(_Node, frozen=True):
    milliseconds: Annotated[float, Meta(ge=0, le=60_000)]
    to: str | None = None


class _Loss(_Node, frozen=True):
    fraction: Annotated[float, Meta(ge=0, le=1)]


class _Bandwidth(_Node, frozen=True):
    bytes_per_second: Annotated[int, Meta(ge=0, le=1 << 40)]


class _ClockSkew(_Node, frozen=True):
    seconds: Annotated[float, Meta(ge=-MAX_SKEW_SECONDS, le=MAX_SKEW_SECONDS)]


class _CpuCost(_Node, frozen=True):
    milliseconds: Annotated[float, Meta(ge=0, le=1_000)]


class _L1Errors(StrictStruct, frozen=True):
    fraction: Annotated[float, Meta(ge=0, le=1)]


class _L1Loss(_L1Errors, frozen=True):
    only: Annotated[str, Meta(max_length=64)] | None = None


class _L1Blocks(StrictStruct, frozen=True):
    blocks: Annotated[int, Meta(ge=0, le=10**9)]


class _L1Outage(StrictStruct, frozen=True):
    is_down: bool = True


async def invoke(controller: FaultController, method: str, params: Params) -> object:
    """Run one method, or raise `RpcError`."""

    def degrade(kind: FaultKind) -> Callable[..., Awaitable[None]]:
        return lambda node, **amount: controller.degrade(Fault(kind, (node,), **amount))

    def degrade_l1(kind: FaultKind) -> Callable[..., Awaitable[None]]:
        return lambda only=None, **amount: controller.degrade_l1(Fault(kind, (), method=only, **amount))

    methods: dict[str, tuple[type[Any], Callable[..., Awaitable[None]]]] = {
        "fault_kill": (_Node, controller.kill),
        "fault_power_cut": (_PowerCut, controller.power_cut),
        "fault_kill_client": (_Node, controller.kill_client),
        "fault_restart": (_Restart, controller.restart),
        "fault_pause": (_Node, controller.pause),
        "fault_resume": (_Node, controller.resume),
        "fault_partition": (_Partition, controller.partition),
        "fault_delay": (_Delay, degrade("delay")),
        "fault_loss": (_Loss, degrade("loss")),
        "fault_rpc_loss": (_Loss, degrade("rpc_loss")),
        "fault_bandwidth": (_Bandwidth, degrade("bandwidth")),
        "fault_clock_skew": (_ClockSkew, degrade("clock_skew")),
        "fault_cpu_cost": (_CpuCost, degrade("cpu_cost")),
        "fault_disk_errors": (_Node, degrade("disk_errors")),
        "fault_stall_writes": (_Node, degrade("stall_writes")),
        "fault_l1_errors": (_L1Errors, degrade_l1("l1_errors")),
        "fault_l1_log_limit": (_L1Blocks, degrade_l1("l1_log_limit")),
        "fault_l1_loss": (_L1Loss, degrade_l1("l1_loss")),
        "fault_l1_lag": (_L1Blocks, degrade_l1("l1_lag")),
        "fault_l1_outage": (_L1Outage, lambda is_down: controller.degrade_l1(Fault("l1_outage", ()), is_down)),
        "fault_heal": (StrictStruct, controller.heal),
        "fault_list": (StrictStruct, trio.lowlevel.checkpoint),
        "node_add": (_Node, controller.add_node),
    }
    if method not in methods:
        raise RpcError(ErrorCode.METHOD_NOT_FOUND, f"method: expected one of {', '.join(methods)}")
    schema, run = methods[method]
    try:
        await run(**asdict(from_json(params or {}, schema, "params")))
    except DecodeError as error:
        raise RpcError(ErrorCode.INVALID_PARAMS, str(error), {"path": error.path, "reason": "usage"}) from error
    except DevnetError as error:
        code = ErrorCode.INVALID_PARAMS if error.reason == "usage" else ErrorCode.INTERNAL_ERROR
        raise RpcError(code, str(error), {"reason": error.reason}) from error
    return controller.describe()
