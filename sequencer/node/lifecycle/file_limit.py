"""Divide the limit on open files among the store, the peers and the RPC clients, in that order."""

import resource
from contextlib import suppress

from p2p.protocols import MAX_HANDSHAKES
from p2p.sockets import ACCEPT_BURST
from sequencer.node.store.database import MAX_OPEN_FILES
from sequencer.protocol.errors import LocalError

STORE_DESCRIPTORS = 64 + MAX_OPEN_FILES
"""The reserve for files, snapshots, the databases, logs, listeners and the interpreter itself."""
MIN_RPC_CONNECTIONS = 32
PREFERRED_LIMIT = 8_192
"""The limit on open files that a node asks for. Many systems default to a soft limit of 1,024 or 256."""


def count_reserved_descriptors(hosts: int, validators: int, other_peers: int) -> int:
    """Return the most file descriptors that the store and the connections to peers can use.

    The count allows for two validators dialing each other at the same time, and for a burst of new connections at each
    host and at the RPC port.
    """
    new_connections = (hosts + 1) * ACCEPT_BURST
    return STORE_DESCRIPTORS + hosts * (MAX_HANDSHAKES + 2 * validators) + other_peers + new_connections


def fit_rpc_connections(wanted: int, reserved: int) -> int:
    """Raise the soft limit on open files if possible, and return how many of the `wanted` connections fit.

    Raises:
        LocalError: Too few descriptors remain beside the `reserved` ones.
    """
    limit = _raise_limit(max(PREFERRED_LIMIT, reserved + wanted))
    needed = reserved + min(wanted, MIN_RPC_CONNECTIONS)
    if limit < needed:
        raise LocalError(
            f"the limit on open files is {limit}, but this node needs at least {needed}; "
            f"raise it to {reserved + wanted} with `ulimit -n` or systemd's LimitNOFILE"
        )
    return min(wanted, limit - reserved)


def _raise_limit(wanted: int) -> int:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY or soft >= wanted:
        return wanted
    granted = wanted if hard == resource.RLIM_INFINITY else min(wanted, hard)
    with suppress(ValueError, OSError):  # macOS has a ceiling below its hard limit.
        resource.setrlimit(resource.RLIMIT_NOFILE, (granted, hard))
        return granted
    return soft
