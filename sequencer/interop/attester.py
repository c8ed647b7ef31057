"""Do what an executor of a split rollup owes: state verdicts, roots and beats, and say them again if they are lost.

Promises: every statement is a function of the log and of what was assumed, so executors that are correct sign the same;
nothing needs to be remembered over a restart. At most `MAX_VARIANTS` votes on one bundle are said between two blocks,
whatever is foretold, and no more in all than others verify. A frozen rollup's executor says nothing. # A9 A12 A13 A14
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from sequencer.codec import encode
from sequencer.crypto.signatures import Signer
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.interop.attestation_pool import MAX_VERIFIED_PER_EXECUTOR, MAX_VOTES_PER_BUNDLE
from sequencer.interop.speculation import CertifiedVerdicts, Speculation
from sequencer.types.attestation import (
    Attestation,
    AttestationKind,
    ExecutorCertificate,
    ExecutorVote,
    HeartbeatAttestation,
    RootAttestation,
    VerdictAttestation,
    compute_attestation_signing_bytes,
)
from sequencer.types.effects import PublishExecutorVotes
from sequencer.types.executed import ExecutedBlock
from sequencer.types.genesis import Genesis
from sequencer.types.item import CheckedItem
from sequencer.types.primitives import Digest, Height, RollupId

REPUBLISH_HEIGHTS = 4
"""A vote that is not in the log so many heights after it was published is published again."""
HEARTBEAT_HEIGHTS = 2
"""While its rollup is suspended an executor signs a beat at heights that this divides, so that all sign the same."""
MAX_ROOTS_AGE_HEIGHTS = 64
"""Heights after which a row is certified anew though nothing happened: proofs reach back 256 heights only."""
MAX_PUBLICATION_BYTES = 48 << 10
"""Bytes of votes in one publication."""
MAX_PASSES_PER_BLOCK = 32
"""Times between two blocks that an executor goes through all that is undecided because of what others say. # A14"""
MAX_VISITS_PER_BLOCK = 8_192
"""Undecided items looked at between two blocks after which all are not gone through once more; ≥ 16 µs each."""
MAX_BLOCK_AGE_MS = 20_000
"""A block that is older by this executor's clock is history: who catches up says nothing of it."""


@dataclass(frozen=True, slots=True)
class ExecutorIdentity:
    """The external rollup that a node attests for, and the key that it signs with (A9)."""

    rollup: RollupId
    index: int
    """The node's position in the rollup's executor set."""
    signer: Signer


@dataclass(frozen=True, slots=True)
class ExecutorStatus:
    """What people want to know of an executor."""

    rollup: RollupId
    index: int
    resolved_height: Height
    is_suspended: bool
    is_frozen: bool
    """It computed NO where the log says COMMIT, so it certifies nothing more. # A12"""


@dataclass(slots=True)
class _Signed:
    """The own votes on one bundle."""

    vote: ExecutorVote
    """The last word."""
    published: Height
    """Newest executed height when it was said last."""
    count: int
    """Votes said at that height."""


class Attester:
    """One executor of one split rollup."""

    def __init__(self, identity: ExecutorIdentity, genesis: Genesis, executor: ExecutionEngine) -> None:
        """`executor` runs the identity's rollup."""
        self._identity = identity
        self._genesis = genesis
        self._executor = executor
        self._speculation = Speculation(genesis, executor, identity.rollup)
        self._signed: dict[Digest, _Signed] = {}
        self._due: dict[AttestationKind, Attestation] = {}
        """The newest root and the newest beat that are not signed yet."""
        self._is_news = True
        self._moved_height = executor.height
        """Newest height at which anything but a root was ordered or decided, as far as is known since the start."""
        self._said = 0
        """Votes of all kinds since the newest block."""
        self._walks = 0
        """Times since the newest block that all was foreseen."""
        self._visits = 0
        """Undecided items that were looked at then, all together."""
        self.withheld = 0
        """Votes that had to wait for the next block because enough had been said; for the statistics."""

    @property
    def rollup(self) -> RollupId:
        """The rollup that this executor attests for."""
        return self._identity.rollup

    @property
    def sizes(self) -> tuple[int, int]:
        """Return on how many undecided bundles this executor has voted, and how many trials it remembers."""
        return len(self._signed), self._speculation.size

    def get_status(self) -> ExecutorStatus:
        """Return what people want to know."""
        rollup, executor = self._identity.rollup, self._executor
        return ExecutorStatus(
            rollup,
            self._identity.index,
            executor.get_resolved_height(rollup),
            executor.is_suspended(rollup),
            not self._is_able(),
        )

    def _is_able(self) -> bool:
        """Tell whether the rollup's state is here, and was never contradicted by the log. # A12"""
        return self._identity.rollup in self._executor.local_rollups and not self._executor.is_frozen(
            self._identity.rollup
        )

    def rebind(self, executor: ExecutionEngine) -> None:
        """Go on above another state. # R2"""
        self._executor = executor
        self._speculation = Speculation(self._genesis, executor, self._identity.rollup)
        self._is_news = True

    def on_connected(self) -> None:
        """Somebody is there who may have heard nothing: say again with the next block what is still open."""
        for signed in self._signed.values():
            signed.published = -REPUBLISH_HEIGHTS

    # --- what to say ---------------------------------------------------------------------

    def on_executed(self, executed: ExecutedBlock, items: Iterable[CheckedItem], wall_ms: int) -> None:
        """A block of these items was executed: forget what it decided; a root or a beat may be due. # A11 A13

        No root is due soon if since the certified one nothing happened but roots: else each would call for the next.
        """
        for decision in executed.decisions:
            self._signed.pop(decision.item_id, None)
        self._is_news, self._said, self._walks, self._visits = True, 0, 0, 0
        rollup, height = self._identity.rollup, executed.header.height
        row = self._executor.get_local_entry(rollup)
        if executed.decisions or not all(map(_is_root, items)):
            self._moved_height = height
        if executed.header.time_ms < wall_ms - MAX_BLOCK_AGE_MS or not self._is_able():
            return
        certified = self._executor.get_certified_height(rollup)
        is_row_due = certified < self._moved_height or certified + MAX_ROOTS_AGE_HEIGHTS <= height
        if executed.is_checkpoint and row is not None and is_row_due:
            self._due[AttestationKind.ROOT] = RootAttestation(
                rollup, height, row.resolved_height, row.state_root, row.receipt_root, row.outbox_root
            )
        if self._executor.is_suspended(rollup) and height % HEARTBEAT_HEIGHTS == 0:
            self._due[AttestationKind.HEARTBEAT] = HeartbeatAttestation(rollup, height)

    def sign_due_votes(self, heard: CertifiedVerdicts, has_heard: bool) -> list[ExecutorVote]:
        """Return what is to be published now: new votes, and old ones that did not get into the log."""
        may_look_again = self._walks < MAX_PASSES_PER_BLOCK and self._visits < MAX_VISITS_PER_BLOCK
        if not (self._is_news or (has_heard and may_look_again)) or not self._is_able():
            return []
        self._walks += 1
        self._visits += len(self._executor.pending)
        votes = [self._sign(statement) for statement in self._due.values()]
        self._due.clear()
        self._said += len(votes)
        for forecast in self._speculation.predict(heard):
            vote = self._vote(forecast)
            if vote is not None:
                votes.append(vote)
        if self._is_news:
            votes.extend(self._repeat())
        self._is_news = False
        return votes

    def _vote(self, forecast: VerdictAttestation) -> ExecutorVote | None:
        """Vote unless this is the last word already."""
        signed, height = self._signed.get(forecast.bundle_id), self._executor.height
        if signed is not None and signed.vote.attestation.digest == forecast.digest:
            return None
        count = 0 if signed is None or signed.published < height else signed.count
        if count >= MAX_VOTES_PER_BUNDLE or self._said >= MAX_VERIFIED_PER_EXECUTOR:
            self.withheld += 1
            return None
        self._said += 1
        vote = self._sign(forecast)
        self._signed[forecast.bundle_id] = _Signed(vote, height, count + 1)
        return vote

    def _repeat(self) -> Iterator[ExecutorVote]:
        """Say again what may have been lost on its way."""
        height = self._executor.height
        for signed in self._signed.values():
            if height >= signed.published + REPUBLISH_HEIGHTS and self._said < MAX_VERIFIED_PER_EXECUTOR:
                signed.published, signed.count = height, 1
                if self._executor.check_certificate(signed.vote.attestation) is None:
                    self._said += 1
                    yield signed.vote

    def _sign(self, statement: Attestation) -> ExecutorVote:
        message = compute_attestation_signing_bytes(self._genesis.chain_id, statement)
        return ExecutorVote(statement, self._identity.index, self._identity.signer.sign(message))


def _is_root(item: CheckedItem) -> bool:
    return isinstance(item, ExecutorCertificate) and isinstance(item.attestation, RootAttestation)


def pack_votes(votes: Iterable[ExecutorVote]) -> list[PublishExecutorVotes]:
    """Return publications of at most `MAX_PUBLICATION_BYTES`, in order."""
    packed: list[PublishExecutorVotes] = []
    waiting: list[ExecutorVote] = []
    size = 0
    for vote in votes:
        length = len(encode(vote))
        if waiting and size + length > MAX_PUBLICATION_BYTES:
            packed.append(PublishExecutorVotes(tuple(waiting)))
            waiting, size = [], 0
        waiting.append(vote)
        size += length
    return [*packed, PublishExecutorVotes(tuple(waiting))] if waiting else packed
