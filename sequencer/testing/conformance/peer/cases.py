"""What a validator must do on the wire. Each case passes both alone and after those before it.

No case waits for silence. To show that the node withholds a message, it provokes a later one on the same stream.
"""

from collections.abc import Awaitable, Callable
from dataclasses import replace
from functools import partial
from itertools import count
from typing import NamedTuple, TypeAlias

from p2p.network import GossipArrived
from p2p.protocols import MAX_FOLLOWER_MESSAGE_BYTES, StreamName
from sequencer.ordering.consensus.voting_rules import verify_proposal
from sequencer.protocol.chain.batch import Batch, decode_payload
from sequencer.protocol.chain.block import FLAG_CLOSING, FLAG_OPTIMISTIC, BlockHeader, FinalizedBlock, Proposal
from sequencer.protocol.chain.vote import Certificate, Vote, VoteKind
from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.host import peer_messages as wire
from sequencer.protocol.items.attestation import ExecutorVote, HeartbeatAttestation
from sequencer.replica.sync.block_sync import MIN_BEHIND_HEIGHTS
from sequencer.testing.conformance.peer.chain import (
    ABSENT,
    EXTERNAL_ROLLUP,
    LEADER,
    NODE,
    POWERS,
    SPARES,
    VOTER,
    ScriptedChain,
)
from sequencer.testing.conformance.peer.scripted_peer import NODE_NAME
from sequencer.testing.conformance.peer.session import PeerTestSession, require

Script: TypeAlias = Callable[[PeerTestSession], Awaitable[None]]
LONGEST_VIEW_TIMEOUT_MS = 60_000
"""With this timeout, only the scripted validators end a view, however slow the machine is."""


class PeerCase(NamedTuple):
    """A scripted test of the peer protocol, with the rules that it covers. `group` serves as its handler name."""

    group: str
    name: str
    rules: tuple[str, ...]
    run: Script
    view_timeout_ms: int


CASES: list[PeerCase] = []


def _case(group: str, rules: str, name: str, timeout_ms: int = LONGEST_VIEW_TIMEOUT_MS) -> Callable[[Script], None]:
    return lambda script: CASES.append(PeerCase(group, name, tuple(rules.split()), script, timeout_ms))


def _forge(certificate: Certificate) -> Certificate:
    return replace(certificate, signatures=(*certificate.signatures[:-1], certificate.signatures[0]))


def _make_closing_header(chain: ScriptedChain) -> BlockHeader:
    return replace(chain.make_header(), time_ms=chain.closing_time_ms, flags=FLAG_CLOSING)


@_case("handshake", "messages#hello.1 p2p#streams.5", "sends Hello first")
async def _greet(session: PeerTestSession) -> None:
    require("first message", "Hello", type(session.leader.greeting).__name__)
    hello = await session.leader.expect("a Hello", wire.Hello)
    require("genesis hash", session.chain.genesis.hash, hello.genesis_hash)


@_case("handshake", "F5", "reports its finalized block and its votes to a new peer")
async def _report_progress(session: PeerTestSession) -> None:
    await session.add_block()
    session.enter_view()
    await session.propose(header := session.chain.make_header())
    hello = await (await session.connect()).expect("a Hello", wire.Hello)
    head = session.chain.head
    require("view", header.view, hello.view)
    require("finalized block", (head.height, head.digest), (hello.finalized_height, hello.finalized_digest))
    require(
        "finalization",
        [(VoteKind.FINALIZE, head.digest)],
        [(certificate.kind, certificate.digest) for certificate in hello.certificates[:1]],
    )
    require("votes", [header.digest], [vote.digest for vote in hello.votes if vote.view == header.view])


@_case("handshake", "p2p#transport.4", "dials a validator that does not dial")
async def _dial(session: PeerTestSession) -> None:
    await session.connect(session.make_peer(next(session.spares), is_dialed=True))


async def _refuse_hello(change: Callable[[wire.Hello], wire.Hello], session: PeerTestSession) -> None:
    peer = session.make_peer(next(session.spares))
    peer.make_hello = lambda: change(session.chain.make_hello())
    await (await session.connect(peer)).expect_disconnection()


_case("handshake", "messages#hello.2", "rejects another genesis")(
    partial(_refuse_hello, lambda hello: replace(hello, genesis_hash=ZERO_DIGEST))
)


async def _fill_lane(session: PeerTestSession) -> Batch:
    def find(items: list[bytes]) -> Batch | None:
        return session.leader.find(Batch, lambda batch: not set(items).isdisjoint(decode_payload(batch.payload)))

    return await session.gossip_until(session.leader, session.chain.make_item, "a batch with its bundle (O7)", find)


@_case("gossip", "O5d L2", "pushes a gossiped bundle in a batch, and serves that batch")
async def _include_gossip(session: PeerTestSession) -> None:
    header = (batch := await _fill_lane(session)).header
    require("lane and integrity", (session.chain.get_index(NODE), True), (header.lane, batch.is_payload_intact))
    session.leader.send(wire.GetBatches(header.lane, batch.digest, header.position, header.position, header.epoch))
    require("batches", (batch,), (await session.leader.expect("the batch", wire.Batches)).batches)


@_case("gossip", "p2p#items.3", "forwards a follower's bundle under the follower's signature")
async def _forward_gossip(session: PeerTestSession) -> None:
    def find(items: list[bytes]) -> GossipArrived | None:
        return session.leader.find(
            GossipArrived, lambda event: event.peer_id != own and any(item in event.data for item in items)
        )

    own = session.chain.genesis.validators[NODE].open
    follower = await session.connect(session.make_peer(None))
    await session.gossip_until(follower, session.chain.make_item, "its message to reach a validator", find)


@_case("gossip", "p2p#items.2 networking#bans.1", "bans the origin of forged bundles, and forwards none")
async def _refuse_gossip(session: PeerTestSession) -> None:
    follower = await session.connect(session.make_peer(None))
    signature = b"\x01" * 64
    await session.gossip_until(
        follower, lambda: session.chain.make_item()[:-64] + signature, "a ban", lambda _: follower.disconnections
    )
    forwarded = session.leader.find(GossipArrived, lambda message: signature in message.data)
    require("forwarded message", None, forwarded and forwarded.data)


async def _refuse_executor_vote(session: PeerTestSession, *, signature: bytes) -> None:
    heights = count(1)

    def make_vote() -> bytes:
        heartbeat = HeartbeatAttestation(EXTERNAL_ROLLUP, height=next(heights))
        return encode(ExecutorVote(heartbeat, executor=0, signature=signature))

    follower = await session.connect(session.make_peer(None))
    await session.gossip_until(follower, make_vote, "a ban", lambda _: follower.disconnections, topic="verdicts")
    await session.add_block()  # A crash would also close the connection.
    forwarded = session.leader.find(GossipArrived, lambda message: signature in message.data)
    require("forwarded message", None, forwarded and forwarded.data)


_case("gossip", "p2p#verdicts.1 p2p#verdicts.3", "bans the origin of malformed executor votes, and forwards none")(
    partial(_refuse_executor_vote, signature=b"\x02" * 63)
)
_case("gossip", "p2p#verdicts.2 p2p#verdicts.3", "bans the origin of forged executor votes, and forwards none")(
    partial(_refuse_executor_vote, signature=b"\x03" * 64)
)


@_case("voting", "V1 C1", "votes for a valid proposal, and to finalize it once exactly a quorum has")
async def _vote(session: PeerTestSession) -> None:
    chain = session.chain
    session.enter_view()
    await session.propose(header := chain.make_header())
    session.leader.send(chain.make_vote(VoteKind.NOTARIZE, header.digest))
    session.voter.send(chain.make_vote(VoteKind.NOTARIZE, header.digest, VOTER))
    await session.expect_vote(VoteKind.FINALIZE, header.digest)
    await session.finalize(header)


@_case("voting", "L3 E2", "executes a pushed batch and signs the commitment")
async def _execute(session: PeerTestSession) -> None:
    session.enter_view()
    session.leader.send(batch := session.chain.make_batch(LEADER))
    await session.propose(header := session.chain.make_header(batch))
    await session.finalize(header)


@_case("voting", "L6", "fetches a proposed batch from the leader")
async def _fetch(session: PeerTestSession) -> None:
    session.enter_view()
    await session.propose(header := session.chain.make_header(session.chain.make_batch(ABSENT)))
    await session.finalize(header)


async def _refuse_block(change: Callable[[BlockHeader], BlockHeader], session: PeerTestSession) -> None:
    session.enter_view()
    session.leader.send(session.chain.make_proposal(change(session.chain.make_header())))
    await session.expect_vote(VoteKind.NULLIFY)


_case("voting", "V3", "nullifies a block with another parent than the finalized one")(
    partial(_refuse_block, lambda header: replace(header, parent_digest=ZERO_DIGEST))
)
_case("voting", "V4", "nullifies a block that skips a height")(
    partial(_refuse_block, lambda header: replace(header, height=header.height + 1))
)
_case("voting", "V7", "nullifies a block with its parent's timestamp")(
    partial(_refuse_block, lambda header: replace(header, time_ms=header.time_ms - 1))
)
_case("voting", "V9", "nullifies a block with a reserved flag")(
    partial(_refuse_block, lambda header: replace(header, flags=FLAG_OPTIMISTIC))
)


async def _expect_withheld_vote(session: PeerTestSession, proposal: Proposal) -> None:
    session.leader.send(proposal)
    session.leader.send(session.chain.make_vote(VoteKind.NULLIFY))  # The node must follow the leader (V11).
    await session.expect_vote(VoteKind.NULLIFY)


@_case("voting", "V3", "withholds its vote from a block that skips a view without a nullification")
async def _skip_view(session: PeerTestSession) -> None:
    chain = session.chain
    withheld = chain.nullify()
    session.enter_view()
    justification = tuple(certificate for certificate in chain.justification if certificate != withheld)
    await _expect_withheld_vote(session, replace(chain.make_proposal(chain.make_header()), justification=justification))


@_case("voting", "V6", "withholds its vote from a block whose batch nobody serves")
async def _withhold_batch(session: PeerTestSession) -> None:
    session.enter_view()
    header = session.chain.make_header(session.chain.make_batch(ABSENT, is_served=False))
    await _expect_withheld_vote(session, session.chain.make_proposal(header))


@_case("voting", "V11 V12", "casts no other vote in a view after its nullify vote")
async def _keep_nullify(session: PeerTestSession) -> None:
    chain = session.chain
    leader = session.leader
    session.enter_view()
    leader.send(chain.make_vote(VoteKind.NULLIFY))
    await session.expect_vote(VoteKind.NULLIFY)
    leader.send(chain.make_proposal(header := chain.make_header()))
    leader.send(chain.certify(VoteKind.NOTARIZE, header.digest))
    session.enter_view()
    await session.propose(chain.make_header())
    vote = leader.find(Vote, lambda message: message.digest == header.digest)
    require("vote after the nullify vote", None, vote)


async def _expect_proposal(session: PeerTestSession) -> Proposal:
    await session.add_block()
    session.enter_view(NODE)
    chain = session.chain
    proposal = await session.leader.expect(
        f"a proposal in view {chain.view}",
        Proposal,
        lambda proposal: (proposal.header.epoch, proposal.header.view) == (chain.committee.epoch, chain.view),
    )
    verify_proposal(proposal, chain.genesis.hash, chain.committee, verify_ed25519)
    return proposal


@_case("leading", "P1 P3", "proposes a child of the finalized block, and justifies the skipped views")
async def _lead(session: PeerTestSession) -> None:
    proposal = await _expect_proposal(session)
    header = proposal.header
    head = session.chain.head
    require(
        "parent", (head.height, head.view, head.digest), (header.height - 1, header.parent_view, header.parent_digest)
    )
    require("justification", session.chain.justification, proposal.justification)
    await session.expect_vote(VoteKind.NOTARIZE, header.digest)


@_case("leading", "P2", "proposes its own batch")
async def _lead_with_batch(session: PeerTestSession) -> None:
    lane = (await _fill_lane(session)).header.lane
    tip = (await _expect_proposal(session)).header.cut[lane]
    await session.leader.expect("the batch at the proposed tip", Batch, lambda batch: batch.digest == tip.digest)


@_case("syncing", "R2", "catches up with blocks that it has missed")
async def _catch_up(session: PeerTestSession) -> None:
    chain = session.chain
    for _ in range(2 * MIN_BEHIND_HEIGHTS):
        chain.skip_to(LEADER)
        _, certificate = chain.finalize(chain.make_header(chain.make_batch(ABSENT)))
    session.leader.network.reconnect(NODE_NAME, "the case needs a new connection")
    await session.expect_commitment(certificate)
    await session.add_block()


@_case("syncing", "R2 p2p#serving-followers.1", "serves finalized blocks to a follower")
async def _serve_blocks(session: PeerTestSession) -> None:
    await session.add_block()
    follower = await session.connect(session.make_peer(None))
    blocks = session.chain.blocks[-MIN_BEHIND_HEIGHTS:]
    follower.send(wire.SyncRequest(blocks[0].header.height, len(blocks)))
    served = (await follower.expect("blocks", wire.SyncResponse, lambda response: bool(response.blocks))).blocks
    expected = blocks[: len(served)]
    require(
        "blocks",
        [(block.header, block.batches) for block in expected],
        [(block.header, block.batches) for block in served],
    )
    require("finalization", expected[-1].finalization, served[-1].finalization)


@_case("syncing", "R2", "bans a peer that serves a forged finalization")
async def _refuse_blocks(session: PeerTestSession) -> None:
    chain = session.chain
    peer = session.make_peer(next(session.spares))
    header = chain.make_header()
    block = FinalizedBlock(header, _forge(chain.certify(VoteKind.FINALIZE, header.digest)), ())
    peer.make_hello = lambda: replace(chain.make_hello(), finalized_height=header.height + MIN_BEHIND_HEIGHTS)
    peer.answer = lambda request: wire.SyncResponse((block,), None) if isinstance(request, wire.SyncRequest) else None
    await (await session.connect(peer)).expect_disconnection()
    await session.add_block()


async def _refuse_frame(stream: StreamName, payload: bytes, session: PeerTestSession) -> None:
    peer = await session.connect(session.make_peer(None) if stream == "open" else None)
    peer.send_bytes(stream, payload)
    await peer.expect_disconnection()
    await session.add_block()  # A crash would also close the connection.


_REQUEST = wire.encode_message(wire.GetEpochChanges(0))
_case("invalid", "messages#peer-messages.1", "disconnects after an unknown message number")(
    partial(_refuse_frame, "votes", b"\x92\x7f\x90")
)
_case("invalid", "messages#peer-messages.1", "disconnects after a message on the wrong stream")(
    partial(_refuse_frame, "votes", _REQUEST)
)
_case("invalid", "G2", "disconnects after an integer that is not minimal")(
    partial(_refuse_frame, "data", _REQUEST[:-1] + b"\xcc\x00")
)
_case("invalid", "p2p#framing.1", "disconnects a follower after an oversized frame")(
    partial(_refuse_frame, "open", bytes(MAX_FOLLOWER_MESSAGE_BYTES + 1))
)


@_case("invalid", "p2p#serving-followers.2", "bans a follower that keeps sending other messages than requests")
async def _refuse_responses(session: PeerTestSession) -> None:
    follower = await session.connect(session.make_peer(None))
    for _ in range(3):  # The third strike bans a peer.
        follower.send(wire.EpochChanges(()))
    await follower.expect_disconnection()
    await session.add_block()


async def _refuse_message(make: Callable[[ScriptedChain, int], wire.PeerMessage], session: PeerTestSession) -> None:
    session.enter_view()
    peer = await session.connect(session.make_peer(sender := next(session.spares)))
    peer.send(make(session.chain, sender))
    await peer.expect_disconnection()
    await session.propose(header := session.chain.make_header())  # The message must not have ended the view.
    await session.finalize(header)


_case("invalid", "C2", "bans the sender of a certificate with one forged signature")(
    partial(_refuse_message, lambda chain, _: _forge(chain.certify(VoteKind.NULLIFY)))
)
_case("invalid", "G1", "bans the sender of a certificate that is one short of a quorum")(
    partial(
        _refuse_message, lambda chain, _: chain.certify(VoteKind.NULLIFY, signers=(LEADER, *SPARES[: POWERS[NODE]]))
    )
)
_case("invalid", "V2", "bans a proposer that does not lead the view")(
    partial(_refuse_message, lambda chain, sender: chain.make_proposal(chain.make_header(), sender))
)
_case("invalid", "L3", "bans the sender of a batch with another payload")(
    partial(_refuse_message, lambda chain, sender: replace(chain.make_batch(sender), payload=b"\x90"))
)
_case("epochs", "E3", "nullifies a block that closes the epoch early")(
    partial(_refuse_block, lambda header: replace(header, flags=FLAG_CLOSING))
)


async def _expect_epoch(session: PeerTestSession) -> None:
    base = session.chain.head
    hello = await session.leader.expect(
        f"a Hello in epoch {base.epoch}", wire.Hello, lambda message: message.epoch == base.epoch
    )
    require("base header", base.digest, hello.finalized_digest)
    session.voter.send(session.chain.make_hello())


@_case("epochs", "E5 E6", "enters the next epoch, drops an old vote, and serves the epoch change")
async def _change_epoch(session: PeerTestSession) -> None:
    chain = session.chain
    leader = session.leader
    session.enter_view()
    await session.propose(header := _make_closing_header(chain))
    late = chain.make_vote(VoteKind.FINALIZE, header.digest)
    await session.finalize(header)
    await _expect_epoch(session)
    leader.send(late)
    leader.send(chain.make_hello())
    await session.add_block()
    leader.send(wire.GetEpochChanges(header.epoch))
    response = await leader.expect("the epoch change", wire.EpochChanges)
    require("epoch changes", (chain.changes[-1],), response.changes)


@_case("epochs", "E6", "catches up with an epoch change that it has missed")
async def _miss_epoch(session: PeerTestSession) -> None:
    session.chain.skip_to(LEADER)
    session.chain.finalize(_make_closing_header(session.chain))
    session.leader.network.reconnect(NODE_NAME, "the case needs a new connection")
    await _expect_epoch(session)
    await session.add_block()


@_case("voting", "T2 T4 F3", "nullifies a silent leader's view, and resends the vote", timeout_ms=100)
async def _time_out(session: PeerTestSession) -> None:
    session.enter_view()
    vote = await session.expect_vote(VoteKind.NULLIFY)
    require("entry certificate", session.chain.make_vote(VoteKind.NULLIFY).entry_certificate, vote.entry_certificate)
    await session.leader.expect("the resent vote", Vote, lambda resent: resent.view == vote.view and resent.is_resend)


@_case("syncing", "F9.1 F9.2", "asks validators and a discovered peer for blocks once it is cut off", timeout_ms=100)
async def _ask_when_cut_off(session: PeerTestSession) -> None:
    follower = await session.connect(session.make_peer(None, is_advertised=True))
    height = len(session.chain.blocks) + 1
    follower.send(wire.SyncRequest(height, 1))
    for peer in (session.leader, session.voter, follower):
        await peer.expect("a request for blocks", wire.SyncRequest, lambda request: request.from_height == height)
