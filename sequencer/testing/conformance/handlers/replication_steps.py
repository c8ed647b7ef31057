"""Run the step vectors for sync, epoch changes, decryption shares and inbox ranges against a real `Replica`."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable

from sequencer.api.encoding import to_hex
from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.commitment import CommitmentCertificate, CommitmentVote
from sequencer.protocol.chain.evidence import compute_evidence_id
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.chain.l1 import L1Vote
from sequencer.protocol.codec import decode
from sequencer.protocol.crypto.signatures import Ed25519Signer, verify_ed25519
from sequencer.protocol.host import effects as out
from sequencer.protocol.host import events
from sequencer.protocol.host import peer_messages as messages
from sequencer.protocol.host.stored_data import load_requested
from sequencer.protocol.items.inbox import InboxRange, RangeVote
from sequencer.protocol.items.item import check_items
from sequencer.protocol.light.trust import TrustedEpoch
from sequencer.protocol.primitives import Instant
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.protocol.state.storage import MAX_INLINE_STATE_BYTES, SplitSnapshot
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.replica import Replica
from sequencer.testing.conformance.handlers.replica_driver import CLOCK_ORIGIN_MS, ReplicaDriver
from sequencer.testing.conformance.handlers.validator_steps import (
    make_first_hello,
    read_message,
)
from sequencer.testing.conformance.vectors import Json, from_hex
from sequencer.testing.simulation.runtime.store import SimulatedStore

_VOTES_STREAM = tuple(kind for _, kind, stream in messages.MESSAGE_TYPES if stream is messages.Stream.VOTES)


def _read_config(given: Json) -> ReplicaConfig:
    keys, trust = [], given.get("trust")
    if "validator" in given:
        signer = Ed25519Signer(from_hex(given["secret_key"]))
        keys.append(PrivateKeys(signer, from_hex(given["l1_key"]), from_hex(given["decryption_key"])))
    return ReplicaConfig(
        Genesis.from_bytes(from_hex(given["genesis"])),
        tuple(keys),
        verify_ed25519,
        trust=trust and TrustedEpoch(trust["epoch"], from_hex(trust["digest"])),
        last_epoch=given.get("last_epoch"),
    )


class _Driver(ReplicaDriver):
    """Performs the replica's effects at once and in order (G5)."""

    def __init__(self, given: Json) -> None:
        config, self._store = _read_config(given), SimulatedStore(given.get("max_inline_bytes", MAX_INLINE_STATE_BYTES))
        if given.get("observer"):
            self._store.lose_vote_log("the case makes the validator an observer")
        self._genesis, self._time_ms, self._observed = config.genesis, given["start_ms"], given["observe"]
        self._peers: set[int] = set()
        self._sent: list[tuple[int, messages.PeerMessage]] = []
        self._banned: set[int] = set()
        self._evidence: list[str] = []
        self._replica = Replica(config, self._store.load())
        self._perform(self._replica.start(self._now))
        for peer in (each for each in range(config.genesis.committee.size) if each != given.get("validator")):
            self._connect(peer)
            if config.keys:
                self._handle(events.MessageReceived(peer, make_first_hello(config.genesis)))

    @property
    def _now(self) -> Instant:
        return Instant(CLOCK_ORIGIN_MS + self._time_ms, self._genesis.time_ms + self._time_ms)

    def step(self, step: Json) -> Json:
        """Perform a step and return its result."""
        result = {}
        for peer in step.get("from", ()):
            self._handle(events.MessageReceived(peer, read_message(from_hex(step["message"]))))
        if (peer := step.get("disconnect", step.get("connect"))) is not None:
            self._peers.discard(peer)
            self._handle(events.PeerDisconnected(peer))
        if "connect" in step:
            self._connect(peer)
            first = next(each for to, each in self._sent if to == peer and isinstance(each, _VOTES_STREAM))
            result["first"] = _describe(first)[0]
        if "finalize" in step:
            self._finalize([decode(from_hex(block), FinalizedBlock, "finalize") for block in step["finalize"]])
        for block in step.get("l1", ()):
            entries = tuple(map(from_hex, block["entries"]))
            inbox_range = InboxRange(block["first_index"], from_hex(block["previous_hash"]), entries)
            self._handle(events.L1EntriesFinalized(inbox_range))
        self._advance(self._time_ms + step.get("wait", 0))
        return result | self._report()

    def _connect(self, peer: int) -> None:
        self._peers.add(peer)
        self._handle(events.PeerConnected(peer))

    def _finalize(self, blocks: list[FinalizedBlock]) -> None:
        for batch in (batch for block in blocks for batch in block.batches):
            self._handle(events.MessageReceived(batch.header.lane, batch))
        assert blocks[-1].finalization is not None
        headers = messages.BlockHeaders(tuple(block.header for block in reversed(blocks)))
        self._handle(events.MessageReceived(min(self._peers), blocks[-1].finalization))
        self._handle(events.MessageReceived(min(self._peers), headers))

    def _perform(self, effects: Iterable[out.Effect]) -> None:
        pending = deque(effects)
        while pending:
            self._write(pending[0])
            self._store.sync()
            if (response := self._respond(pending.popleft())) is not None:
                pending.extend(self._replica.handle(response, self._now))

    def _write(self, effect: out.Effect) -> None:
        """Perform an effect's output to the network or the disk."""
        match effect:
            case out.Send(peer, message) if peer in self._peers:
                self._sent.append((peer, message))
            case out.Broadcast(message):
                self._sent += [(peer, message) for peer in self._peers]
            case out.PersistVote():
                self._store.append_vote(effect)
            case (
                out.PersistBatch(record)
                | out.PersistBlock(record)
                | out.PersistEpochChange(record)
                | out.StoreCommitmentCertificate(record)
                | (out.PersistEpoch() as record)
            ):
                self._store.append(record)
            case out.StoreEvidence(evidence):
                self._evidence.append(to_hex(compute_evidence_id(evidence)))
            case out.StoreStateNodes():
                self._store.states.store_nodes(effect)
            case out.InstallSnapshot(manifest, snapshot, states):
                self._store.append(manifest.chain.certificate)
                self._store.append_snapshot(manifest.header, manifest.commitment, SplitSnapshot(snapshot, states))

    def _respond(self, effect: out.Effect) -> events.Event | None:
        """Return the event that an effect causes, if any."""
        match effect:
            case out.BanPeer(peer):
                self._banned.add(peer)
                self._peers.discard(peer)
                return events.PeerDisconnected(peer)
            case out.CheckItems(request, items):
                return events.ItemsChecked(request, check_items(items, self._genesis.item_rules, verify_ed25519))
            case out.Continue():
                return events.Continued()
            case out.StoreStateNodes():
                return events.StateNodesStored()
            case out.InstallSnapshot():
                return events.SnapshotInstalled(self._store.load())
            case out.LoadForPeer(peer, request):
                return events.LoadedForPeer(peer, request, load_requested(self._store, request))
        return None

    def _report(self) -> Json:
        replica, sent = self._replica, dict[str, set[int]]()
        for peer, message in self._sent:
            if (fields := _describe(message))[0] in self._observed:
                sent.setdefault(" ".join(map(str, fields)), set()).add(peer)
        optional = {
            "alarm": replica.get_alarm() is not None,
            "banned": sorted(self._banned),
            "evidence": self._evidence,
        }
        self._sent, self._banned, self._evidence = [], set(), []
        return {
            "height": replica.engine.height,
            "commitment": to_hex(replica.engine.commitment.digest),
            "epoch": replica.committee.epoch,
            "changes": len(self._store.durable.epoch_changes),
            **{name: value for name, value in optional.items() if value},
            "sent": {name: sorted(peers) for name, peers in sent.items()},
        }


def _describe(message: messages.PeerMessage) -> tuple[object, ...]:
    """Return the type of a message and the fields that a result shows."""
    match message:
        case messages.Hello():
            return "hello", message.epoch
        case messages.SyncRequest():
            return "sync_request", message.from_height
        case messages.SyncResponse(blocks=blocks, first_shares=first):
            shared = ([first.height] if first else []) + [block.header.height for block in blocks if block.shares]
            return "sync_response", *(block.header.height for block in blocks), "shares", *shared
        case messages.GetSnapshot():
            return ("get_snapshot",)
        case messages.GetSnapshotChunk():
            return "get_snapshot_chunk", message.height, message.index
        case messages.GetStateNodes():
            return "get_state_nodes", message.namespace, len(message.nodes)
        case messages.GetEpochChanges():
            return "get_epoch_changes", message.first
        case messages.EpochChanges():
            return "epoch_changes", *(change.epoch for change in message.changes)
        case CommitmentVote():
            return "commitment_vote", message.height, to_hex(message.signature)
        case CommitmentCertificate():
            return "commitment_certificate", message.height
        case L1Vote():
            return "l1_vote", message.epoch, to_hex(message.signature)
        case messages.DecryptionShares():
            return "decryption_shares", message.height, len(message.shares)
        case RangeVote():
            return "range_vote", message.epoch, message.end_index, to_hex(message.signature)
    return (type(message).__name__,)


def _run_steps(given: Json) -> Json:
    driver = _Driver(given)
    return {"start": driver.step({}), "steps": [driver.step(step) for step in given["steps"]]}


HANDLERS = {"sync_steps": _run_steps, "member_steps": _run_steps}
