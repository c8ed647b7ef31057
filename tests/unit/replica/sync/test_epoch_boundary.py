"""Block sync and state sync cross the end of an epoch only with its proof (E6c)."""

from dataclasses import replace

import pytest

from sequencer.protocol.chain.block import FLAG_CLOSING, FLAG_SUFFIX, BlockHeader, FinalizedBlock
from sequencer.protocol.chain.commitment import CertifiedChain, CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.snapshot import SnapshotManifest, compute_chunk_digests
from sequencer.protocol.chain.vote import Certificate, VoteKind
from sequencer.protocol.committee import Committee, Validator, make_committee
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.peer_messages import GetSnapshotChunk, SnapshotOffer, SyncResponse
from sequencer.protocol.host.stored_data import StoredBlocks
from sequencer.protocol.light.follower import CommitteeFollower
from sequencer.protocol.signing import SignatureKind, encode_signers
from sequencer.replica.sync.block_sync import BlockSync
from sequencer.replica.sync.servers import make_blocks_response
from sequencer.replica.sync.state_sync import OFFER_TIMEOUT_MS, SnapshotNeed, StateSync
from tests.support.core.committee import VERIFY, SigningCommittee, at, make_signer, name_digest
from tests.support.core.snapshots import make_chain

GROUP = SigningCommittee()
OLD_KEYS = (0, 1, 2)
NEW_KEYS = (4, 5, 6)
NEXT = make_committee(
    GROUP.network_id, 1, tuple(Validator(f"v{each}", make_signer(each).public_key, 1, each) for each in NEW_KEYS)
)
FIRST = GROUP.child(GROUP.root)
CLOSING = replace(GROUP.child(FIRST), flags=FLAG_CLOSING)
BASE = CLOSING.get_base(NEXT.size)
OPENING = GROUP.child(BASE)
UNPROVEN = (FinalizedBlock(FIRST, None, ()), FinalizedBlock(CLOSING, None, ()))
"""The blocks of an epoch whose closing block became final through a suffix block."""


def certify(header: BlockHeader, committee: Committee, keys: tuple[int, ...]) -> CertifiedChain:
    """Return the block's commitment, signed by the first members of `committee` with these keys."""
    commitment = replace(
        make_chain(GROUP, header, 1).commitments[0],
        epoch=header.epoch,
        validators_hash=committee.digest,
        next_validators_hash=NEXT.digest,
        claims_root=name_digest("claims") if header.is_closing else bytes(32),
    )
    subject = (header.height, commitment.digest)
    signatures = tuple(GROUP.sign(key, SignatureKind.COMMITMENT, *subject, header.epoch) for key in keys)
    certificate = CommitmentCertificate(header.epoch, *subject, encode_signers(range(len(keys))), signatures)
    return CertifiedChain((commitment,), certificate)


def make_change(header: BlockHeader = CLOSING, keys: tuple[int, ...] = OLD_KEYS) -> EpochChange:
    chain = certify(header, GROUP.committee, keys)
    return EpochChange(chain.commitments[0], chain.certificate, NEXT.validators)


def finalize(header: BlockHeader, keys: tuple[int, ...]) -> FinalizedBlock:
    subject = (header.view, header.digest)
    signatures = tuple(GROUP.sign(key, SignatureKind.FINALIZE, *subject, header.epoch) for key in keys)
    certificate = Certificate(VoteKind.FINALIZE, header.epoch, *subject, encode_signers(range(3)), signatures)
    return FinalizedBlock(header, certificate, ())


def respond(
    blocks: tuple[FinalizedBlock, ...], change: EpochChange | None = None, head: BlockHeader = GROUP.root
) -> tuple[FinalizedBlock, ...]:
    """Return the verified blocks of the response to a request from above `head`."""
    sync = BlockSync(GROUP.network_id, GROUP.committee, VERIFY)
    if head.epoch:
        sync.rebind(NEXT)
    sync.on_peer_height(1, 100)
    assert sync.poll(head.height, None, at(0)) is not None
    return sync.verify_response(1, SyncResponse(blocks, None, epoch_change=change), head)


# Block sync


def test_E6c_epoch_change_replaces_the_finalization_of_the_closing_block() -> None:
    assert respond(UNPROVEN, make_change()) == UNPROVEN


@pytest.mark.parametrize(
    "change",
    [None, make_change(replace(CLOSING, view=9)), make_change(keys=(0, 1)), make_change(keys=NEW_KEYS)],
    ids=["none", "another block", "no quorum", "next committee"],
)
def test_E6c_closing_block_without_a_valid_proof_is_rejected(change: EpochChange | None) -> None:
    with pytest.raises(PeerError):
        respond(UNPROVEN, change)


@pytest.mark.parametrize(
    ("block", "check"),
    [
        (finalize(replace(GROUP.child(CLOSING), flags=FLAG_SUFFIX), OLD_KEYS), "sync.suffix"),
        (finalize(OPENING, NEW_KEYS), "sync.parent"),
    ],
    ids=["suffix block", "next epoch"],
)
def test_E6c_response_that_continues_past_the_closing_block_is_rejected(block: FinalizedBlock, check: str) -> None:
    with pytest.raises(PeerError) as caught:
        respond((*UNPROVEN, block))
    assert caught.value.check == check


@pytest.mark.parametrize("head", [FIRST, CLOSING], ids=["below the closing block", "at the closing block"])
def test_E6c_block_of_an_epoch_that_the_node_has_not_entered_is_ignored_without_a_ban(head: BlockHeader) -> None:
    assert respond((finalize(OPENING, NEW_KEYS),), head=head) == ()


def test_E6c_first_block_of_an_epoch_extends_the_base_header_and_needs_the_new_committee() -> None:
    blocks = (finalize(OPENING, NEW_KEYS),)
    assert respond(blocks, head=BASE) == blocks
    with pytest.raises(PeerError):
        respond((finalize(OPENING, OLD_KEYS),), head=BASE)


def test_E6c_server_sends_a_closing_block_without_finalization_only_with_its_proof() -> None:
    change = make_change()
    response = make_blocks_response(StoredBlocks(UNPROVEN, None, epoch_change=change))
    assert (response.blocks, response.epoch_change) == (UNPROVEN, change)
    assert make_blocks_response(StoredBlocks(UNPROVEN, None)).blocks == ()


# State sync


def offer_from_next_epoch(keys: tuple[int, ...]) -> tuple[StateSync, CommitteeFollower]:
    """Return a state sync at the genesis to which its only peer has offered a snapshot of epoch 1."""
    follower = CommitteeFollower(GROUP.genesis, VERIFY)
    sync = StateSync(GROUP.network_id, GROUP.committee, VERIFY, 100, None, follower)
    sync.on_connected(4)
    assert poll(sync, 0) + poll(sync, 1_000)
    manifest = SnapshotManifest(OPENING, 1, compute_chunk_digests(b"x"), certify(OPENING, NEXT, keys))
    sync.on_offer(4, SnapshotOffer(2, 3, manifest), at(1_000))
    assert poll(sync, 1_000) == []
    return sync, follower


def poll(sync: StateSync, now_ms: int) -> list[object]:
    return [send.message for send in sync.poll(0, SnapshotNeed.BLOCKS_PRUNED, at(now_ms))]


def learn_next_committee(sync: StateSync, follower: CommitteeFollower) -> None:
    follower.apply(make_change())
    sync.on_committee(follower.committee, at(1_001))


def test_E6c_snapshot_of_a_later_epoch_is_fetched_once_its_committee_is_known() -> None:
    sync, follower = offer_from_next_epoch(NEW_KEYS)
    learn_next_committee(sync, follower)
    assert poll(sync, 1_001) == [GetSnapshotChunk(OPENING.height, 0)]


def test_E6c_snapshot_that_the_retired_committee_certified_bans_its_provider() -> None:
    sync, follower = offer_from_next_epoch(OLD_KEYS)
    learn_next_committee(sync, follower)
    assert poll(sync, 1_001) == []
    assert [ban.peer for ban in sync.output.bans.drain()] == [4]


def test_E6c_snapshot_whose_committee_stays_unknown_is_dropped_without_a_ban() -> None:
    sync, _ = offer_from_next_epoch(NEW_KEYS)
    assert poll(sync, 1_000 + OFFER_TIMEOUT_MS) == []
    assert (sync.describe(), sync.get_faulty_peers()) == (None, {})
