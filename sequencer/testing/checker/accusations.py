"""Read what a node holds against its peers. This judges a peer without its RPC and without its files."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from sequencer.node.home.config_file import CONFIG_FILE
from sequencer.node.home.home import compute_peer_ids, get_advertised_address, get_p2p_addresses, read_home
from sequencer.protocol.errors import LocalError
from sequencer.testing.devnet.node_output import read_bans
from sequencer.testing.invariants import Invariant
from sequencer.testing.rpc import call


class Accusation(NamedTuple):
    """A node's mistake, as another node has seen it."""

    accused: str
    invariant: Invariant
    detail: str


def list_evidence(witness: str, url: str) -> Iterator[Accusation]:
    """Yield a node's evidence against validators, or raise `CallError`. An executor's disputes are alarms instead."""
    for evidence in iterate_evidence(url):
        if accused := evidence.get("validator"):
            detail = f"{witness} has evidence that {accused} {evidence['offence']} ({evidence['rule']})"
            yield Accusation(accused, "agreement", detail)


def iterate_evidence(url: str) -> Iterator[dict[str, Any]]:
    """Yield all of a node's evidence and disputes, or raise `CallError`."""
    first_index = 0
    while page := call(url, "seq_getEvidence", **{"from": first_index}):
        yield from page
        first_index = page[-1]["index"] + 1


def list_bans(witness: str, homes: Path) -> Iterator[Accusation]:
    """Yield the bans that a node has ever imposed on the nodes whose homes are in the directory `homes`."""
    for peer, reason in read_bans(homes / witness).items():
        if accused := _find_node(peer, homes):
            yield Accusation(accused, "progress", f"{witness} has banned {accused}: {reason}")


def _find_node(peer: str, homes: Path) -> str | None:
    """Return the node that a log calls `peer`, or None for an outsider, such as a script's own connection.

    A log has a validator's name, a follower's peer id or a seed's address, and may append a number after "#".
    """
    label = peer.partition("#")[0]
    if (homes / label / CONFIG_FILE).exists():
        return label
    for config_file in sorted(homes.glob(f"*/{CONFIG_FILE}")):
        try:
            home = read_home(config_file.parent)
        except LocalError:
            continue  # The home is being created or upgraded. The ban stays in the log for the next reading.
        address = get_advertised_address(home) or get_p2p_addresses(home)["open"]
        if label in (compute_peer_ids(home.keys)["open"], f"seed:{address}"):
            return home.config.name
    return None
