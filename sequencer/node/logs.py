"""Write down what validators said on the wire, so that their words can be held against their vote logs.

Off unless `is_wire_recorded` stands in `node.json`. Promises: every proposal, vote, commitment
vote and batch header that arrives is one line of `wire.jsonl`, with its signature as it came and before
anybody checked it; the file is bounded as the event log is.

Write what happened to a node as one JSON object per line, for people and scripts; never more than 32 MiB.

Promises: a line is whole or not there (one write each); the file is renamed to `.1` when it
reaches 16 MiB, replacing the one before. Losing it costs nothing else.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from sequencer.store.disk import wrap_os_errors
from sequencer.types.batch import Batch
from sequencer.types.commitment import CommitmentVote
from sequencer.types.peer_messages import Batches, Hello, PeerMessage
from sequencer.types.primitives import Digest, Epoch, Signature, ValidatorIndex
from sequencer.types.recovery import RecordKind
from sequencer.types.vote import Proposal, Vote

MAX_EVENT_LOG_BYTES = 16 << 20
"""Size at which the file is renamed."""


class EventLog:
    """One node's log; None as path writes nothing."""

    def __init__(self, path: Path | None) -> None:
        self._path = path
        self._descriptor = -1
        self._size = 0
        if path is not None:
            self._open(path)

    @property
    def is_open(self) -> bool:
        """Whether lines go anywhere."""
        return self._descriptor >= 0

    def write(self, event: str, members: Mapping[str, object]) -> None:
        """Append one line: the time in milliseconds since 1970, the event's name, its members."""
        if self._path is None or not self.is_open:
            return
        line = json.dumps({"time_ms": time.time_ns() // 1_000_000, "event": event, **members}) + "\n"
        with wrap_os_errors("write", self._path):
            self._size += os.write(self._descriptor, line.encode())
        if self._size >= MAX_EVENT_LOG_BYTES:
            self._roll(self._path)

    def close(self) -> None:
        """Close the file; later lines go nowhere."""
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    def _open(self, path: Path) -> None:
        with wrap_os_errors("open", path):
            self._descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
            self._size = os.fstat(self._descriptor).st_size

    def _roll(self, path: Path) -> None:
        self.close()
        with wrap_os_errors("rename", path):
            os.replace(path, path.with_name(path.name + ".1"))
        self._open(path)


WIRE_LOG_FILE = "wire.jsonl"


class WireSignature(NamedTuple):
    """What one signature says, if it is good."""

    signer: ValidatorIndex
    kind: RecordKind
    epoch: Epoch
    number: int
    """View, lane position or height, as the kind demands."""
    digest: Digest
    signature: Signature


class WireRecorder:
    """One node's record of what others said."""

    def __init__(self, log: EventLog, names: Sequence[str]) -> None:
        self._log = log
        self._names = names

    def record(self, sender: ValidatorIndex, message: PeerMessage) -> None:
        """Append one line per statement of the message; nothing if it makes none or the log is off."""
        if not self._log.is_open:
            return
        for statement in extract_signatures(sender, message):
            self._log.write("said", self._describe(sender, statement))

    def _describe(self, sender: ValidatorIndex, statement: WireSignature) -> dict[str, object]:
        return {
            "from": self._names[sender],
            "signer": statement.signer,
            "kind": statement.kind.name,
            "epoch": statement.epoch,
            "number": statement.number,
            "digest": statement.digest.hex(),
            "signature": statement.signature.hex(),
        }


def extract_signatures(sender: ValidatorIndex, message: PeerMessage) -> Iterator[WireSignature]:
    """Yield what validators say in a message: the sender itself, or the owners of batches that it hands on."""
    match message:
        case Proposal(header=header):
            yield WireSignature(
                sender, RecordKind.PROPOSAL, header.epoch, header.view, header.digest, message.signature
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


def _read_vote(sender: ValidatorIndex, vote: Vote) -> WireSignature:
    return WireSignature(sender, RecordKind(vote.kind), vote.epoch, vote.view, vote.digest, vote.signature)


def _read_batch(batch: Batch) -> WireSignature:
    header = batch.header
    return WireSignature(
        header.lane, RecordKind.OWN_BATCH, header.epoch, header.position, header.digest, batch.signature
    )
