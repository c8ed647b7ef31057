"""Serve RPC on one TCP port, bound to the loopback address unless the operator says otherwise."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import trio
from prometheus_client import CollectorRegistry

from sequencer.errors import LocalError
from sequencer.rpc.application import RpcApplication
from sequencer.rpc.backend import RpcBackend
from sequencer.rpc.connections import ConnectionManager
from sequencer.rpc.dispatch import RpcDispatcher
from sequencer.rpc.guard import RequestGuard
from sequencer.rpc.limits import RpcLimits
from sequencer.rpc.methods import HANDLERS
from sequencer.rpc.metrics import RpcMetrics

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # the type stubs of trio that libp2p brings lack trio.TaskStatus

LISTEN_BACKLOG = 1_024


@dataclass(frozen=True, slots=True)
class RpcAddress:
    """Where to listen."""

    host: str = "127.0.0.1"
    """IP address of the interface. There is no authentication: other than loopback only behind a proxy."""
    port: int = 0
    """0..65,535; 0 lets the system choose, `serve_rpc` reports the choice."""
    allowed_hosts: Sequence[str] = field(default=())
    """Further values of the Host header that are served, without port."""


async def serve_rpc(
    queries: RpcBackend,
    address: RpcAddress,
    limits: RpcLimits | None = None,
    *,
    registry: CollectorRegistry | None = None,
    task_status: TaskStatus[int] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve until cancelled; reports the port once it listens.

    Raises `LocalError` if the port cannot be bound, `InvariantViolation` if an answer met one.
    """
    limits = limits or RpcLimits()
    metrics = RpcMetrics(registry or CollectorRegistry())
    dispatcher = RpcDispatcher(queries, HANDLERS, limits, metrics)
    guard = RequestGuard((*address.allowed_hosts, f"[{address.host}]" if ":" in address.host else address.host))
    application = RpcApplication(queries, dispatcher, guard, limits, metrics)
    try:
        listeners = await trio.open_tcp_listeners(address.port, host=address.host, backlog=LISTEN_BACKLOG)
    except OSError as error:
        raise LocalError(f"cannot listen on {address.host} port {address.port}: {error.strerror or error}") from None
    connections = ConnectionManager(application.asgi, limits, metrics)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(dispatcher.watch_invariants)
        nursery.start_soon(connections.serve, listeners)
        task_status.started(int(listeners[0].socket.getsockname()[1]))
