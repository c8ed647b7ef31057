"""Collect the messages that validators signed, and search them for equivocation (I9).

A validator's vote log records each message before it is sent. In virtual time, the audit also has the record of what
the validators did send. It compares the two to show that a restart never makes a validator forget a vote or sign a
conflicting one. The audit follows both across upgrades.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from sequencer.api.genesis_file import read_genesis
from sequencer.node.home.upgrades import CONTINUATION_FILE, UPGRADES_DIRECTORY, VOTES_FILE
from sequencer.node.store.vote_log import read_records
from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import Proposal
from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.chain.vote import Vote
from sequencer.protocol.errors import StoreError
from sequencer.protocol.host.peer_messages import Hello
from sequencer.protocol.host.recovery import FinalizedMark, RecordKind
from sequencer.testing.messages import Message


class SignedRecord(NamedTuple):
    """A proposal, vote, batch or commitment of one validator."""

    validator: str
    kind: RecordKind
    number: int
    """The view, lane position or height, depending on `kind`."""
    digest: bytes
    epoch: int = 0


def find_equivocations(records: Iterable[SignedRecord]) -> list[tuple[str, RecordKind, int]]:
    """Return the validator, kind and number of each conflict.

    A conflict is two digests for the same kind and number, or a finalize and a nullify vote in the same view, within
    one epoch.
    """
    digests: dict[tuple[str, RecordKind, int, int], set[bytes]] = {}
    for validator, kind, number, digest, epoch in records:
        digests.setdefault((validator, kind, number, epoch), set()).add(digest)
    return sorted(
        (validator, kind, number)
        for (validator, kind, number, epoch), signed in digests.items()
        if len(signed) > 1
        or (kind is RecordKind.FINALIZE and (validator, RecordKind.NULLIFY, number, epoch) in digests)
    )


def _read_signed_records(validator: str, path: Path) -> tuple[FinalizedMark, set[SignedRecord]]:
    mark, records = read_records(path)
    signed = {
        SignedRecord(validator, record.kind, record.number, record.digest, record.epoch)
        for record in records
        if record.kind is not RecordKind.OWNER
    }
    return mark, signed


def _list_signed(sender: str, body: object) -> Iterator[SignedRecord]:
    """Yield what the sender of a message has signed in it. A node passes on the signatures of others in other kinds."""
    match body:
        case Proposal(header=header):
            yield SignedRecord(sender, RecordKind.PROPOSAL, header.view, header.digest, header.epoch)
        case Vote():
            yield SignedRecord(sender, RecordKind(body.kind), body.view, body.digest, body.epoch)
        case Hello(votes=votes):
            for vote in votes:
                yield from _list_signed(sender, vote)
        case CommitmentVote():
            yield SignedRecord(sender, RecordKind.COMMITMENT, body.height, body.digest, body.epoch)
        case Batch():
            yield SignedRecord(sender, RecordKind.OWN_BATCH, body.header.position, body.digest, body.header.epoch)
        case _:
            pass


class VoteAudit:
    """Accumulates records across restarts. Read the vote logs regularly, because nodes delete old files."""

    def __init__(self) -> None:
        self.logged: set[SignedRecord] = set()
        self._sent: set[SignedRecord] = set()
        self._superseded: set[SignedRecord] = set()
        """The votes of validators that got an upgrade's plan late, in an epoch that has then started again (U1)."""
        self._marks: dict[str, FinalizedMark] = {}
        """The finalized block after which each validator's current vote log has every record."""

    def add_messages(self, messages: Iterable[Message]) -> None:
        """Add what the senders of these messages have signed. Read their vote logs afterwards."""
        for message in messages:
            self._sent.update(_list_signed(message.sender, message.body))

    def read_vote_log(self, validator: str, home: Path) -> None:
        try:
            self._read_files(validator, home)
        except StoreError:  # The running node replaced a file during the read.
            self._read_files(validator, home)

    def find_equivocations(self) -> list[tuple[str, RecordKind, int]]:
        """Return the conflicts within and between the logged and the sent records."""
        return find_equivocations((self.logged | self._sent) - self._superseded)

    def find_forgotten(self) -> list[SignedRecord]:
        """Return the proposals and votes that a validator has sent, but that its vote log lacks and still needs."""
        forgotten = []
        for record in self._sent - self.logged:
            mark = self._marks.get(record.validator)
            has_view = record.kind not in (RecordKind.OWN_BATCH, RecordKind.COMMITMENT)
            if has_view and mark is not None and record.epoch == mark.epoch and record.number > mark.view:
                forgotten.append(record)
        return sorted(forgotten)

    def _read_files(self, validator: str, home: Path) -> None:
        for path in home.glob(f"{UPGRADES_DIRECTORY}/*/{VOTES_FILE}"):
            if path.stat().st_size == 0:
                continue  # The node had no usable log before this upgrade.
            _, records = _read_signed_records(validator, path)
            first_epoch = read_genesis(path.with_name(CONTINUATION_FILE)).first_epoch
            self.logged |= records
            self._superseded |= {record for record in records if record.epoch >= first_epoch}
        for path in sorted((home / "votes").glob("*.log")):
            self._marks[validator], records = _read_signed_records(validator, path)
            self.logged |= records
