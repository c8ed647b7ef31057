"""The query parameter with which a client submits only to nodes that have its genesis (`specs/extensions/rpc.md`).

A signed transaction stays valid after an upgrade. Without this condition, it would also run for a client that can no
longer verify its receipt. Unlike a header, a query parameter also works on a browser's WebSocket.
"""

from sequencer.protocol.primitives import Digest

GENESIS_PARAMETER = "genesis_hash"
SUBMITTING_METHODS = ("seq_send", "eth_send")
"""The prefixes of the names of the methods that submit transactions."""


def add_genesis_condition(path: str, genesis_hash: Digest) -> str:
    """Return `path` with a query that makes a node of another genesis refuse the request with `OTHER_GENESIS`."""
    separator = "&" if "?" in path else "?"
    return f"{path}{separator}{GENESIS_PARAMETER}=0x{genesis_hash.hex()}"
