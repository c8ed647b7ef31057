"""What validators keep of one secured rollup: its segments, its assertions and their effects (W5-W7, W10-W12)."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from sequencer_spec.encoding import encode
from sequencer_spec.execution.transfers import count_sends
from sequencer_spec.execution.vm import BlockPosition, State
from sequencer_spec.hashing import ZERO_DIGEST, Tag, hash_tagged
from sequencer_spec.types.attestation import Assertion
from sequencer_spec.types.bundle import MAX_DECIDE_WITHIN
from sequencer_spec.types.genesis import Rollup, Security
from sequencer_spec.types.primitives import Address, Digest, Height
from sequencer_spec.types.steps import MAX_SEGMENT_STEPS, Step, StepResult, Void

SEGMENT_MS = 1_000
MAX_UNASSERTED_SEGMENTS = 1_024
VOID_SLOTS = 16_384


@dataclass
class Segment:
    """Consecutive steps."""

    first_step: int
    opened: BlockPosition
    last_height: Height = 0
    chain: Digest = ZERO_DIGEST
    signers: list[int] = field(default_factory=list)
    """For each step, the seats that certified its YES, as the bits of an integer."""
    escapes: int = 0

    def to_bytes(self) -> bytes:
        signers = b"".join(each.to_bytes(2) for each in self.signers)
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
    """An assertion, the block that admitted it and the accounts that are liable for it."""

    assertion: Assertion
    block: BlockPosition
    accounts: Sequence[Address]
    end_ms: int = 0
    """The end of its window on the window clock. A proven segment has no window."""
    held_until: int = 0
    """The position in the queue of uploads after its last timely challenge."""

    def has_window_passed(self, window_block: BlockPosition) -> bool:
        """W11."""
        return window_block.time_ms >= self.end_ms

    @property
    def end_root(self) -> Digest:
        return self.assertion.get_root(len(self.assertion.results))


def has_effect(result: StepResult) -> bool:
    """Return whether a result matters beyond the state root."""
    return isinstance(result, Void) or result.transfer is not None


def compute_chain(digests: Sequence[Digest], chain: Digest = ZERO_DIGEST) -> Digest:
    """Return a segment's hash chain after further steps."""
    for digest in digests:
        chain = hash_tagged(Tag.STEP_CHAIN, chain, digest)
    return chain


class SecuredRollup:
    """The segments are numbered from 0. Those below `final` are final, and those below `closed` are closed."""

    def __init__(self, rollup: Rollup, genesis_root: Digest) -> None:
        self.rollup = rollup
        self.segments: list[Segment] = []
        self.assertions: list[AdmittedAssertion] = []
        """The assertions by segment, including the final ones."""
        self.final = self.closed = self.queued_challenges = self.frauds = 0
        self.final_root = genesis_root
        self.voids: list[tuple[Digest, Height]] = []
        """The item id and the segment's last height of each final void step."""
        self.senders: dict[int, bytes] = {}
        """The bundle id and the first destination of each step that has a `send` and is not final."""
        self.counted_sends: dict[int, int] = {}
        """The destination of each of those steps whose send counts as in flight (A19)."""
        self.liable: dict[Address, Height] = {}
        self.step_fees = self.paid_rewards = 0

    @property
    def escapes(self) -> int:
        """The number of escapes that are not final."""
        return sum(each.escapes for each in self.segments[self.final :])

    @property
    def asserted_root(self) -> Digest:
        return self.assertions[-1].end_root if self.assertions else self.final_root

    @property
    def effects(self) -> dict[int, StepResult]:
        """The asserted results that are void or have a transfer and are not final, by step."""
        return {
            step: result
            for each in self.assertions[self.final :]
            for step, result in enumerate(each.assertion.results, self.segments[each.assertion.segment].first_step)
            if has_effect(result)
        }

    @property
    def entries(self) -> State:
        """The keys of the system state."""
        key, effects, remembered = self.rollup.id, self.effects, max(len(self.voids) - VOID_SLOTS, 0)
        counts = self.closed, len(self.assertions), self.final, self._count_steps(self.closed), self.escapes
        history = self.queued_challenges, self.frauds, len(self.voids), remembered and self.voids[remembered - 1][1]
        state: State = {f"progress/{key}": encode((self.final_root, self.asserted_root, *counts, *history))}
        for number, segment in enumerate(self.segments[self.final :], self.final):
            state[f"segment/{key}/{number}"] = segment.to_bytes()
        for number, each in enumerate(self.assertions[self.final :], self.final):
            record = each.assertion.digest, each.block.height, each.end_ms, each.end_root, each.accounts
            state[f"assertion/{key}/{number}"] = encode((*record, each.held_until))
        for count, (item_id, height) in enumerate(self.voids[remembered:], remembered):
            state |= {
                f"void/{key}/{item_id.hex()}": 1,
                f"voids/{key}/{count % VOID_SLOTS}": item_id + height.to_bytes(8),
            }
        state[f"rewards/{key}"] = self.step_fees - self.paid_rewards
        state |= {f"effect/{key}/{step}": encode(result) for step, result in effects.items()}
        state |= {f"sender/{key}/{step}": sender for step, sender in self.senders.items()}
        state |= {f"counted_send/{key}/{step}": to.to_bytes(8) for step, to in self.counted_sends.items()}
        return state | {f"liable/{key}/{account.hex()}": height for account, height in self.liable.items()}

    def _count_steps(self, segments: int) -> int:
        return sum(len(each.signers) for each in self.segments[:segments])

    def refuses(self, is_escape: bool) -> bool:
        """Return whether the rollup has no room for a further bundle (W6)."""
        return self.closed - len(self.assertions) >= MAX_UNASSERTED_SEGMENTS

    def add_step(self, step: Step, signers: int, block: BlockPosition) -> None:
        """W6."""
        if len(self.segments) == self.closed:
            self.segments.append(Segment(self._count_steps(self.closed), block))
        segment = self.segments[-1]
        segment.last_height, segment.chain = block.height, compute_chain([step.digest], segment.chain)
        if step.bundle and (sends := [to for source, to in count_sends(step.bundle) if source == self.rollup.id]):
            self.senders[segment.first_step + len(segment.signers)] = step.bundle.id + sends[0].to_bytes(8)
        segment.escapes += step.bundle is not None and step.bundle.decide_within == 0
        segment.signers.append(signers)
        self.closed += len(segment.signers) == MAX_SEGMENT_STEPS

    def close_if_due(self, block: BlockPosition) -> None:
        """W6."""
        if len(self.assertions) == self.closed < len(self.segments):
            self.closed += block.time_ms >= self.segments[-1].opened.time_ms + SEGMENT_MS

    def make_liable(self, accounts: Sequence[Address], height: Height, heights: int = MAX_DECIDE_WITHIN) -> None:
        """W5."""
        self.liable |= {account: max(self.liable.get(account, 0), height + heights) for account in accounts}

    def list_liable(self, height: Height) -> list[Address]:
        """Return the accounts whose stake the block at this height must not release (W5)."""
        oldest = min((each.opened.height for each in self.segments[self.final :]), default=height)
        return [account for account, last in self.liable.items() if last >= oldest]

    def check_assertion(self, assertion: Assertion) -> str:
        """Return why an assertion is inadmissible, or an empty string (W10)."""
        is_next = (
            self.rollup.security is Security.OPTIMISTIC and assertion.segment == len(self.assertions) < self.closed
        )
        if not is_next or assertion.start_root != self.asserted_root:
            return "STALE"
        if len(assertion.results) != len(self.segments[assertion.segment].signers):
            return "STALE"
        return ""

    def admit_assertion(
        self, assertion: Assertion, accounts: Sequence[Address], block: BlockPosition, end_ms: int
    ) -> None:
        """W10."""
        self.assertions.append(AdmittedAssertion(assertion, block, accounts, end_ms))
        self.make_liable(accounts, block.height)

    def find_target(self, assertion: Assertion) -> AdmittedAssertion | None:
        """Return the record of an assertion that can be challenged (W12)."""
        return next((each for each in self.assertions[self.final :] if each.assertion == assertion), None)

    def drop_assertions(self, segment: int) -> None:
        """W12."""
        del self.assertions[segment:]
        self.frauds += 1

    def is_due(self, window_block: BlockPosition, queue_head: int) -> bool:
        """Return whether the oldest assertion may become final (W11)."""
        if self.final == len(self.assertions):
            return False
        oldest = self.assertions[self.final]
        return oldest.has_window_passed(window_block) and queue_head >= oldest.held_until

    def finalize(self) -> Iterator[tuple[StepResult, list[Address]]]:
        """Make the oldest assertion final, and yield each result with the accounts that certified its YES (W7)."""
        segment, admitted = self.segments[self.final], self.assertions[self.final]
        self.final, self.final_root = self.final + 1, admitted.end_root
        for result, bits in zip(admitted.assertion.results, segment.signers, strict=True):
            if isinstance(result, Void):
                self.voids.append((result.item_id, segment.last_height))
            yield result, [account for seat, account in enumerate(self.rollup.seat_accounts) if bits >> seat & 1]
