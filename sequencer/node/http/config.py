"""The `[rpc]` table of `config.toml`."""

import re
from dataclasses import dataclass, field
from ipaddress import ip_network

from p2p.addresses import MAX_PORT, HostPort
from sequencer.api.mnemonic import ACCOUNT_COUNT, MAX_ACCOUNTS, MNEMONIC
from sequencer.node.http.limits import RpcLimits

_HOST = r"(?:[a-z0-9_.-]+|\[[0-9a-f:.]+\])"
_ANY_LOOPBACK_PORT = HostPort("127.0.0.1", 0)


@dataclass(frozen=True, slots=True)
class RpcConfig:
    """The HTTP server for JSON-RPC, WebSockets, health checks and metrics."""

    listen: HostPort = _ANY_LOOPBACK_PORT
    """The local address. The server has neither TLS nor authentication, so expose it through a proxy."""
    allowed_hosts: tuple[str, ...] = ()
    """Names that clients may use, such as "rpc.example.org", or "*". IP addresses and localhost always work."""
    cors_origins: tuple[str, ...] = ()
    """Origins whose web pages may call the node or open WebSockets, such as "https://app.example.org", or "*"."""
    trusted_proxies: tuple[str, ...] = ()
    """Addresses or networks, such as "10.0.0.0/8", whose X-Forwarded-For header identifies the client."""
    executors: tuple[str, ...] = ()
    """The RPC servers of the executors of external Ethereum rollups, as "ROLLUP=URL" in order of preference. The node
    relays those rollups' Ethereum methods to them, and trusts their answers. An executor needs them to simulate and
    accept bundles that also touch those rollups.
    """
    unlocked_mnemonic: str = MNEMONIC
    """The mnemonic for whose accounts the node signs. Only a devnet with the development profile unlocks accounts."""
    unlocked_accounts: int = ACCOUNT_COUNT
    """The number of those accounts."""
    evm_ports: dict[str, int] = field(default_factory=dict)
    """Further ports on the host of `listen`, as ROLLUP = PORT. Each serves that Ethereum rollup at its root path."""
    limits: RpcLimits = field(default_factory=RpcLimits)
    """Limits on RPC clients."""

    def __post_init__(self) -> None:
        for host in self.allowed_hosts:
            if not re.fullmatch(rf"\*|{_HOST}", host.lower()):
                raise ValueError(f'allowed_hosts: {host!r} must be a host name without scheme or port, or "*"')
        for origin in self.cors_origins:
            if not re.fullmatch(rf"\*|[a-z][a-z0-9+.-]*://{_HOST}(:[0-9]+)?", origin):
                raise ValueError(f'cors_origins: {origin!r} must be scheme://host[:port] in lower case, or "*"')
        for proxy in self.trusted_proxies:
            try:
                ip_network(proxy)
            except ValueError:
                raise ValueError(f"trusted_proxies: {proxy!r} must be an IP address or a CIDR network") from None
        if not 1 <= self.unlocked_accounts <= MAX_ACCOUNTS:
            raise ValueError(f"unlocked_accounts: expected 1..{MAX_ACCOUNTS}")
        for rollup, port in self.evm_ports.items():
            if not 1 <= port <= MAX_PORT or [self.listen.port, *self.evm_ports.values()].count(port) > 1:
                raise ValueError(f"evm_ports.{rollup}: expected a port of its own in 1..{MAX_PORT}")
        for entry in self.executors:
            if not re.fullmatch(r"[a-z][a-z0-9-]*=https?://[^\s/]+(/\S*)?", entry):
                raise ValueError('executors: each entry must be ROLLUP=URL, such as "left=http://10.0.0.5:8600"')

    def list_executor_urls(self, rollup: str) -> list[str]:
        """Return the URLs that `executors` has for a rollup."""
        return [entry.partition("=")[2] for entry in self.executors if entry.startswith(f"{rollup}=")]
