"""What validators keep of one secured rollup: its segments, its assertions and their effects (W5-W7, W10-W12)."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from sequencer_spec.encoding import encode
from sequencer_spec.execution.layout import pack_u64
from sequencer_spec.execution.transfers import count_sends
from sequencer_spec.execution.vm import BlockPosition, State
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.types.attestation import Assertion
from sequencer_spec.types.genesis import Rollup, Security
from sequencer_spec.types.outcome import NO_FAILURE, FailureReason
from sequencer_spec.types.primitives import Address, Digest, Height
from sequencer_spec.types.steps import MAX_SEGMENT_STEPS, Step, StepResult, Void

ASSERTION_LIABILITY_HEIGHTS = 256
SEGMENT_MS = 1_000
MAX_UNASSERTED_SEGMENTS = 1_024
VOID_SLOTS = 16_384


@dataclass
class Segment:
    """Consecutive steps of a secured rollup, which become final together (W6)."""

    first_step: int
    opened: BlockPosition
    last_height: Height = 0
    chain: Digest = ZERO_DIGEST
    signers: list[int] = field(default_factory=list)
    """For each step, the seats that certified its YES, as the bits of an integer."""
    escapes: int = 0

    def to_bytes(self) -> bytes:
        """Return the value of the segment's key in the system state (W6)."""
        signers = b"".join(seats.to_bytes(2) for seats in self.signers)
        return encode(
            (
                self.first_step,
                self.opened.height,
                self.opened.time_ms,
                self.last_height,
                self.chain,
                signers,
                self.escapes,
            )
        )


class AdmittedAssertion(NamedTuple):
    """An assertion, the block that admitted it and the accounts that are liable for it (W10)."""

    assertion: Assertion
    block: BlockPosition
    accounts: Sequence[Address]
    end_ms: int = 0
    """The end of its window on the window clock. A proven segment has no window."""
    held_until: int = 0
    """The position in the queue of uploads after its last timely challenge."""

    def has_window_passed(self, window_block: BlockPosition) -> bool:
        """Return whether the window clock has reached the end of the assertion's window (W11)."""
        return window_block.time_ms >= self.end_ms

    @property
    def end_root(self) -> Digest:
        """The root that the assertion gives after its segment's last step (W10)."""
        return self.assertion.get_root(len(self.assertion.results))

    def to_bytes(self) -> bytes:
        """Return the value of the assertion's key in the system state (W6)."""
        record = (self.assertion.digest, self.block.height, self.end_ms, self.end_root, self.accounts, self.held_until)
        return encode(record)


def has_effect(result: StepResult) -> bool:
    """Return whether an asserted result is kept under `effect/`, because it is void or has a transfer (W6)."""
    return isinstance(result, Void) or result.transfer is not None


def compute_chain(digests: Sequence[Digest], chain: Digest = ZERO_DIGEST) -> Digest:
    """Return a segment's hash chain after further steps (W6)."""
    for digest in digests:
        chain = hash_tagged(Tag.STEP_CHAIN, chain, digest)
    return chain


class SecuredRollup:
    """The segments of a secured rollup. Those below `final` are final, and those below `closed` are closed (W6)."""

    def __init__(self, rollup: Rollup, genesis_root: Digest) -> None:
        """Start without segments, and with the genesis root as the final root (W6)."""
        self.rollup = rollup
        self.segments: list[Segment] = []
        self.assertions: list[AdmittedAssertion] = []
        """The assertions by segment, including the final ones."""
        self.final = 0
        self.closed = 0
        self.queued_challenges = 0
        self.frauds = 0
        self.final_root = genesis_root
        self.voids: list[tuple[Digest, Height]] = []
        """The item id and the segment's last height of each final void step."""
        self.senders: dict[int, bytes] = {}
        """The bundle id and the first destination of each step that has a `send` and is not final."""
        self.counted_sends: dict[int, int] = {}
        """The destination of each of those steps whose send counts as in flight (A19c)."""
        self.liable: dict[Address, Height] = {}
        self.step_fees = 0
        self.paid_rewards = 0

    @property
    def escapes(self) -> int:
        """The number of escapes in the segments that are not final (W6)."""
        return sum(segment.escapes for segment in self.segments[self.final :])

    @property
    def asserted_root(self) -> Digest:
        """The root at which the next assertion has to start (W10)."""
        return self.assertions[-1].end_root if self.assertions else self.final_root

    @property
    def effects(self) -> dict[int, StepResult]:
        """The asserted results that are void or have a transfer and are not final, by step (W6)."""
        effects = {}
        for admitted in self.assertions[self.final :]:
            first_step = self.segments[admitted.assertion.segment].first_step
            for step, result in enumerate(admitted.assertion.results, first_step):
                if has_effect(result):
                    effects[step] = result
        return effects

    @property
    def entries(self) -> State:
        """The system keys of the rollup's segments, assertions and steps (W6)."""
        rollup_id = self.rollup.id
        forgotten_voids = max(len(self.voids) - VOID_SLOTS, 0)
        state: State = {f"progress/{rollup_id}": self._encode_progress(forgotten_voids)}

        for number, segment in enumerate(self.segments[self.final :], self.final):
            state[f"segment/{rollup_id}/{number}"] = segment.to_bytes()
        for number, admitted in enumerate(self.assertions[self.final :], self.final):
            state[f"assertion/{rollup_id}/{number}"] = admitted.to_bytes()
        for count, (item_id, height) in enumerate(self.voids[forgotten_voids:], forgotten_voids):
            state[f"void/{rollup_id}/{item_id.hex()}"] = 1
            state[f"voids/{rollup_id}/{count % VOID_SLOTS}"] = item_id + pack_u64(height)

        state[f"rewards/{rollup_id}"] = self.step_fees - self.paid_rewards
        for step, result in self.effects.items():
            state[f"effect/{rollup_id}/{step}"] = encode(result)
        for step, sender in self.senders.items():
            state[f"sender/{rollup_id}/{step}"] = sender
        for step, destination in self.counted_sends.items():
            state[f"counted_send/{rollup_id}/{step}"] = pack_u64(destination)
        for account, height in self.liable.items():
            state[f"liable/{rollup_id}/{account.hex()}"] = height
        return state

    def _encode_progress(self, forgotten_voids: int) -> bytes:
        """Return the value of the key `progress/<rollup>`, given how many void steps have lost their marks (W6)."""
        forgotten_height = 0
        if forgotten_voids > 0:
            _, forgotten_height = self.voids[forgotten_voids - 1]

        record = (
            self.final_root,
            self.asserted_root,
            self.closed,
            len(self.assertions),
            self.final,
            self._count_steps(self.closed),
            self.escapes,
            self.queued_challenges,
            self.frauds,
            len(self.voids),
            forgotten_height,
        )
        return encode(record)

    def _count_steps(self, segments: int) -> int:
        """Return the number of steps in the first `segments` segments (W6)."""
        return sum(len(segment.signers) for segment in self.segments[:segments])

    def refuses(self, is_escape: bool) -> bool:
        """Return whether so many closed segments lack an assertion that the rollup admits no bundle (W6)."""
        return self.closed - len(self.assertions) >= MAX_UNASSERTED_SEGMENTS

    def add_step(self, step: Step, signers: int, block: BlockPosition) -> None:
        """Append a step to the open segment, which starts with its first step and closes once it is full (W6)."""
        if len(self.segments) == self.closed:
            self.segments.append(Segment(first_step=self._count_steps(self.closed), opened=block))

        segment = self.segments[-1]
        step_number = segment.first_step + len(segment.signers)
        segment.last_height = block.height
        segment.chain = compute_chain([step.digest], segment.chain)
        segment.signers.append(signers)

        if step.bundle is not None:
            destinations = [destination for source, destination in count_sends(step.bundle) if source == self.rollup.id]
            if destinations:
                self.senders[step_number] = step.bundle.id + pack_u64(destinations[0])
            if step.bundle.no_verdict:
                segment.escapes += 1

        if len(segment.signers) == MAX_SEGMENT_STEPS:
            self.closed += 1

    def close_if_due(self, block: BlockPosition) -> None:
        """Close the open segment if it is a second old and all earlier segments have assertions (W6)."""
        if self._has_old_open_segment(block) and len(self.assertions) == self.closed:
            self.closed += 1

    def _has_old_open_segment(self, block: BlockPosition) -> bool:
        """Return whether a segment is open, and opened at least a second before this block (W6)."""
        has_open_segment = self.closed < len(self.segments)
        return has_open_segment and block.time_ms >= self.segments[-1].opened.time_ms + SEGMENT_MS

    def make_liable(self, accounts: Sequence[Address], height: Height, heights: int) -> None:
        """Hold the bonds of the accounts that have signed a YES or an assertion for further heights (W5)."""
        for account in accounts:
            self.liable[account] = max(self.liable.get(account, 0), height + heights)

    def list_liable(self, height: Height) -> list[Address]:
        """Return the accounts whose stake the block at this height must not release (W5)."""
        oldest = min((segment.opened.height for segment in self.segments[self.final :]), default=height)
        return [account for account, last in self.liable.items() if last >= oldest]

    def check_assertion(self, assertion: Assertion) -> FailureReason:
        """Return why an assertion is inadmissible, or `NO_FAILURE` (W10)."""
        if self.rollup.security is not Security.OPTIMISTIC:
            return "STALE"
        if assertion.segment != len(self.assertions) or assertion.segment >= self.closed:
            return "STALE"
        if assertion.start_root != self.asserted_root:
            return "STALE"
        if len(assertion.results) != len(self.segments[assertion.segment].signers):
            return "STALE"
        return NO_FAILURE

    def admit_assertion(
        self, assertion: Assertion, accounts: Sequence[Address], block: BlockPosition, end_ms: int
    ) -> None:
        """Record an admissible assertion with the end of its window, and make its accounts liable (W10)."""
        self.assertions.append(AdmittedAssertion(assertion, block, accounts, end_ms))
        self.make_liable(accounts, block.height, heights=ASSERTION_LIABILITY_HEIGHTS)

    def find_target(self, assertion: Assertion) -> AdmittedAssertion | None:
        """Return the record of a challenged assertion, or None if it is unknown, final or dropped (W12)."""
        for admitted in self.assertions[self.final :]:
            if admitted.assertion == assertion:
                return admitted
        return None

    def drop_assertions(self, segment: int) -> None:
        """Drop the assertion of a segment and all later ones, after a challenge has proven fraud (W12)."""
        del self.assertions[segment:]
        self.frauds += 1

    def is_due(self, window_block: BlockPosition, queue_head: int) -> bool:
        """Return whether the oldest open window has passed, with no timely challenge still queued (W11)."""
        if self.final == len(self.assertions):
            return False
        oldest = self.assertions[self.final]
        return oldest.has_window_passed(window_block) and queue_head >= oldest.held_until

    def finalize(self) -> Iterator[tuple[StepResult, list[Address]]]:
        """Make the oldest assertion final, and yield each result with the accounts that certified its YES (W7)."""
        segment = self.segments[self.final]
        admitted = self.assertions[self.final]
        self.final = self.final + 1
        self.final_root = admitted.end_root
        for result, bits in zip(admitted.assertion.results, segment.signers, strict=True):
            if isinstance(result, Void):
                self.voids.append((result.item_id, segment.last_height))
            signers = [account for seat, account in enumerate(self.rollup.seat_accounts) if bits & (1 << seat)]
            yield result, signers
