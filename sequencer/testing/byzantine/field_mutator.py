"""The general adversary, which changes any field of its own messages and signs them again.

It knows the layout of no message, so it also covers those that are added later. Small changes and values from earlier
messages reach more checks than random ones do (Winter et al., "Randomized testing of Byzantine fault tolerant
algorithms", 2023). Only a block header has fields that must change together to get past the first check.
"""

from collections import defaultdict, deque
from dataclasses import replace
from enum import Enum
from typing import Any

from msgspec import Struct

from sequencer.protocol.chain.batch import Batch, compute_payload_hash
from sequencer.protocol.chain.block import BlockHeader, Proposal
from sequencer.protocol.chain.commitment import CommitmentVote
from sequencer.protocol.chain.evidence import SignedDigest
from sequencer.protocol.chain.vote import Vote
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.host.effects import Broadcast, PersistBatch, Send
from sequencer.protocol.host.events import MessageReceived
from sequencer.protocol.host.peer_messages import PeerMessage, decode_message, encode_message, get_stream
from sequencer.protocol.items.extensions.inbox import RangeVote
from sequencer.protocol.primitives import Tip, ValidatorIndex
from sequencer.protocol.signing import SignatureKind, compute_signing_bytes
from sequencer.testing.byzantine.behaviour import RewritingLeader, get_own_proposal, make_child_header
from sequencer.testing.byzantine.host import Effect, Event

MESSAGE_SHARE = 0.1
"""The probability of changing a message other than a proposal. Proposals are rare, so all of them are changed."""
EARLY_SHARE = 0.4
"""The probability of proposing as soon as the parent arrives, so that peers check the block before that is final."""
OUT_OF_TURN_SHARE = 0.05
REMEMBERED_VALUES = 8
MAX_ATTEMPTS = 8


class FieldMutator(RewritingLeader):
    """A validator whose messages are well-formed and correctly signed, but say something else than the replica's."""

    name = "field_mutator"

    def on_epoch(self) -> None:
        super().on_epoch()
        self._earlier: defaultdict[str, deque[Any]] = defaultdict(lambda: deque(maxlen=REMEMBERED_VALUES))
        """The latest numbers and digests that it has replaced, by the name of their field."""
        self._tips: dict[ValidatorIndex, Tip] = {}
        self._proposed_view = 0

    def on_event(self, event: Event) -> bool:
        super().on_event(event)
        if isinstance(event, MessageReceived) and isinstance(event.message, Proposal) and self.is_correct(event.peer):
            parent = event.message.header
            is_leader = self.committee.get_leader(parent.view + 1) == self.index
            if parent.view >= self._proposed_view and self.rng.random() < (
                EARLY_SHARE if is_leader else OUT_OF_TURN_SHARE
            ):
                proposal = self.make_proposal(make_child_header(parent), ())
                proposal = self._change_proposal(proposal) if is_leader else proposal
                self._proposed_view = parent.view + 1
                for peer in self.peers:
                    self.send(peer, proposal)
        return True

    def on_effect(self, effect: Effect) -> tuple[Effect, ...]:
        if isinstance(effect, PersistBatch) and effect.batch.header.epoch == self.committee.epoch:
            self._tips[effect.batch.header.lane] = Tip(effect.batch.header.position, effect.batch.digest)
        if (proposal := get_own_proposal(effect)) is not None:
            if proposal.header.view == self._proposed_view:
                return ()
            changed = self._change_proposal(proposal)
            self._substitutes[proposal.header.digest] = changed.header.digest
            return (Broadcast(self.track(changed)),)
        (effect,) = self.redirect_vote(effect)
        if isinstance(effect, Send | Broadcast) and self.rng.random() < MESSAGE_SHARE:
            return (replace(effect, message=self.track(self.change_message(effect.message))),)
        return (effect,)

    def change_message[MessageT: PeerMessage](self, message: MessageT, *path: str) -> MessageT:
        """Return the message with one changed field below `path`, unless no attempt gives one that peers can decode."""
        for _ in range(MAX_ATTEMPTS):
            changed: MessageT = self._change(message, "", *path)
            if changed != message and _is_decodable(changed):
                return changed
        return message

    def _change_proposal(self, proposal: Proposal) -> Proposal:
        header = proposal.header
        choice = self.rng.random()
        parent = self.get_header(header.parent_digest)
        grandparent = parent and self.get_header(parent.parent_digest)
        newest = tuple(max(tip, self._tips.get(lane, tip)) for lane, tip in enumerate(header.cut))
        if newest != header.cut and (header.is_suffix or choice > 0.8):
            header = replace(header, cut=newest)
        elif parent is not None and choice > 0.9:
            header = replace(header, cut=tuple(tip._replace(position=tip.position + 2) for tip in parent.cut))
        elif grandparent is not None and choice < 0.3:
            header = self._move(header, grandparent)
        else:
            paths = (), ("header",), ("header", "cut"), ("header", "flags"), ("header", "time_ms")
            proposal = self.change_message(proposal, *self.rng.choice(paths))
            header = proposal.header
        self._headers[header.digest] = header
        if header is proposal.header:
            return proposal
        return self.make_proposal(header, proposal.justification)

    def _move(self, header: BlockHeader, parent: BlockHeader) -> BlockHeader:
        """Return the header as a child of another block. It names that block's view or keeps that of its old parent."""
        view = self.rng.choice((header.parent_view, parent.view))
        return replace(header, height=parent.height + 1, parent_view=view, parent_digest=parent.digest, cut=parent.cut)

    def _change(self, value: Any, name: str, *path: str) -> Any:
        """Return the value of the field `name` with one part changed. Text, None and empty tuples stay as they are."""
        if fields := getattr(value, "__struct_fields__", None) or getattr(value, "_fields", None):
            name = path[0] if path else self.rng.choice(fields)
            parts = {field: getattr(value, field) for field in fields}
            changed = type(value)(**parts | {name: self._change(parts[name], name, *path[1:])})
            if isinstance(changed, Struct) and name != "signature":
                return self._sign_again(changed, name)
            return changed
        if isinstance(value, tuple) and value:
            index = self.rng.randrange(len(value))
            count = self.rng.choice((0, 1, 1, 1, 1, 2))
            return (*value[:index], *[self._change(value[index], name)] * count, *value[index + 1 :])
        if isinstance(value, Enum):
            return self.rng.choice(list(type(value)))
        if isinstance(value, bool):
            return not value
        if not isinstance(value, int | bytes):
            return value
        earlier = self._earlier[f"{name} {type(value).__name__}"]
        if earlier and self.rng.random() < 0.25:
            changed = self.rng.choice(earlier)
        else:
            changed = self._change_scalar(value)
        if isinstance(value, int) or len(value) <= 64:
            earlier.append(value)
        return changed

    def _change_scalar(self, value: int | bytes) -> int | bytes:
        if isinstance(value, int):
            drift_ms = self.node.config.genesis.parameters.max_clock_drift_ms
            steps = -value, -2, -1, 1, 2, 4, 16, drift_ms, drift_ms + 500, 2**64
            return min(max(0, value + self.rng.choice(steps)), 2**64 - 1)
        index = self.rng.randint(0, max(0, len(value) - 1))
        return value[:index] + self.rng.randbytes(self.rng.choice((0, 1, 1, 1))) + value[index + 1 :]

    def _sign_again(self, message: Any, changed_field: str) -> Any:
        """Replace a signature that covers the other fields (G2). Those of other validators cannot be replaced.

        A message of another type, or one that this node cannot sign, keeps its signature.
        """
        match message:
            case Proposal(header):
                signed = header.epoch, SignatureKind.PROPOSAL, header.view, header.digest
            case Batch(batch, _, payload):
                if changed_field == "payload":
                    batch = replace(batch, payload_hash=compute_payload_hash(payload), payload_bytes=len(payload))
                message = replace(message, header=batch)
                signed = batch.epoch, SignatureKind.BATCH_HEADER, batch.position, batch.digest
            case Vote():
                signed = message.epoch, SignatureKind(message.kind), message.view, message.digest
            case CommitmentVote():
                signed = message.epoch, SignatureKind.COMMITMENT, message.height, message.digest
            case RangeVote():
                signed = message.epoch, SignatureKind.INBOX_RANGE, message.end_index, message.inbox_hash
            case SignedDigest():
                signed = message.epoch, message.kind, message.number, message.digest
            case _:
                return message
        if self.signer is None or len(signed[3]) != 32:
            return message
        return replace(
            message, signature=self.signer.sign(compute_signing_bytes(self.node.config.genesis.hash, *signed))
        )


def _is_decodable(message: PeerMessage) -> bool:
    try:
        return decode_message(encode_message(message), get_stream(message)) == message
    except DecodeError:
        return False
