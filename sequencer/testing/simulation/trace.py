"""Record the protocol actions of a simulation and hash them (I15).

Two runs with the same trace hash performed the same actions at the same virtual times. The hash covers only numbers
and digests, so renaming a class or rewording an error does not change it.
"""

import enum
from collections.abc import Sequence
from hashlib import sha256

from sequencer.protocol.chain.batch import Batch
from sequencer.protocol.chain.block import FinalizedBlock, Proposal
from sequencer.protocol.chain.commitment import CommitmentCertificate, CommitmentVote
from sequencer.protocol.chain.evidence import Evidence, SignedDigest
from sequencer.protocol.chain.vote import Certificate, Vote
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.host.effects import RespondToSubmission, SubmissionStatus
from sequencer.protocol.host.peer_messages import MESSAGE_TYPES, DecryptionShares, EvidenceMessage, Hello, PeerMessage
from sequencer.protocol.host.recovery import VoteRecord
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import Scheduler
from sequencer.testing.simulation.runtime.store import StoreRecord

_STATUS_NUMBERS = {status: number for number, status in enumerate(SubmissionStatus)}


class Action(enum.IntEnum):
    """The kinds of traced action. Their values are hashed."""

    BOOT = 1
    CRASH = 2
    LOG_VOTE = 3
    STORE_BLOCK = 4
    STORE_BATCH = 5
    SEND = 6
    EXECUTE = 7
    CERTIFY = 8
    STORE_EVIDENCE = 9
    RESPOND = 10
    BAN = 11
    ALARM = 12
    STOP = 13


class Trace:
    """A running hash of all actions."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._hash = sha256()
        self.count = 0

    def add(self, node: int, action: Action, number: int = 0, digest: bytes = b"", *codes: int) -> None:
        """Record an action at the current virtual time.

        Args:
            node: The index of the validator that acted.
            action: The kind of action.
            number: The view, height or position that the action concerns.
            digest: The digest of the object that the action concerns.
            codes: Further details.
        """
        now_us = self._scheduler.now_us
        self.count += 1
        numbers = (now_us, node, action, number, *codes, len(digest))
        self._hash.update(b"%d," * len(numbers) % numbers + b";" + digest)

    def get_hash(self) -> str:
        """Return the hash of all actions so far as 64 hexadecimal digits."""
        return self._hash.hexdigest()


class ActionRecorder(Observer):
    """An observer that adds every action of every node to a trace."""

    def __init__(self, trace: Trace) -> None:
        self._add = trace.add
        self.listener = Observer()
        """Also hears of each message that is sent and each block that is executed."""

    def on_boot(self, node: SimulatedNode) -> None:
        self._add(node.index, Action.BOOT, len(node.store.durable.votes))

    def on_crash(self, node: SimulatedNode) -> None:
        self._add(node.index, Action.CRASH, len(node.store.durable.votes))

    def on_durable(self, node: SimulatedNode, votes: Sequence[VoteRecord], records: Sequence[StoreRecord]) -> None:
        if node.is_running and node.replica is None:
            return  # The store is opening. What it recovers is no action of the protocol.
        for vote in votes:
            self._add(node.index, Action.LOG_VOTE, vote.number, vote.digest, vote.kind)
        for record in records:
            if isinstance(record, FinalizedBlock):
                self._add(node.index, Action.STORE_BLOCK, record.header.height, record.header.digest)
            elif isinstance(record, Batch):
                header = record.header
                self._add(node.index, Action.STORE_BATCH, header.position, record.digest)

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        self.listener.on_sent(node, peer, message)
        codes = [MESSAGE_TYPES[type(message)].number, -1 if peer is None else peer]
        if isinstance(message, Vote | Certificate):
            codes.append(message.kind)
        self._add(node.index, Action.SEND, *_identify(message), *codes)

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        self.listener.on_executed(node, block)
        self._add(node.index, Action.EXECUTE, block.header.height, block.commitment.digest)

    def on_certified(self, node: SimulatedNode, certificate: CommitmentCertificate) -> None:
        self._add(node.index, Action.CERTIFY, certificate.height, certificate.digest)

    def on_evidence(self, node: SimulatedNode, evidence: Evidence) -> None:
        self._add(
            node.index, Action.STORE_EVIDENCE, evidence.number, evidence.digests[-1], evidence.kind, evidence.signer
        )

    def on_response(self, node: SimulatedNode, response: RespondToSubmission) -> None:
        for submission in response.submissions:
            code = _STATUS_NUMBERS[submission.status]
            self._add(node.index, Action.RESPOND, response.request, submission.item_id, code)

    def on_banned(self, node: SimulatedNode, peer: int, reason: str) -> None:
        self._add(node.index, Action.BAN, peer)

    def on_alarm(self, node: SimulatedNode, reason: str) -> None:
        self._add(node.index, Action.ALARM)

    def on_error(self, node: SimulatedNode, error: SequencerError) -> None:
        self._add(node.index, Action.STOP)


def _identify(message: PeerMessage) -> tuple[int, bytes]:
    """Return the view, height or position and the digest of the object that a message concerns.

    A message that concerns no single object gives 0 and no bytes.
    """
    match message:
        case Vote() | Certificate():
            return message.view, message.digest
        case Proposal():
            return message.header.view, message.header.digest
        case Batch():
            return message.header.position, message.digest
        case CommitmentVote() | CommitmentCertificate():
            return message.height, message.digest
        case EvidenceMessage():
            return message.evidence.number, message.evidence.digests[-1]
        case SignedDigest():
            return message.number, message.digest
        case DecryptionShares():
            return message.height, sha256(message.shares).digest()
        case Hello():
            return message.view, message.finalized_digest
        case _:
            return 0, b""
