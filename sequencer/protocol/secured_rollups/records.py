"""The records of secured rollups in the system state (W6-W8, W10).

progress/<rollup>                 a `Progress`
segment/<rollup>/<number>         a `Segment` that is not final
assertion/<rollup>/<number>       an `AssertionRecord` for such a segment
effect/<rollup>/<step>            the result of such a segment's step, if it is void or has a transfer
void/<rollup>/<hex item id>       1 for a recent final step that was void
liable/<rollup>/<hex account>     the last height at which a segment can open that the account has signed for
upload/<hex account>              an `Upload`
"""

import enum
from collections.abc import Iterator
from typing import Annotated

from msgspec import Meta

from sequencer.protocol.chain.kinds import MAX_EXECUTORS
from sequencer.protocol.codec import U64, WireStruct, decode
from sequencer.protocol.items.extensions.steps import MAX_SEGMENT_STEPS
from sequencer.protocol.primitives import Address, Digest, Height, ReadState, RollupId

PROGRESS_PREFIX = "progress/"
SEGMENT_PREFIX = "segment/"
SIGNER_BYTES = MAX_EXECUTORS // 8


class Progress(WireStruct, frozen=True):
    """How far a rollup's steps have come. Segments are numbered from 0, and `final <= asserted <= closed`."""

    final_root: Digest
    """The state root after the last final segment."""
    asserted_root: Digest
    """The root from which the next assertion must start."""
    closed: U64 = 0
    """The number of closed segments, which is also the number of the open one."""
    asserted: U64 = 0
    final: U64 = 0
    closed_steps: U64 = 0
    """The number of steps in the closed segments."""
    escapes: U64 = 0
    """The number of escapes among the steps that are not final."""
    queued_challenges: U64 = 0
    """The challenges that await their replay."""
    frauds: U64 = 0
    """The number of challenges that have succeeded."""
    voids: U64 = 0
    """The number of final steps that were void."""
    forgotten_height: Height = 0
    """The `void/` entries of the steps up to this height may have been removed."""


class Segment(WireStruct, frozen=True):
    """Consecutive steps of one rollup."""

    first_step: U64
    opened_height: Height
    opened_ms: U64
    last_height: Height
    """The height at which the latest step committed."""
    chain: Digest
    """The hash chain over the steps."""
    signers: Annotated[bytes, Meta(max_length=SIGNER_BYTES * MAX_SEGMENT_STEPS)]
    """For each step, two big-endian bytes whose bit i is set if seat i signed its YES."""
    escapes: U64 = 0
    """The number of escapes among the steps."""

    @property
    def steps(self) -> range:
        """The numbers of the steps."""
        return range(self.first_step, self.first_step + len(self.signers) // SIGNER_BYTES)

    def iterate_signers(self, step: int) -> Iterator[int]:
        """Yield the seats that certified a step. An escape and a delivery have none."""
        offset = SIGNER_BYTES * (step - self.first_step)
        bits = int.from_bytes(self.signers[offset : offset + SIGNER_BYTES])
        return (seat for seat in range(MAX_EXECUTORS) if bits >> seat & 1)


class AssertionRecord(WireStruct, frozen=True):
    """What validators keep of an admitted assertion."""

    digest: Digest
    height: Height
    """The block that admitted it."""
    end_ms: U64
    """The time on the window clock at which its window ends."""
    end_root: Digest
    accounts: Annotated[tuple[Address, ...], Meta(max_length=MAX_EXECUTORS)]
    """The accounts that lose their stake if the assertion is false."""
    held_until: U64 = 0
    """The position in the queue of uploads after the last challenge that arrived within the window."""


class Upload(WireStruct, frozen=True):
    """An account's upload in progress. The keys `upload/<hex account>/<index>` hold its bytes, 1,024 each."""

    size: U64
    received: U64
    height: Height
    """The block of the first part."""
    deposit: U64
    """The fee units that it holds. An upgrade may have changed `upload_deposit` since."""

    @property
    def is_complete(self) -> bool:
        return self.received == self.size


class StepStatus(str, enum.Enum):
    """Whether an item that has committed on a secured rollup is final, void or not yet either (W7)."""

    PROVISIONAL = "provisional"
    """Only executors vouch for its result so far."""
    FINAL = "final"
    """It has run, and its transfer has been released."""
    VOID = "void"
    """It has had no effect on this rollup, although it committed."""


def make_progress_key(rollup: RollupId) -> str:
    """Return the key of a rollup's `Progress`."""
    return f"{PROGRESS_PREFIX}{rollup}"


def make_segment_key(rollup: RollupId, number: int) -> str:
    """Return the key of a `Segment`."""
    return f"{SEGMENT_PREFIX}{rollup}/{number}"


def make_assertion_key(rollup: RollupId, number: int) -> str:
    """Return the key of the `AssertionRecord` of a segment."""
    return f"assertion/{rollup}/{number}"


def make_effect_key(rollup: RollupId, step: int) -> str:
    """Return the key of a step's result."""
    return f"effect/{rollup}/{step}"


def make_void_key(rollup: RollupId, item_id: Digest) -> str:
    """Return the key of the mark of a void step."""
    return f"void/{rollup}/{item_id.hex()}"


def make_liability_key(rollup: RollupId, account: Address) -> str:
    """Return the key of the height up to which an account is liable."""
    return f"liable/{rollup}/{account.hex()}"


def make_upload_key(account: Address) -> str:
    """Return the key of an account's `Upload`."""
    return f"upload/{account.hex()}"


def read_progress(read: ReadState, rollup: RollupId) -> Progress:
    """Return the record of a secured rollup, which exists from its start on."""
    value = read(make_progress_key(rollup))
    assert isinstance(value, bytes)
    return decode(value, Progress, "progress")


def read_segment(read: ReadState, rollup: RollupId, number: int) -> Segment | None:
    """Return a segment unless it is final or has no step yet."""
    value = read(make_segment_key(rollup, number))
    if not isinstance(value, bytes):
        return None
    return decode(value, Segment, "segment")


def read_assertion(read: ReadState, rollup: RollupId, number: int) -> AssertionRecord | None:
    """Return the assertion on a segment while it is open to challenges, and None otherwise."""
    value = read(make_assertion_key(rollup, number))
    if not isinstance(value, bytes):
        return None
    return decode(value, AssertionRecord, "assertion")


def read_upload(read: ReadState, account: Address) -> Upload | None:
    """Return an account's upload while its deposit is held, and None otherwise."""
    value = read(make_upload_key(account))
    if not isinstance(value, bytes):
        return None
    return decode(value, Upload, "upload")


def read_final_height(read: ReadState, rollup: RollupId, height: Height) -> Height:
    """Return the greatest height up to which all steps of the rollup are final, in the state after `height`."""
    oldest = read_segment(read, rollup, read_progress(read, rollup).final)
    return height if oldest is None else oldest.opened_height - 1


def read_step_status(read: ReadState, rollup: RollupId, item_id: Digest, decided_height: Height) -> StepStatus | None:
    """Return the standing of an item that committed at `decided_height`, or None if the state no longer tells."""
    if read(make_void_key(rollup, item_id)):
        return StepStatus.VOID
    if decided_height > read_final_height(read, rollup, decided_height):
        return StepStatus.PROVISIONAL
    if decided_height > read_progress(read, rollup).forgotten_height:
        return StepStatus.FINAL
    return None


def is_liable(read: ReadState, rollup: RollupId, account: Address, height: Height) -> bool:
    """Return whether something that the account has signed may not be final in the block at `height` (W5)."""
    last = int(read(make_liability_key(rollup, account)) or 0)
    return last > 0 and last > read_final_height(read, rollup, height - 1)
