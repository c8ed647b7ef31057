"""The development profile, with which a devnet serves one trusted user instead of the public.

It raises the gas budgets and the RPC limits beyond what Ethereum tools use by default, and keeps all history. The
profile *public* leaves a devnet with the limits of a network from `sequencer init`. So does *core*, whose genesis has
only the extensions that its rollups and its L1 need.
"""

from typing import Any, Literal, TypeAlias

from sequencer.node.http.limits import RpcLimits
from sequencer.testing.devnet.accounts import FundedAccounts

Profile: TypeAlias = Literal["development", "public", "core"]

DEVELOPMENT_PARAMETERS: dict[str, Any] = {
    "evm_gas_per_second": 10**9,
    "evm_gas_burst": 10**9,
    "evm_max_item_gas": 100_000_000,
    "max_price_exponent": 0,
    "system_state_quota": 64 << 20,  # It bounds the undo log, which a revert reads in one step (A44d).
}
"""The protocol parameters of the development profile.

No price ever rises. The cap on an item still ends an infinite loop within seconds.
"""
DEVELOPMENT_LIMITS = RpcLimits(
    max_connections=4_096,
    max_request_seconds=300.0,
    max_body_bytes=32 << 20,
    body_budget_bytes=256 << 20,
    response_budget_bytes=2 << 30,
    max_requests=4_096,
    max_streams=1_024,
    max_streams_per_address=1_024,
    stream_rate_per_second=1e7,
    rate_per_second=1e6,
    rate_burst=1e7,
    max_batch_calls=10_000,
    max_response_bytes=32 << 20,
    max_call_gas=500_000_000,
    max_trace_bytes=256 << 20,
)
CONTAINER_HOSTS = ("host.docker.internal", "host.containers.internal")
"""The names by which containers reach their host. Nobody can register them, so they do not allow DNS rebinding."""


def make_development_settings(accounts: FundedAccounts, *, is_pruned: bool, is_temporary: bool) -> dict[str, object]:
    """Return the settings of a new node by their paths. It is an archive node unless the user has set a retention."""
    return {
        "rpc.limits": DEVELOPMENT_LIMITS,
        "rpc.allowed_hosts": CONTAINER_HOSTS,
        "rpc.unlocked_mnemonic": accounts.mnemonic,
        "rpc.unlocked_accounts": accounts.count,
        "storage.archive": not is_pruned,
        "storage.durability": "os" if is_temporary else "fsync",
    }
