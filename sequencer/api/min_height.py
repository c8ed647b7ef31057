"""The query parameter with which a client reads only states that include what it already knows.

A read's *minimum height* says that its answer must include every item that was decided at or below that height. It is
part of the URL, so that it applies to every method and leaves the parameters of Ethereum's methods as they are.
"""

from sequencer.api.genesis_condition import SUBMITTING_METHODS
from sequencer.protocol.primitives import Height

MIN_HEIGHT_PARAMETER = "min_height"
SEEN_HEIGHT_PARAMETER = "seen_height"
"""Asks for a state that is no older than what any node has served at a height. It never waits for an open block."""
HEIGHT_HEADER = "sequencer-height"
"""The header in which a node answers that parameter with its own height."""
ALLOW_STALE_PARAMETER = "allow_stale"
"""With the value `true`, a node that is behind the chain answers from the state that it has."""
ALLOW_STALE_QUERY = f"?{ALLOW_STALE_PARAMETER}=true"
BEHIND_REASON = "behind"
"""The `data.reason` of the error `UNAVAILABLE` from a node that is behind the chain or the minimum height."""

_READ_PREFIXES = ("seq_", "dev_", "rpc.", "executor_", "eth_", "net_", "web3_", "debug_", "trace_", "ots_", "txpool_")
_FILTER_PREFIXES = ("eth_new", "eth_getFilterChanges", "eth_uninstallFilter")


def is_read(method: str) -> bool:
    """Return whether a node's method changes nothing, so that a client can repeat it."""
    return method.startswith(_READ_PREFIXES) and not method.startswith((*SUBMITTING_METHODS, *_FILTER_PREFIXES))


def add_min_height(path: str, height: Height) -> str:
    """Return `path` with a query that names a minimum height, unless that is 0."""
    if height == 0:
        return path
    separator = "&" if "?" in path else "?"
    return f"{path}{separator}{MIN_HEIGHT_PARAMETER}={height}"
