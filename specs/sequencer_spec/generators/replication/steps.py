"""Run the steps of a case on the model of replication, in the format that `DESCRIPTION` defines."""

import re
from dataclasses import replace
from functools import cache
from hashlib import sha256
from typing import Any

from sequencer_spec import peer_messages as messages
from sequencer_spec.encoding import decode, encode
from sequencer_spec.evidence import SignedDigest, compute_evidence_id
from sequencer_spec.executors.attester import Seat
from sequencer_spec.generators.case import Json, from_hex, to_hex
from sequencer_spec.generators.consensus.steps import make_first_hello, read_message
from sequencer_spec.item_checks import check_item
from sequencer_spec.replication import epochs, events, inbox, lane, state_sync
from sequencer_spec.replication.node import Node, Settings
from sequencer_spec.snapshots import MAX_INLINE_STATE_BYTES
from sequencer_spec.types.attestation import (
    Assertion,
    BundleVerdict,
    ExecutorVote,
    HeartbeatAttestation,
    RootAttestation,
    Verdict,
    VerdictList,
)
from sequencer_spec.types.block import FinalizedBlock
from sequencer_spec.types.bundle import Bundle
from sequencer_spec.types.commitment import CommitmentCertificate, CommitmentVote
from sequencer_spec.types.genesis import Genesis
from sequencer_spec.types.inbox import RangeVote
from sequencer_spec.types.item import SignedBundle
from sequencer_spec.types.l1 import L1Vote
from sequencer_spec.types.outcome import Rejection
from sequencer_spec.types.uploads import Announcement, Challenge, UploadContent

DESCRIPTION = """
    Start a node from the encoded `genesis`, `start_ms` after the genesis time, and perform the `steps`. Handling takes
    no time. The node is a full node, unless `validator` gives its id and `secret_key` its key.
    [bridge] `l1_key` is its L1 key. [encryption] `decryption_key` is its secret encryption key.
    [upgrades] `last_epoch` is that of U1.
    `trust` (E13) is {epoch, digest}.
    The other genesis validators are connected, and are named by id. A validator has their first HELLOs. The
    peers in `offline` are not connected.
    With `without_gossip`, the gossip of items is disabled (O7).
    `max_inline_bytes` replaces the size above which a state is large. The node downloads such states by ascending
    namespace, and requests all nodes that it knows to be missing at once, by ascending path.
    A banned peer is disconnected. Wherever the node takes peers in turn, it starts with the lowest id, and a new epoch
    or a snapshot does not change its turn. [bridge] The L1 is unreachable apart from the steps that name it.
    The steps are:
    - {from, message}: each of the peers in the list `from` sends the encoded [number, body]. In its hex digits,
    <N> stands for N zero bytes. With `at_once`, all arrive before the node's store responds.
    With `on_request`, the message is a SyncResponse or EpochChanges that answers the node's open request of that kind,
    whatever number it asks for. Time first passes until there is such a request, for at most 10 s. If it went to
    another peer than the one in `from`, that peer sends the message, and the two swap their ids in this `banned`.
    - {wait}: this many milliseconds pass, and timers fire when they are due.
    - {connect} or {disconnect}: a new connection to this peer replaces the old one, or the connection ends.
    - {finalize}: consensus finalizes these encoded FinalizedBlocks. Their owners push the batches, and a peer sends the
    last block's finalization and then the headers.
    - {lead}: a peer sends these encoded nullifications, which take the node to the next view that it leads. The step
    waits for `idle_ms`, so the node proposes. In no other step does it lead while it holds an item to relay (A14h).
    - {l1}: [bridge] the node reads these finalized L1 blocks, each {first_index, previous_hash, entries} (B4).
    - {l1_changed}: [bridge] the node sees a finalized L1 block change (B7).
    - {submit}: a client submits these items, in each of `repeat` requests if the step has that field. They can
    contain <N> too.
    - {gossip}: one gossip message brings these items.
    - {votes}: one gossip message brings these encoded ExecutorVotes.
    - {flood}: {rollup, seat, secret_key, height, group, bundle, count, outputs}. For each i below `count`, a gossip
    message brings the seat's list of revision i. Its only verdict is a YES on the bundle whose assumption is i as 32
    big-endian bytes. That has `outputs` outputs, of leg 0 and with the amount 0, named o0000, o0001 and so on.
    - {restart}: the node restarts, and the same peers connect but send no HELLO.
    Any step can also have `wait`, which comes last, and `observe`, which replaces that input for its result. A step
    with `merge` has no result, and its effects count towards the next one. The installation of a snapshot lasts until
    the end of a step without `merge`. Fields named `comment` are comments.
    Output: {start, steps}, with one result for the startup and for each step. A result has these fields:
    - `height` and `commitment`: the last executed or installed block, and the digest of its commitment.
    - `epoch`: the epoch that the node is in. `changes`: the number of epoch changes that it has stored.
    - `alarm`: true if it is raised. `banned`: the peers that the step banned, in ascending order. `evidence`: the ids
    of the evidence that the step stored. `first`: after {connect} to a member, the type of its first message on the
    votes stream. These four are omitted where they do not apply.
    - `sent`: for each message whose type is in `observe`, the ascending list of its distinct recipients. The key is the
    type and these fields, separated by spaces: hello EPOCH; sync_request FROM_HEIGHT; sync_response HEIGHT... shares
    HEIGHT..., which names the blocks and then those whose shares it carries in any field; get_snapshot;
    get_snapshot_chunk HEIGHT INDEX; get_epoch_changes FIRST; epoch_changes EPOCH...; commitment_vote HEIGHT SIGNATURE;
    commitment_certificate HEIGHT; get_state_nodes NAMESPACE COUNT; batches POSITION...; evidence ID;
    signed_digest SIGNER NUMBER. On a core network, no height follows the word shares.
    The field is present even if it is empty.
    [bridge] Further keys are l1_vote EPOCH SIGNATURE, and range_vote EPOCH END_INDEX SIGNATURE.
    [encryption] Further keys are decryption_shares HEIGHT BYTES, which is their length, and block_shares HEIGHT.
    If `observe` has `details`, hello continues with FINALIZED_HEIGHT FINALIZED_VIEW and
    the number of its finalizations, and sync_response with the numbers of its batches and of its epoch changes,
    and the height of its head proof if it has one.
    The following fields appear only if `observe` names them. HASH is 0x and the first 8 bytes of SHA-256 in hex.
    - `lane`: "KIND HASH", with a decimal kind, for each item in the node's batches that it has sent for the first time,
    sorted. A certificate
    of verdicts has the lowest seats that have listed them, and any other has the first votes that reached its
    threshold. [staking] An accusation has the first evidence. A node that batches
    less often than every `batch_interval_ms` reports an item as soon as it is queued for the next batch.
    - `batched`: how many items of the latest {submit} are in the batches that the node has sent in its epoch.
    - `exceeded`: the tables that are larger than their bounds (I11), or were so while requests were in progress.
    - `stopped`: [upgrades] whether the node refuses submissions because its last epoch has closed (U1).
    - `responses`: the number of submission requests that the node has answered since the case began, with one
    status for each item (O5).
    - `voting`: whether the node has sent a vote in the view after that of its last block or base header.
    - `connections`: the ascending ids of the validators in its membership, including its own (p2p.md).
    """

SUBMISSION_DESCRIPTION = """
    I13 requires that a resent bundle is ordered eventually. The obligations of these cases give a validator whose lane
    has room 5 s to batch an admissible item. The exact outputs assume that it needs at most 1 s.
    They also assume two choices that the protocol leaves open. A validator batches an item whose predecessors are
    in its lane without waiting for their execution, and some cases finalize that batch. It also keeps a batched item in
    its mempool until the item has expired or its sequence number is used, so that O5 forbids a second copy.
    Finally, they assume that items which wait for a predecessor do not delay others through gas pacing (O10).
    """

FLOOD_DESCRIPTION = """
    I11 requires only that a table stays within its bound. These cases assume that a node fills each table exactly to
    the bound in bounds.md, and then drops or evicts what that document states. A node that holds less can fail them
    and still conform, provided that `exceeded` is empty.
    """

EXECUTOR_DESCRIPTION = """
    The input `executor` is {rollup, seat, secret_key}, and makes the full node an executor.
    [execution-clients] Its execution client is scripted. It responds at once, and keeps its blocks in a restart.
    The client runs no code. On a client rollup, a leg fails with REVERT if one of its transactions is the four bytes
    "fail", and the client's hash of every block is 32 zeros. On a geth rollup, accounts start with the nonce 0 and have
    any balance that they need, and the base fee is 1 gwei. A transaction there reverts if it has data, and an earlier
    one in the chain had the same. A block's hash is the SHA-256 of its parent's hash, its timestamp as a u64, its extra
    data and its raw transactions. That of block 0 is the SHA-256 of no bytes.
    Results have a further field, which is omitted if it is empty:
    - `published`: the distinct gossiped entries whose first word is in `observe`, sorted. A list gives "list HEIGHT
    GROUP REVISION HASH" with the hash of its signature, and for each of its verdicts "verdict BUNDLE YES HASH" or the
    same with NO, where BUNDLE is 0x and the first 4 bytes of the id. The others are "roots HEIGHT HASH" and
    "heartbeat HEIGHT HASH". HASH covers the encoded verdict or vote.
    [secured-rollups] There are also "assertion HEIGHT HASH" and "upload SEQUENCE MAX_PRICE CONTENT".
    CONTENT is "announcement", "assertion HASH" or "challenge INDEX HASH", with the hash of the encoded assertion. An
    upload has one part, on nonce key 0.
    """


def _read_settings(given: Json) -> Settings:
    trust = given.get("trust")
    seat = given.get("executor")
    return Settings(
        secret_key=from_hex(given.get("secret_key", "")),
        l1_key=from_hex(given.get("l1_key", "")),
        decryption_key=from_hex(given.get("decryption_key", "")),
        is_observer=given.get("observer", False),
        trust=(trust["epoch"], from_hex(trust["digest"])) if trust else None,
        last_epoch=given.get("last_epoch"),
        max_inline_bytes=given.get("max_inline_bytes", MAX_INLINE_STATE_BYTES),
        seat=Seat(seat["rollup"], seat["seat"], from_hex(seat["secret_key"])) if seat else None,
        history=[_decode(block, FinalizedBlock) for block in given.get("history", ())],
    )


@cache
def _decode(text: str, layout: Any) -> Any:
    """Decode a value of this layout, or a peer's message if the layout is None."""
    return read_message(to_hex(_expand(text))) if layout is None else decode(from_hex(text), layout)


class Run:
    """A node that has started."""

    def __init__(self, given: Json) -> None:
        genesis = _decode(given["genesis"], Genesis)
        self._settings = _read_settings(given)
        settings = replace(self._settings, secret_key=b"") if given.get("late_keys") else self._settings
        self.node = Node(genesis, settings, genesis.time_ms + given["start_ms"])
        self._asked: dict[type, set[int]] = {}
        self._requests = 0
        self._submitted = list[bytes]()
        self._observed = given["observe"]
        self._reported_items = 0
        self._reported_evidence = 0
        for peer in sorted(set(range(genesis.committee.size)) - {given.get("validator"), *given.get("offline", ())}):
            events.connect(self.node, peer)
            if settings.secret_key:
                events.receive(self.node, peer, make_first_hello(genesis))
        self.start = self.step({})

    def step(self, step: Json) -> Json:
        """Perform a step and return its result, if it has one."""
        node = self.node
        result = {}
        for peer in step.get("from", ()):
            events.receive(node, peer, _decode(step["message"], None))
            events.advance(node)
        if (peer := step.get("disconnect", step.get("connect"))) is not None:
            node.disconnect(peer)
        if "connect" in step:
            events.connect(node, step["connect"])
            if node.index is not None and not step.get("merge"):
                result["first"] = _describe(node.sent[0][1])[0]
        events.on_finalized(node, [_decode(block, FinalizedBlock) for block in step.get("finalize", ())])
        self._apply_local_events(step)
        if "from" not in step:
            events.advance(node)
        node.deferred = node.deferred if step.get("merge") else None
        events.wait(node, step.get("wait", 0))
        return None if step.get("merge") else result | self._report(step.get("observe", self._observed))

    def take_request(self, peer: int, response: object) -> bool:
        """Return whether a response answers a request from an earlier result, which then counts as answered."""
        asked = self._asked.get(type(response), set())
        is_open = peer in asked
        asked.discard(peer)
        return is_open

    def _apply_local_events(self, step: Json) -> None:
        """Perform the part of a step that comes from the L1, a client, gossip or the operator."""
        node = self.node
        for block in step.get("l1", ()):
            entries = [*map(from_hex, block["entries"])]
            inbox.read_entries(node, block["first_index"], from_hex(block["previous_hash"]), entries)
        match step:
            case {"submit": items}:
                self._requests += step.get("repeat", 1)
                genesis = node.ledger.state.amended_genesis
                self._submitted = [*map(_expand, items)]
                node.submitted += (
                    item for item in self._submitted if not isinstance(check_item(item, genesis), Rejection)
                )
            case {"gossip": items}:
                checked = (check_item(from_hex(item), node.ledger.state.amended_genesis) for item in items)
                node.heard = [item.bundle for item in checked if isinstance(item, SignedBundle)]
            case {"lead": _}:
                lane.add_relayed_items(node)
            case {"l1_changed": _}:
                inbox.stop_bridge(node)
            case {"votes": votes}:
                node.pool.add_votes(node.ledger.state, [_decode(vote, ExecutorVote) for vote in votes])
            case {"flood": flood}:
                self._flood(flood)
            case {"add_keys": _}:
                events.add_keys(node, self._settings)
            case {"restart": kind}:
                self._restart(kind)
            case {"rollup_state": None}:
                state_sync.end_round(node)
            case {"rollup_state": _}:
                state_sync.install(node)
            case {"client": status}:
                node.client_chain.is_responding = status == "ready"
                node.client_chain.is_open = status != "failed"
            case _:
                pass

    def _flood(self, flood: Json) -> None:
        """Deliver the revisions of one list that the step `flood` describes."""
        seat = Seat(flood["rollup"], flood["seat"], from_hex(flood["secret_key"]))
        outputs = tuple((0, f"o{index:04}", 0) for index in range(flood["outputs"]))
        for revision in range(flood["count"]):
            yes = BundleVerdict(
                rollup=seat.rollup,
                bundle_id=from_hex(flood["bundle"]),
                verdict=Verdict.YES,
                reason="",
                outputs=outputs,
                assumption=revision.to_bytes(32),
            )
            verdict_list = VerdictList(seat.rollup, flood["height"], flood["group"], revision, (yes,))
            self.node.pool.add_votes(self.node.ledger.state, [seat.sign(self.node.genesis.hash, verdict_list)])

    def _restart(self, kind: bool | str) -> None:
        """Restart the node with the loss that `kind` names, if any, and connect the same peers."""
        node = self.node
        peers = sorted(node.peers)
        if kind == "without_keys":
            node.settings = replace(node.settings, secret_key=b"")
        elif kind == "without_alarm":
            node.has_alarm = False
        elif kind == "as_observer":
            node.is_observer = True
        events.restart(node, kind == "without_blocks")
        for peer in peers:
            events.connect(node, peer)

    def _report(self, observed: list[str]) -> Json:
        """Return the node's state and its effects since the previous result, and forget those effects."""
        node = self.node
        sent = dict[str, set[int]]()
        for peer, message in node.sent:
            if isinstance(message, messages.SyncRequest):
                # A follower's copies for a comparison do not replace the request to its source.
                self._asked[messages.SyncResponse] = {node.block_sync.last if node.is_following else peer}
            elif isinstance(message, messages.GetEpochChanges):
                self._asked.setdefault(messages.EpochChanges, set()).add(peer)
            fields = _describe(message)
            if fields[0] in observed:
                if "details" in observed:
                    fields += _list_details(message)
                sent.setdefault(" ".join(map(str, fields)), set()).add(peer)
        published = {text for entry in node.published for text in _describe_entry(entry)}
        optional = {
            "alarm": node.has_alarm,
            "banned": sorted(node.banned),
            "evidence": [
                to_hex(compute_evidence_id(evidence)) for evidence in node.evidence[self._reported_evidence :]
            ],
            "published": sorted(text for text in published if text.split()[0] in observed),
        }
        named = {
            "lane": sorted(describe_item(item) for _, item in node.lane[self._reported_items :]),
            "exceeded": [],
            "batched": sum((node.epoch.number, item) in node.lane for item in self._submitted),
            "stopped": node.is_closed and node.epoch.number == node.settings.last_epoch,
            "responses": self._requests,
            "voting": node.is_voting,
            "connections": "connections" in observed and epochs.list_connections(node),
        }
        node.sent = []
        node.banned = set()
        node.published = []
        self._reported_items = len(node.lane)
        self._reported_evidence = len(node.evidence)
        return {
            "height": node.head.height,
            "commitment": to_hex(node.commitment.digest),
            "epoch": node.epoch.number,
            "changes": len(node.changes),
            **{name: value for name, value in optional.items() if value},
            **{name: value for name, value in named.items() if name in observed},
            "sent": {name: sorted(peers) for name, peers in sorted(sent.items())},
        }


def _expand(text: str) -> bytes:
    """Return the bytes of hex digits in which <N> stands for N zero bytes."""
    return from_hex(re.sub(r"<(\d+)>", lambda run: "00" * int(run[1]), text))


def _hash(data: bytes) -> str:
    return to_hex(sha256(data).digest()[:8])


def describe_item(item: bytes) -> str:
    """Return an element of `lane`."""
    return f"{item[1]} {_hash(item)}"


def _describe_entry(entry: ExecutorVote | Bundle) -> list[str]:
    """Return the elements of `published` for a gossiped vote or upload."""
    if isinstance(entry, Bundle):
        content = decode(entry.legs[0].entries[0], UploadContent)
        text = "announcement"
        if not isinstance(content, Announcement):
            text = f"challenge {content.index}" if isinstance(content, Challenge) else "assertion"
            text += f" {_hash(encode(content.assertion))}"
        return [f"upload {entry.sequence} {entry.max_price} {text}"]
    if isinstance(signed := entry.attestation, VerdictList):
        header = f"list {signed.height} {signed.group} {signed.revision} {_hash(entry.signature)}"
        return [header, *map(describe_verdict, signed.verdicts)]
    name = {RootAttestation: "roots", HeartbeatAttestation: "heartbeat", Assertion: "assertion"}[type(signed)]
    return [f"{name} {signed.height} {_hash(encode(entry))}"]


def describe_verdict(verdict: BundleVerdict) -> str:
    """Return the element of `published` for one verdict of a list."""
    return f"verdict {to_hex(verdict.bundle_id[:4])} {verdict.verdict.name} {_hash(encode(verdict))}"


def _list_details(message: Any) -> tuple[int, ...]:
    """Return the fields that `details` adds to a key of `sent`."""
    if isinstance(message, messages.Hello):
        return message.finalized_height, message.finalized_view, len(message.certificates)
    if isinstance(message, messages.SyncResponse):
        head = () if message.head is None else (message.head.header.height,)
        return sum(len(block.batches) for block in message.blocks), int(message.epoch_change is not None), *head
    return ()


def _describe(message: Any) -> tuple[Any, ...]:
    """Return the type and the fields that form a message's key in `sent`."""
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
        case messages.Batches():
            return "batches", *(batch.header.position for batch in message.batches)
        case messages.EvidenceMessage():
            return "evidence", to_hex(compute_evidence_id(message.evidence))
        case SignedDigest():
            return "signed_digest", message.signer, message.number
        case CommitmentVote():
            return "commitment_vote", message.height, to_hex(message.signature)
        case CommitmentCertificate():
            return "commitment_certificate", message.height
        case L1Vote():
            return "l1_vote", message.epoch, to_hex(message.signature)
        case messages.DecryptionShares():
            return "decryption_shares", message.height, len(message.shares)
        case messages.BlockShares():
            return "block_shares", message.height
        case _:
            pass
    assert isinstance(message, RangeVote)
    return "range_vote", message.epoch, message.end_index, to_hex(message.signature)


def run_steps(given: Json) -> Json:
    """Return the results of the startup and of each step."""
    run = Run(given)
    return {"start": run.start, "steps": [*filter(None, map(run.step, given["steps"]))]}
