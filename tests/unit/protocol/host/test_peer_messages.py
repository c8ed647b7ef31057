"""Encoding, streams and size limits of peer messages."""

from typing import get_args

import pytest

from sequencer.node.peers.event_queue import MAX_QUEUED_EVENT_BYTES, EventQueue
from sequencer.node.peers.follower_server import REQUEST_NAMES
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import FinalizedBlock
from sequencer.protocol.chain.epoch_change import EpochChange, L1Certificate
from sequencer.protocol.chain.evidence import SignedDigest, find_equivocation
from sequencer.protocol.chain.l1 import BridgeState, L1Vote
from sequencer.protocol.chain.link_report import LinkReport
from sequencer.protocol.chain.vote import VoteKind
from sequencer.protocol.codec import encode
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.host.events import MessageReceived
from sequencer.protocol.host.peer_messages import (
    MESSAGE_TYPES,
    Batches,
    BlockHeaders,
    BlockShares,
    DecryptionShares,
    EpochChanges,
    EvidenceMessage,
    ForwardedProposal,
    GetBatches,
    GetBlockHeaders,
    GetCertificates,
    GetEpochChanges,
    GetSnapshot,
    GetSnapshotChunk,
    GetStateNodes,
    Have,
    HaveEntry,
    HeadProof,
    Hello,
    PeerMessage,
    Request,
    Response,
    SnapshotChunk,
    SnapshotOffer,
    StateNodes,
    StreamKind,
    SyncRequest,
    SyncResponse,
    decode_message,
    encode_message,
    get_message_epoch,
    get_stream,
    peek_message_type,
)
from sequencer.protocol.host.stored_data import StoreRequest
from sequencer.protocol.items.extensions.inbox import RangeVote
from sequencer.protocol.share_allocation import MAX_BLOCK_SHARE_BYTES, ValidatorShares
from sequencer.protocol.signing import SignatureKind
from tests.support.core.committee import SigningCommittee, name_digest, set_tip, tip
from tests.support.core.snapshots import make_chain, make_manifest
from tests.support.errors import raises

VALIDATORS = SigningCommittee()
CHAIN = VALIDATORS.chain(1, 2)
HEADER = VALIDATORS.child(VALIDATORS.root, cut=set_tip(VALIDATORS.root.cut, 1, tip(CHAIN[1])))
FINAL = VALIDATORS.certify(VoteKind.FINALIZE, 1, HEADER.digest)
HAVE = Have((HaveEntry(1, 2, CHAIN[1].digest),), (0, 0, 0, 0))
CERTIFIED = make_chain(VALIDATORS, HEADER, 1)
L1_CERTIFICATE = L1Certificate(BridgeState(name_digest("root"), 5, 1, name_digest("inbox")), b"\x01", (bytes(65),))
CHANGE = EpochChange(
    CERTIFIED.commitments[0], CERTIFIED.certificate, VALIDATORS.committee.validators[:1], L1_CERTIFICATE
)
CONFLICT = [SignedDigest(SignatureKind.NOTARIZE, 0, 1, 2, name_digest(block), bytes(64)) for block in "ab"]
EQUIVOCATION = find_equivocation(*CONFLICT)
assert EQUIVOCATION is not None
MESSAGES: list[PeerMessage] = [
    Hello(
        VALIDATORS.network_id,
        0,
        2,
        1,
        1,
        HEADER.digest,
        (FINAL,),
        (VALIDATORS.vote(0, VoteKind.NULLIFY, 2),),
        HAVE,
    ),
    HAVE,
    VALIDATORS.propose(HEADER, FINAL),
    VALIDATORS.vote(0, VoteKind.NOTARIZE, 1, HEADER.digest),
    FINAL,
    GetBlockHeaders(HEADER.digest, 64),
    BlockHeaders((HEADER, VALIDATORS.root)),
    VALIDATORS.commitment_vote(0, 5, name_digest("c")),
    VALIDATORS.commitment_certificate(5, name_digest("c")),
    CHAIN[0],
    GetBatches(1, CHAIN[1].digest, 1, 2),
    Batches(1, (CHAIN[1], CHAIN[0])),
    SyncRequest(1, 32),
    SyncResponse(
        (FinalizedBlock(HEADER, FINAL, tuple(CHAIN)),),
        VALIDATORS.commitment_certificate(1, name_digest("c")),
        head=HeadProof(HEADER, FINAL, (CHANGE,)),
    ),
    GetSnapshot(7),
    SnapshotOffer(3, 9, make_manifest(VALIDATORS, bytes(300_000))),
    GetSnapshotChunk(8, 1),
    SnapshotChunk(8, 1, b"state"),
    GetStateNodes(8, 1, ((b"\3", bytes(32)),)),
    StateNodes(bytes(32), (b"node",)),
    GetCertificates(3, 40),
    GetEpochChanges(2),
    EpochChanges((CHANGE,)),
    L1Vote(0, bytes(65)),
    RangeVote(0, 3, name_digest("inbox"), bytes(64)),
    DecryptionShares(0, 3, bytes(MAX_BLOCK_SHARE_BYTES)),
    LinkReport(0, 1, b"\x04", True, 5, 2, (0, 2, 0, 0), bytes(64)),
    ForwardedProposal(HEADER, VALIDATORS.propose(HEADER).signature),
    BlockShares(3, (ValidatorShares(0, bytes(MAX_BLOCK_SHARE_BYTES)),)),
    CONFLICT[0],
    EvidenceMessage(EQUIVOCATION),
]


def name(message: PeerMessage) -> str:
    return type(message).__name__


@pytest.mark.parametrize("message", MESSAGES, ids=name)
def test_message_round_trips(message: PeerMessage) -> None:
    assert decode_message(encode_message(message), get_stream(message)) == message


@pytest.mark.parametrize("message", MESSAGES, ids=name)
def test_message_on_the_wrong_stream_is_rejected(message: PeerMessage) -> None:
    other = StreamKind.DATA if get_stream(message) is StreamKind.VOTES else StreamKind.VOTES
    with raises(DecodeError, "message.number"):
        decode_message(encode_message(message), other)


@pytest.mark.parametrize("message", MESSAGES, ids=name)
def test_truncated_message_is_rejected(message: PeerMessage) -> None:
    data = encode_message(message)
    for length in range(0, len(data), max(1, len(data) // 25)):
        with pytest.raises(DecodeError):
            decode_message(data[:length], get_stream(message))


@pytest.mark.parametrize("message", MESSAGES, ids=name)
def test_corrupted_message_is_rejected_or_decodes_differently(message: PeerMessage) -> None:
    data = encode_message(message)
    for offset in range(0, len(data), max(1, len(data) // 60)):
        wrong = data[:offset] + bytes([data[offset] ^ 0x55]) + data[offset + 1 :]
        try:
            other = decode_message(wrong, get_stream(message))
        except DecodeError:
            continue
        assert other != message


@pytest.mark.parametrize("number", [0, 15, 65_535])
def test_number_unknown_on_the_votes_stream_is_rejected(number: int) -> None:
    with raises(DecodeError, "message.number"):
        decode_message(encode((number, ())), StreamKind.VOTES)


def test_message_above_the_stream_limit_is_rejected_before_decoding() -> None:
    with raises(DecodeError, "message"):
        decode_message(bytes((1 << 20) + 1), StreamKind.VOTES)


@pytest.mark.parametrize("message", MESSAGES, ids=name)
def test_oversized_message_is_rejected_before_decoding(message: PeerMessage) -> None:
    prefix = encode_message(message)[:2]
    assert peek_message_type(prefix) is type(message)
    with raises(DecodeError, "message"):
        decode_message(prefix + bytes(MESSAGE_TYPES[type(message)].max_bytes - 1), get_stream(message))


@pytest.mark.parametrize(("low", "high"), [(0, 1), (3, 2), (1, 17)])
def test_L6_request_for_an_invalid_batch_range_is_rejected(low: int, high: int) -> None:
    data = encode_message(GetBatches(1, CHAIN[1].digest, low, high))
    with raises(DecodeError, "message[11].high"):
        decode_message(data, StreamKind.DATA)


def test_every_kind_of_message_has_a_sample() -> None:
    assert {type(message) for message in MESSAGES} == MESSAGE_TYPES.keys()


@pytest.mark.parametrize("message", MESSAGES, ids=name)
def test_E6_message_that_names_an_epoch_counts_only_in_that_epoch(message: PeerMessage) -> None:
    parts = [message, *getattr(message, "batches", ()), *getattr(message, "headers", ())]
    epochs = {getattr(getattr(part, "header", part), "epoch", None) for part in parts} - {None}
    is_exempt = isinstance(message, Hello)  # It tells a node that its peer is in another epoch.
    assert get_message_epoch(message) == (epochs.pop() if epochs and not is_exempt else None)


@pytest.mark.parametrize("message", MESSAGES, ids=name)
def test_I14_messages_of_the_largest_size_fill_the_queue_before_they_exceed_its_bytes(message: PeerMessage) -> None:
    size = len(message.payload) if isinstance(message, Batch) else MESSAGE_TYPES[type(message)].max_bytes
    queue = EventQueue()
    while queue.has_capacity(is_bulk=True):
        queue.put_nowait(MessageReceived(1, message, wire_bytes=size))
    assert (len(queue) - 1) * size < MAX_QUEUED_EVENT_BYTES


def test_each_response_answers_one_request_on_its_own_stream_and_the_store_answers_those_for_data() -> None:
    rows = MESSAGE_TYPES.values()
    requested = [(row.limit.response, row.stream) for row in rows if isinstance(row.limit, Request)]
    assert requested == [(row.body, row.stream) for row in rows if isinstance(row.limit, Response)]
    assert REQUEST_NAMES.keys() == set(get_args(StoreRequest))
