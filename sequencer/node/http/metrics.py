"""The Prometheus metrics of the RPC server, shared by its connection, HTTP and JSON-RPC layers."""

import collections

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram

from sequencer.api.errors import RpcError

_CALL_BUCKETS = (0.001, 0.005, 0.025, 0.1, 0.25, 1, 2.5, 10)
_REFUSING_LIMITS = frozenset(
    (
        *("cpu_share", "max_body_bytes", "max_header_bytes", "max_request_seconds", "max_response_bytes"),
        *("max_streams_per_address", "max_trace_bytes", "rate_burst", "rate_per_second"),
        *("block_range", "gateway", "results", "subscriptions"),
    )
)
"""The limits that errors name, apart from those of the mempool and of each `FairPool`, which count their own hits."""


class RpcMetrics:
    """Adds the server's metrics to the registry that `GET /metrics` exposes."""

    def __init__(self, registry: CollectorRegistry, limit_hits: collections.Counter[str] | None = None) -> None:
        def counter(name: str, description: str, *labels: str) -> Counter:
            return Counter(f"sequencer_rpc_{name}", description, labels, registry=registry)

        self.registry = registry
        self.call_seconds = Histogram(
            "sequencer_rpc_call_seconds", "Duration of calls.", ["method"], registry=registry, buckets=_CALL_BUCKETS
        )
        self.errors = counter("errors", "JSON-RPC error responses.", "code")
        self.rejected = counter("rejected", "Rejected HTTP requests.", "status")
        for status in (429, 503):  # An alert needs these series from the start.
            self.rejected.labels(status)
        self.streams = Gauge("sequencer_rpc_streams", "Open event streams.", registry=registry)
        self.connections = Gauge("sequencer_rpc_connections", "Open HTTP connections.", registry=registry)
        self.unsent_bytes = Gauge("sequencer_rpc_unsent_bytes", "Bytes that clients have not read.", registry=registry)
        self.connections_dropped = counter("connections_dropped", "Connections closed at the limit.")
        self.connections_broken = counter("connections_broken", "Connections ended by an internal error.")
        self.accept_failures = counter("accept_failures", "Accepts that failed for lack of descriptors or memory.")
        self.cpu_seconds = counter("cpu_seconds", "CPU time charged to clients.")
        self.cpu_waits = counter("cpu_waits", "Times a client waited for the CPU budget.")
        self.limit_hits = collections.Counter[str]() if limit_hits is None else limit_hits
        """How often each limit has delayed or refused a client. A node exports these beside its other limits."""

    def count_limit_hit(self, limit: str) -> None:
        self.limit_hits[limit] += 1

    def count_refusal(self, error: RpcError) -> None:
        """Count the limit that an error names, if it names one."""
        # A relayed error can name anything, and must not create a series for each name.
        if isinstance(limit := (error.data or {}).get("limit"), str) and limit in _REFUSING_LIMITS:
            self.count_limit_hit(limit)
