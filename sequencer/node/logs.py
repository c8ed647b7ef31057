"""Write a node's structured logs, with one JSON object per line.

`events.jsonl` is the operator's log. The optional `wire.jsonl` records signatures received from validators, so that an
audit can compare them with those validators' vote logs. Each node has its own loggers, with no global configuration.
Use only structlog's synchronous methods, because `ainfo` and its relatives require asyncio.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from logging.handlers import RotatingFileHandler
from pathlib import Path
from typing import NamedTuple, TextIO

import structlog
from structlog.processors import JSONRenderer, add_log_level
from structlog.typing import EventDict, FilteringBoundLogger

from sequencer.node.store.disk import wrap_os_errors
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.commitment import CommitmentCertificate, CommitmentVote
from sequencer.protocol.chain.evidence import SignedDigest
from sequencer.protocol.chain.l1 import L1Vote
from sequencer.protocol.chain.link_report import LinkReport
from sequencer.protocol.chain.vote import Certificate, Vote
from sequencer.protocol.host.peer_messages import (
    Batches,
    BlockHeaders,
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
    Hello,
    PeerMessage,
    SnapshotChunk,
    SnapshotOffer,
    StateNodes,
    SyncRequest,
    SyncResponse,
)
from sequencer.protocol.host.recovery import RecordKind
from sequencer.protocol.items.inbox import RangeVote
from sequencer.protocol.primitives import Digest, Epoch, Signature, ValidatorIndex

EVENT_LOG_FILE = "events.jsonl"
WIRE_LOG_FILE = "wire.jsonl"
MAX_LOG_BYTES = 16 << 20


class _BestEffortHandler(RotatingFileHandler):
    def handleError(self, record: logging.LogRecord) -> None:
        """Ignore a failed write. If the disk is full, the store reports it and stops the node."""


@contextmanager
def open_log(
    path: Path, level: str = "info", max_bytes: int = MAX_LOG_BYTES, *, console: TextIO | None = None
) -> Iterator[FilteringBoundLogger]:
    """Yield a logger that appends events at `level` or above to `path`, and rotates it to `path.1` at `max_bytes`.

    Warnings and errors also go to `console` or else to standard error, where a service manager collects them.
    """
    with wrap_os_errors("open", path):
        handler = _BestEffortHandler(path, maxBytes=max_bytes, backupCount=1, encoding="utf-8")
    output = logging.Logger(path.name)
    output.addHandler(handler)
    console_handler = logging.StreamHandler(console)
    console_handler.setLevel(logging.WARNING)
    output.addHandler(console_handler)
    processors = (add_log_level, _add_timestamp, JSONRenderer())
    try:
        yield structlog.wrap_logger(output, processors, structlog.make_filtering_bound_logger(level)).bind()
    finally:
        with suppress(OSError):
            handler.close()


def _add_timestamp(logger: object, level: str, event: EventDict) -> EventDict:
    """Add the time as structlog would, but from `time.time`, which follows a devnet's skewed or virtual clock."""
    event["timestamp"] = datetime.fromtimestamp(time.time(), UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
    return event


class WireSignature(NamedTuple):
    """An unverified signature from a peer message, with the fields that it covers."""

    signer: ValidatorIndex
    kind: RecordKind
    epoch: Epoch
    number: int
    """The view, lane position or height, depending on `kind`."""
    digest: Digest
    signature: Signature


class WireRecorder:
    """Logs every proposal, vote and batch signature as it arrives, before verification."""

    def __init__(self, log: FilteringBoundLogger) -> None:
        self._log = log

    def record(self, peer: str, sender: ValidatorIndex, message: PeerMessage) -> None:
        for signed in extract_signatures(sender, message):
            self._log.info(
                "signature_received",
                peer=peer,
                signer=signed.signer,
                kind=signed.kind.name,
                epoch=signed.epoch,
                number=signed.number,
                digest=signed.digest.hex(),
                signature=signed.signature.hex(),
            )


def extract_signatures(sender: ValidatorIndex, message: PeerMessage) -> Iterator[WireSignature]:
    """Yield the signatures in a message. Batches are signed by their lane's owner, and all else by the sender."""
    match message:
        case Proposal(header=header):
            yield WireSignature(
                signer=sender,
                kind=RecordKind.PROPOSAL,
                epoch=header.epoch,
                number=header.view,
                digest=header.digest,
                signature=message.signature,
            )
        case Vote():
            yield _read_vote(sender, message)
        case Hello(votes=votes):
            yield from (_read_vote(sender, vote) for vote in votes)
        case CommitmentVote(epoch, height, digest, signature):
            yield WireSignature(sender, RecordKind.COMMITMENT, epoch, height, digest, signature)
        case Batch():
            yield _read_batch(message)
        case Batches(batches=batches):
            yield from map(_read_batch, batches)
        case (
            Have()
            | Certificate()
            | GetBlockHeaders()
            | GetCertificates()
            | BlockHeaders()
            | CommitmentCertificate()
            | GetBatches()
            | SyncRequest()
            | SyncResponse()
            | GetSnapshot()
            | SnapshotOffer()
            | GetSnapshotChunk()
            | SnapshotChunk()
            | GetStateNodes()
            | StateNodes()
            | EvidenceMessage()
            | SignedDigest()
            | GetEpochChanges()
            | EpochChanges()
            | L1Vote()
            | RangeVote()
            | DecryptionShares()
            | LinkReport()
            | ForwardedProposal()
        ):
            pass  # These carry no vote of the sender and no batch of its lane.


def _read_vote(sender: ValidatorIndex, vote: Vote) -> WireSignature:
    return WireSignature(sender, RecordKind(vote.kind), vote.epoch, vote.view, vote.digest, vote.signature)


def _read_batch(batch: Batch) -> WireSignature:
    header = batch.header
    return WireSignature(
        signer=header.lane,
        kind=RecordKind.OWN_BATCH,
        epoch=header.epoch,
        number=header.position,
        digest=header.digest,
        signature=batch.signature,
    )
