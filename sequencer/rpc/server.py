"""The entry point of the RPC server. A node runs `serve_rpc` as one of its trio tasks."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

import trio
from prometheus_client import CollectorRegistry

from p2p.addresses import HostPort
from p2p.sockets import open_listeners
from sequencer.rpc.application import RpcApplication
from sequencer.rpc.backend import RpcBackend
from sequencer.rpc.connections import ConnectionManager
from sequencer.rpc.dispatch import RpcDispatcher
from sequencer.rpc.guard import RequestGuard
from sequencer.rpc.limits import RpcLimits
from sequencer.rpc.methods import HANDLERS
from sequencer.rpc.metrics import RpcMetrics

if TYPE_CHECKING:
    from trio_typing import TaskStatus  # The trio stubs that libp2p installs lack trio.TaskStatus.

LISTEN_BACKLOG = 1_024


@dataclass(frozen=True, slots=True)
class RpcAddress:
    """The address that the server listens on."""

    host: str = "127.0.0.1"
    """The interface's IP address. The server has no authentication, so expose it only through a proxy."""
    port: int = 0
    """With 0, the operating system chooses a free port."""
    allowed_hosts: Sequence[str] = field(default=())
    """Additional host names, without ports, that are accepted in the `Host` header."""


async def serve_rpc(
    backend: RpcBackend,
    address: RpcAddress,
    limits: RpcLimits | None = None,
    *,
    registry: CollectorRegistry | None = None,
    task_status: TaskStatus[int] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve until cancelled. With `nursery.start`, return the port once the server is listening.

    `GET /metrics` exposes `registry`, to which the server adds its own metrics.

    Raises:
        ListenError: The port cannot be bound.
        InvariantViolation: A handler detected an inconsistency, so the node must stop.
    """
    limits = limits or RpcLimits()
    metrics = RpcMetrics(registry or CollectorRegistry())
    dispatcher = RpcDispatcher(backend, HANDLERS, limits, metrics)
    guard = RequestGuard((*address.allowed_hosts, f"[{address.host}]" if ":" in address.host else address.host))
    application = RpcApplication(backend, dispatcher, guard, limits, metrics)
    listeners = await open_listeners(HostPort(address.host, address.port), LISTEN_BACKLOG)
    connections = ConnectionManager(application.asgi, application.serve_websocket, limits, metrics)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(dispatcher.watch_invariants)
        nursery.start_soon(connections.serve, listeners)
        task_status.started(int(listeners[0].socket.getsockname()[1]))
