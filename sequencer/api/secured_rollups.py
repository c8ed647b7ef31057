"""The result of `seq_getSecurity`, which describes how far the steps of secured rollups have come (W6, W7, W11)."""

from typing import Literal

from msgspec import Struct

from sequencer.api.encoding import Hex32
from sequencer.protocol.chain.kinds import Security
from sequencer.protocol.display import readable

MAX_LISTED_WINDOWS = 16


class WindowInfo(Struct, frozen=True):
    """An assertion that can still be challenged."""

    segment: int
    steps: int
    asserted_height: int
    remaining_ms: int
    """How much further the window clock must advance before it can become final."""
    accounts: tuple[Hex32, ...]
    """The accounts that lose their stake if the assertion is false."""


class WindowClockInfo(Struct, frozen=True):
    """The clock that all challenge windows share. It advances only while a challenge can get through."""

    state: Literal["running", "expensive", "cooldown"]
    """The clock is stopped while uploads are expensive, and during a cooldown of about ten seconds afterwards."""
    delay_ms: int
    """All the block time that it has not counted, because of prices or halts."""
    upload_price: int
    """As a multiple of the lowest fee."""
    max_upload_price: int
    """The highest price at which it runs."""


@readable()
class SecurityInfo(Struct, frozen=True):
    """A secured rollup after the node's latest executed block."""

    name: str
    security: Security
    provisional_height: int
    """The height of the latest step that is not final, or `final_height` if there is none."""
    final_height: int
    """All steps that committed up to this height are final."""
    final_root: Hex32
    provisional_steps: int
    final_steps: int
    void_steps: int
    """The final steps that had no effect."""
    unasserted_segments: int
    """The closed segments that have neither an assertion nor a proof."""
    open_windows: int
    windows: tuple[WindowInfo, ...]
    """The oldest 16 of them."""
    window_clock: WindowClockInfo
    queued_challenges: int
    """Nothing becomes final until these have been replayed."""
    proven_frauds: int
    unbonded_seats: tuple[str, ...]
    """The executors whose signatures do not count, because they have been slashed or have unbonded."""
