"""Encode simulated records in the real on-disk format and corrupt the bytes.

The simulated store holds Python objects. It uses these functions so that the real store's parser decides which records
survive a torn write or a flipped bit.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TypeAlias

from sequencer.node.store.encoding import (
    FrameKind,
    VoteLogPosition,
    encode_certificate,
    encode_frame,
    encode_header,
    encode_vote_record,
    encode_write_marker,
    make_stored_block,
    scan_frames,
)
from sequencer.node.store.vote_log import encode_file, make_genesis_mark
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import BlockHeader, FinalizedBlock
from sequencer.protocol.chain.commitment import Commitment, CommitmentCertificate
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.evidence import Evidence, encode_evidence
from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.hashing import ZERO_DIGEST
from sequencer.protocol.host.effects import PersistEpoch, PersistVote
from sequencer.protocol.state.storage import StateRoot

SECTOR_BYTES = 512
"""The unit in which a disk writes atomically."""


@dataclass(frozen=True, slots=True)
class SimulatedSnapshot:
    """The encoded execution state after the block `header`, with that block's commitment."""

    header: BlockHeader
    state: bytes
    commitment: Commitment
    roots: tuple[StateRoot, ...] = ()
    """The states that are in the database instead."""


StoreRecord: TypeAlias = (
    Batch | FinalizedBlock | CommitmentCertificate | SimulatedSnapshot | Evidence | EpochChange | PersistEpoch
)


def frame_vote(effect: PersistVote) -> list[bytes]:
    """Return the frames that the vote log writes for a record, ending with the record itself."""
    header = [] if effect.header is None else [encode_header(effect.header)]
    return [*map(encode_certificate, effect.certificates), *header, encode_vote_record(effect.record)]


def frame_record(record: StoreRecord) -> bytes:
    """Return the block store's frame for a record. Data that is kept in other files is approximated by one frame."""
    match record:
        case Batch():
            return encode_frame(FrameKind.BATCH, encode(record))
        case FinalizedBlock():
            return encode_frame(FrameKind.BLOCK, encode(make_stored_block(record, VoteLogPosition(1, 0))))
        case CommitmentCertificate():
            return encode_frame(FrameKind.COMMITMENT_CERTIFICATE, encode(record))
        case SimulatedSnapshot():
            return encode_frame(FrameKind.SNAPSHOT_METADATA, record.state)
        case EpochChange():
            return encode_frame(FrameKind.COMMITMENT_CERTIFICATE, encode(record))
        case PersistEpoch(epoch):
            return encode_frame(FrameKind.SNAPSHOT_METADATA, encode(epoch))
        case _:
            return encode_frame(FrameKind.EVIDENCE, encode_evidence(record))


def count_complete_groups(groups: Sequence[Sequence[bytes]], cut: int) -> int:
    """Concatenate the groups of frames, truncate them to `cut` bytes and return the number of complete groups."""
    data = b"".join(frame for group in groups for frame in group)
    whole = sum(1 for _ in scan_frames(data[:cut]))
    kept = 0
    for group in groups:
        whole -= len(group)
        if whole < 0:
            break
        kept += 1
    return kept


def encode_vote_log(writes: Sequence[bytes]) -> bytes:
    """Return a new validator's vote log after the given writes, each of which consists of complete frames."""
    data = encode_file(make_genesis_mark(ZERO_DIGEST), (), (), ())
    for write in writes:
        data += encode_write_marker(len(data)) + write
    return data


def lose_sector(log: bytes, cut: int, rng: random.Random) -> bytes:
    """Zero the log from offset `cut` to the end of that sector, as if the disk had reordered its writes."""
    end = cut + rng.randint(1, SECTOR_BYTES)  # A write can begin anywhere in a sector.
    return log[:cut] + bytes(len(log[cut:end])) + log[end:]


def flip_bit(data: bytes, rng: random.Random) -> bytes:
    """Return `data` with one random bit flipped."""
    flipped = bytearray(data)
    flipped[rng.randrange(len(data))] ^= 1 << rng.randrange(8)
    return bytes(flipped)
