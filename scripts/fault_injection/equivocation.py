"""Impersonate a validator and sign conflicting votes and batches.

Every node must serve evidence of the equivocation that `sequencer verify` accepts. Forged evidence against an honest
validator must be discarded, and its sender banned.
"""

from __future__ import annotations

import json
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from typing import Any

import trio

from p2p.network import EventHandler, NetworkEvent, PeerDown, PeerUp
from sequencer.crypto.hashing import ZERO_DIGEST
from sequencer.crypto.signatures import Ed25519Signer
from sequencer.devnet.chaos.cluster import Cluster, wait_until
from sequencer.devnet.chaos.report import Report, run
from sequencer.node.home import Home, read_home
from sequencer.node.identity import make_network_config
from sequencer.node.node import make_libp2p_network
from sequencer.types.batch import Batch, BatchHeader, compute_payload_hash, encode_payload
from sequencer.types.evidence import SignedDigest, find_equivocation
from sequencer.types.peer_messages import EvidenceMessage, PeerMessage, encode_message, get_channel
from sequencer.types.primitives import Digest
from sequencer.types.signing import SignatureKind, compute_signing_bytes
from sequencer.types.vote import Vote, VoteKind

BYZANTINE, BYZANTINE_INDEX = "val3", 3
HONEST = ("val0", "val1", "val2")
VIEWS_AHEAD = 10
"""The votes are for a future view, so that it is not yet finalized when they arrive."""
TIMEOUT_SECONDS = 30
EXPECTED_EVIDENCE = [("X1", BYZANTINE), ("X3", BYZANTINE), ("X5", BYZANTINE)]
"""Two notarize votes (X1), a nullify and a finalize vote (X3), and two batches at one position (X5)."""

Messages = list[tuple[str, PeerMessage]]


def scenario(report: Report) -> None:
    with Cluster("--full-nodes", "1") as cluster:
        cluster.kill(BYZANTINE)
        home = read_home(cluster.get_home(BYZANTINE))
        trio.run(impersonate, home, partial(make_conflicting_messages, cluster, home))
        nodes = [*HONEST, *cluster.full_nodes]
        try:
            wait_until(
                lambda: all(get_evidence(cluster, name) == EXPECTED_EVIDENCE for name in nodes),
                TIMEOUT_SECONDS,
                "the evidence to spread",
            )
        finally:
            for name in nodes:
                report.info(f"{name} serves evidence of {get_evidence(cluster, name)}")
        verify_evidence(cluster, report)
        send_forged_evidence(cluster, home, report)

        cluster.kill("val0")
        cluster.restart("val0")
        cluster.wait_until_synced("val0", HONEST)
        report.check(get_evidence(cluster, "val0") == EXPECTED_EVIDENCE, "val0 still serves the evidence after a crash")


def get_evidence(cluster: Cluster, name: str) -> list[tuple[str, str]]:
    """Return the rule and the offender of each piece of evidence that a node serves."""
    entries = cluster.call(name, "seq_getEvidence")
    return sorted((entry["rule"], entry["validator"]) for entry in entries)


def make_conflicting_messages(cluster: Cluster, home: Home) -> Messages:
    """Return (recipient, message) pairs. No validator receives both batches, so they must find the fork together."""
    view = cluster.call("val0", "seq_status")["view"] + VIEWS_AHEAD
    a, b = bytes(31) + b"a", bytes(31) + b"b"
    votes = [(VoteKind.NOTARIZE, a), (VoteKind.NOTARIZE, b), (VoteKind.NULLIFY, ZERO_DIGEST), (VoteKind.FINALIZE, a)]
    return [
        *(("val0", make_vote(home, kind, view, digest)) for kind, digest in votes),
        ("val0", make_first_batch(home, b"left")),
        ("val1", make_first_batch(home, b"right")),
    ]


def sign(home: Home, kind: SignatureKind, number: int, digest: Digest) -> bytes:
    assert home.keys.consensus is not None
    message = compute_signing_bytes(home.genesis.chain_id, 0, kind, number, digest)
    return Ed25519Signer(home.keys.consensus).sign(message)


def make_vote(home: Home, kind: VoteKind, view: int, digest: Digest) -> Vote:
    return Vote(kind, 0, view, digest, sign(home, SignatureKind(kind), view, digest))


def make_first_batch(home: Home, item: bytes) -> Batch:
    payload = encode_payload((item,))
    header = BatchHeader(0, BYZANTINE_INDEX, 1, ZERO_DIGEST, compute_payload_hash(payload), len(payload), 1)
    return Batch(header, sign(home, SignatureKind.BATCH_HEADER, 1, header.digest), payload)


async def impersonate(home: Home, make_messages: Callable[[], Messages], *, expect_ban: bool = False) -> None:
    """Connect with the validator's keys and send the messages. With `expect_ban`, wait until val0 disconnects."""
    network = make_libp2p_network(make_network_config(home, BYZANTINE_INDEX))
    connected, banned = trio.Event(), trio.Event()

    peers = set()

    class PeerWatcher(EventHandler):
        def on_event(self, event: NetworkEvent) -> None:
            if isinstance(event, PeerUp):
                peers.add(event.name)
            if isinstance(event, PeerDown) and event.name == "val0":
                banned.set()
            if peers >= set(HONEST):
                connected.set()

    with trio.fail_after(TIMEOUT_SECONDS):
        async with trio.open_nursery() as nursery:
            await nursery.start(network.run, PeerWatcher())
            await connected.wait()
            # Connecting can take many views, so the messages are built afterwards.
            for recipient, message in await trio.to_thread.run_sync(make_messages):
                network.send(recipient, get_channel(message).value, encode_message(message))
            if expect_ban:
                await banned.wait()
            else:
                await trio.sleep(1.0)  # Sends are queued and not acknowledged.
            nursery.cancel_scope.cancel()


def verify_evidence(cluster: Cluster, report: Report) -> None:
    entries = cluster.call(cluster.full_nodes[0], "seq_getEvidence")
    status, results = run_verify(cluster, entries)
    offenders = {result.get("validator") for result in results}
    report.check((status, offenders) == (0, {BYZANTINE}), f"`sequencer verify` confirms the offences of {BYZANTINE}")
    for entry in entries:
        entry["bytes"] = entry["bytes"][:-1] + ("0" if entry["bytes"][-1] != "0" else "1")
    status, results = run_verify(cluster, entries)
    rejected = sum(not result["valid"] for result in results)
    report.check((status, rejected) == (1, len(entries)), "control: it rejects each entry once a digit is changed")


def run_verify(cluster: Cluster, entries: object) -> tuple[int, list[dict[str, Any]]]:
    """Return the exit status of `sequencer verify` and its result for each entry."""
    path = cluster.directory / "evidence.json"
    path.write_text(json.dumps(entries))
    command = [sys.executable, "-m", "sequencer", "verify", str(path), "--genesis", cluster.ready["genesis"], "--json"]
    process = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60, check=False)
    return process.returncode, [json.loads(line) for line in process.stdout.splitlines()[:-1]]


def send_forged_evidence(cluster: Cluster, home: Home, report: Report) -> None:
    """Accuse val1 of two notarize votes that it did not sign."""
    signatures = (sign(home, SignatureKind.NOTARIZE, 5, bytes(32)), bytes(64))
    votes = [
        SignedDigest(SignatureKind.NOTARIZE, 0, 1, 5, bytes(31) + bytes([index]), signature)
        for index, signature in enumerate(signatures)
    ]
    forged = find_equivocation(*votes)
    assert forged is not None
    trio.run(partial(impersonate, home, lambda: [("val0", EvidenceMessage(forged))], expect_ban=True))
    report.check("evidence" in cluster.read_bans("val0").get(BYZANTINE, ""), "val0 bans the sender of forged evidence")
    report.check(
        all(get_evidence(cluster, name) == EXPECTED_EVIDENCE for name in HONEST),
        "no validator stores the forged evidence",
    )


if __name__ == "__main__":
    sys.exit(run(scenario))
