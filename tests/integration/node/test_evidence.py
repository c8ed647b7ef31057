"""Detection, storage and propagation of equivocation evidence between running nodes."""

import json
from contextlib import redirect_stderr, redirect_stdout
from io import StringIO
from pathlib import Path
from typing import Any

import trio

from p2p.libp2p_network import Libp2pNetwork
from p2p.network import Network
from sequencer.cli.main import main
from sequencer.node.home.home import read_home
from sequencer.node.home.identity import make_network_config
from sequencer.protocol.chain.vote import Vote, VoteKind
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.crypto.signatures import Ed25519Signer
from sequencer.protocol.host.peer_messages import encode_message
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.testing.devnet.virtual.world import World
from tests.support.event_log import EventLog
from tests.support.homes import Homes
from tests.support.node_calls import wait_for_height
from tests.support.waiting import sleep_between_polls, wait_until

FULL = "full0"
BYZANTINE = "val3"
HONEST = ("val0", "val1", "val2")
VIEW_AHEAD = 10
"""Far enough ahead that the view is not yet finalized when both votes arrive."""


async def connect_byzantine(homes: Homes, nursery: trio.Nursery) -> Network:
    """Join the network with val3's identity but no replica, and wait for all honest validators to connect."""
    home = read_home(homes.get_home(BYZANTINE))
    network = Libp2pNetwork(make_network_config(home))
    await nursery.start(network.run, EventLog())
    await wait_until(lambda: set(network.get_statistics().peers_up) >= set(HONEST))
    return network


def sign_vote(homes: Homes, kind: VoteKind, epoch: int, view: int, digest: bytes) -> bytes:
    """Return an encoded vote signed by val3."""
    key = read_home(homes.get_home(BYZANTINE)).keys.key_sets[0].consensus
    message = compute_signing_bytes(homes.genesis.network_id, epoch, SignatureKind(kind), view, digest)
    return encode_message(Vote(kind, epoch, view, digest, Ed25519Signer(key).sign(message)))


async def wait_for_evidence(homes: Homes, name: str) -> Any:
    """Poll a node until it has evidence, and return that evidence."""
    async with homes.client(name) as client:
        with trio.fail_after(60):
            while not (served := await client.call("seq_getEvidence", {})):
                await sleep_between_polls()
        return served


def verify_file(path: Path, genesis: Path) -> tuple[int, dict[str, Any]]:
    out = StringIO()
    with redirect_stdout(out), redirect_stderr(StringIO()):
        status = main(["proof", "verify", str(path), "--genesis", str(genesis), "--json"])
    return status, dict(json.loads(out.getvalue().splitlines()[0]))


async def test_X3_evidence_reaches_all_nodes_survives_a_restart_and_verifies_offline(
    world: World, nursery: trio.Nursery, tmp_path: Path
) -> None:
    homes = Homes(tmp_path, world)
    await homes.start(*HONEST)
    await homes.start_full_node(FULL)
    network = await connect_byzantine(homes, nursery)
    await wait_for_height(homes, 2, *HONEST)
    async with homes.client("val0") as client:
        view = (await client.get_status()).view + VIEW_AHEAD
        epoch = (await client.call("seq_validators", {}))["epoch"]
    for kind, digest in ((VoteKind.NULLIFY, ZERO_DIGEST), (VoteKind.FINALIZE, bytes(31) + b"1")):
        assert network.send("val0", "votes", sign_vote(homes, kind, epoch, view, digest))

    served = {name: await wait_for_evidence(homes, name) for name in (*HONEST, FULL)}

    reported = {(piece["rule"], piece["validator"], piece["view"]) for pieces in served.values() for piece in pieces}
    assert reported == {("X3", BYZANTINE, view)}
    await homes.kill("val0")
    await homes.start("val0")
    assert await wait_for_evidence(homes, "val0") == served["val0"]
    (tmp_path / "evidence.json").write_text(json.dumps(served[FULL]))
    (tmp_path / "genesis.bin").write_bytes(homes.genesis.to_bytes())
    status, result = verify_file(tmp_path / "evidence.json", tmp_path / "genesis.bin")
    assert (status, result["valid"], result["validator"]) == (0, True, BYZANTINE)
