"""Cases for the window clock."""

from __future__ import annotations

from dataclasses import replace

from sequencer_spec.execution.layout import MIN_PRICE
from sequencer_spec.execution.meters import get_price
from sequencer_spec.generators.execution.network import ALICE, BOB, CAROL
from sequencer_spec.generators.execution.scenario import Scenario, Suite
from sequencer_spec.generators.execution.security.network import (
    FAULTY,
    SEAT_KEY,
    expect_progress,
    make_challenge,
    make_secured_genesis,
    send_part,
    steal,
    upload,
)
from sequencer_spec.generators.samples import fill
from sequencer_spec.types.uploads import Announcement

WINDOW_CLOCK = Suite(make_secured_genesis)


def _show_halt(s: Scenario) -> None:
    """The window is one millisecond longer than the most that a block can count."""
    steal(s)
    s.advance(interval_ms=60_000)
    s.advance(interval_ms=1)
    expect_progress(s)
    s.advance()
    expect_progress(s, final=1)


WINDOW_CLOCK.case("a halt counts as two seconds", "W11.1 W11.4", challenge_ms=2_001)(_show_halt)
WINDOW_CLOCK.case("a halt counts as two slow blocks", "W11.4", challenge_ms=6_001, idle_ms=3_000)(_show_halt)


def _stop_clock(s: Scenario) -> None:
    while get_price(s.state, 0, "uploads") <= 32 * MIN_PRICE:
        send_part(s, 2, 1, b"x", BOB, expect="UPLOAD_GAP")


@WINDOW_CLOCK.case("expensive uploads stop the window and the deadlines of uploads", "W11.4 W11.5 W16.3")
def _(s: Scenario) -> None:
    steal(s)
    upload(s, Announcement(fill(1)))
    _stop_clock(s)
    s.advance(2, restart=True)
    _stop_clock(s)
    s.advance(25)
    send_part(s, 2_048, 0, bytes(1_024))
    assert s.state.window_clock.cooldown_ms
    assert s.state.uploads.announced
    s.advance(3)
    expect_progress(s)
    s.advance()
    expect_progress(s, final=1)


@WINDOW_CLOCK.case("a challenge whose assertion is dropped leaves the queue at once", "W12.1 W12.5")
def _(s: Scenario) -> None:
    challenge = make_challenge(s, steal(s))
    upload(s, challenge, BOB)
    upload(s, Announcement(fill(1)), SEAT_KEY)
    upload(s, replace(challenge, witness=()), CAROL)
    upload(s, challenge, ALICE)
    s.advance(restart=True)
    expect_progress(s, frauds=1, slashed=FAULTY)
    upload(s, Announcement(fill(2)), ALICE)
    s.advance(17)
