"""Run the steps of a case on the model of replication, in the format that `DESCRIPTION` defines."""

from __future__ import annotations

from typing import Any

from sequencer_spec import peer_messages as messages
from sequencer_spec.encoding import decode
from sequencer_spec.generators.case import Json, from_hex, to_hex
from sequencer_spec.generators.consensus.steps import make_first_hello, read_message
from sequencer_spec.generators.samples import read_genesis
from sequencer_spec.replication import events, inbox
from sequencer_spec.replication.node import Node, Settings
from sequencer_spec.snapshots import MAX_INLINE_STATE_BYTES
from sequencer_spec.types.block import FinalizedBlock
from sequencer_spec.types.commitment import CommitmentCertificate, CommitmentVote
from sequencer_spec.types.inbox import RangeVote
from sequencer_spec.types.l1 import L1Vote

DESCRIPTION = """
    Start a node from the encoded `genesis`, `start_ms` after the genesis time, and perform the `steps`. Handling takes
    no time. The node is a full node, unless `validator` gives its index and `secret_key`, `l1_key` and `decryption_key`
    its keys. It is an observer (D1) if `observer` is true. `trust` (E13) is {epoch, digest}, and `last_epoch` is that
    of U1. The other genesis validators are connected, and are named by id. A validator has their first HELLOs.
    `max_inline_bytes` replaces the size above which a state is large. The node downloads such states by ascending
    namespace, and requests all nodes that it knows to be missing at once, by ascending path.
    A banned peer is disconnected. Wherever the node takes peers in turn, it starts with the lowest id, and a new epoch
    or a snapshot does not change its turn. The L1 is unreachable apart from the steps that name it. The steps are:
    - {from, message}: each of the peers in the list `from` sends the encoded [number, body].
    - {wait}: this many milliseconds pass, and timers fire when they are due.
    - {connect} or {disconnect}: a new connection to this peer replaces the old one, or the connection ends.
    - {finalize}: consensus finalizes these encoded FinalizedBlocks. Their owners push the batches, and a peer sends the
    last block's finalization and then the headers.
    - {l1}: the node reads these finalized L1 blocks, each {first_index, previous_hash, entries} (B4).
    Fields named `comment` are comments.
    Output: {start, steps}, with one result for the startup and for each step. A result has these fields:
    - `height` and `commitment`: the last executed or installed block, and the digest of its commitment.
    - `epoch`: the epoch that the node is in. `changes`: the number of epoch changes that it has stored.
    - `alarm`: true if it is raised. `banned`: the peers that the step banned, in ascending order. `evidence`: the ids
    of the evidence that the step stored. `first`: after {connect}, the type of the first message on the votes
    stream. These four are omitted where they do not apply.
    - `sent`: for each message whose type is in `observe`, the ascending list of its distinct recipients. The key is the
    type and these fields, separated by spaces: hello EPOCH; sync_request FROM_HEIGHT; sync_response HEIGHT... shares
    HEIGHT..., which names the blocks and then those whose shares it carries in any field; get_snapshot;
    get_snapshot_chunk HEIGHT INDEX; get_epoch_changes FIRST; epoch_changes EPOCH...; commitment_vote HEIGHT SIGNATURE;
    commitment_certificate HEIGHT; l1_vote EPOCH SIGNATURE; decryption_shares HEIGHT BYTES, which is their length;
    range_vote EPOCH END_INDEX SIGNATURE; get_state_nodes NAMESPACE COUNT.
    """


class Run:
    """A node that has started."""

    def __init__(self, given: Json) -> None:
        genesis, trust, index = read_genesis(given), given.get("trust"), given.get("validator")
        keys = (from_hex(given.get(name, "")) for name in ("secret_key", "l1_key", "decryption_key"))
        secret_key, l1_key, decryption_key = keys
        trust = trust and (trust["epoch"], from_hex(trust["digest"]))
        options = given.get("observer", False), trust, given.get("last_epoch")
        settings = Settings(
            index, secret_key, l1_key, decryption_key, *options, given.get("max_inline_bytes", MAX_INLINE_STATE_BYTES)
        )
        self.node = Node(genesis, settings, genesis.time_ms + given["start_ms"])
        self._observed = given["observe"]
        for peer in (each for each in range(genesis.committee.size) if each != index):
            events.connect(self.node, peer)
            if index is not None:
                events.receive(self.node, peer, make_first_hello(genesis))
        self.start = self.step({})

    def step(self, step: Json) -> Json:
        """Perform a step and return its result."""
        node, result = self.node, {}
        for peer in step.get("from", ()):
            events.receive(node, peer, read_message(step["message"]))
            events.advance(node)
        for _ in range(step.get("wait", 0)):
            node.now_ms += 1
            events.send_requests(node)
        if (peer := step.get("disconnect", step.get("connect"))) is not None:
            node.disconnect(peer)
        if "connect" in step:
            events.connect(node, step["connect"])
            result["first"] = _describe(node.sent[0][1])[0]
        node.waiting += [decode(from_hex(block), FinalizedBlock) for block in step.get("finalize", ())]
        for block in step.get("l1", ()):
            entries = [*map(from_hex, block["entries"])]
            inbox.read_entries(node, block["first_index"], from_hex(block["previous_hash"]), entries)
        events.advance(node)
        return result | self._report()

    def _report(self) -> Json:
        node, sent = self.node, dict[str, set[int]]()
        for peer, message in node.sent:
            if (fields := _describe(message))[0] in self._observed:
                sent.setdefault(" ".join(map(str, fields)), set()).add(peer)
        optional = {"alarm": node.has_alarm, "banned": sorted(node.banned), "evidence": [*map(to_hex, node.evidence)]}
        node.sent, node.banned, node.evidence = [], set(), []
        return {
            "height": node.head.height,
            "commitment": to_hex(node.commitment.digest),
            "epoch": node.epoch.number,
            "changes": len(node.changes),
            **{name: value for name, value in optional.items() if value},
            "sent": {name: sorted(peers) for name, peers in sent.items()},
        }


def _describe(message: Any) -> tuple[Any, ...]:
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
            return "epoch_changes", *(change.commitment.epoch for change in message.changes)
        case CommitmentVote():
            return "commitment_vote", message.height, to_hex(message.signature)
        case CommitmentCertificate():
            return "commitment_certificate", message.height
        case L1Vote():
            return "l1_vote", message.epoch, to_hex(message.signature)
        case messages.DecryptionShares():
            return "decryption_shares", message.height, len(message.shares)
    assert isinstance(message, RangeVote)
    return "range_vote", message.epoch, message.end_index, to_hex(message.signature)


def run_steps(given: Json) -> Json:
    """Return the results of the startup and of each step."""
    run = Run(given)
    return {"start": run.start, "steps": [run.step(step) for step in given["steps"]]}
