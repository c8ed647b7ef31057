"""Cases for the window clock."""

from dataclasses import replace

from sequencer_spec.execution.layout import MIN_PRICE
from sequencer_spec.execution.meters import get_price
from sequencer_spec.generators.execution.network import ALICE, BOB, CAROL
from sequencer_spec.generators.execution.scenario import Scenario, Suite
from sequencer_spec.generators.execution.secured_rollups.network import (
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
from sequencer_spec.types.primitives import SYSTEM_NAMESPACE
from sequencer_spec.types.uploads import Announcement

WINDOW_CLOCK = Suite(make_secured_genesis)


def _show_halt(scenario: Scenario) -> None:
    """Halt for a minute, and check that one millisecond of the window remains."""
    steal(scenario)
    scenario.advance(interval_ms=60_000)
    scenario.advance(interval_ms=1)
    expect_progress(scenario, final=0)
    scenario.advance()
    expect_progress(scenario, final=1)


@WINDOW_CLOCK.case("a halt counts as two seconds", "W11.1 W11.4", challenge_ms=2_001)
def _(scenario: Scenario) -> None:
    _show_halt(scenario)


@WINDOW_CLOCK.case("a halt counts as two slow blocks", "W11.4", challenge_ms=6_001, idle_ms=3_000)
def _(scenario: Scenario) -> None:
    _show_halt(scenario)


def _stop_clock(scenario: Scenario) -> None:
    """Send useless parts until uploads are so expensive that the window clock stops."""
    while get_price(scenario.state, SYSTEM_NAMESPACE, "uploads") <= 32 * MIN_PRICE:
        send_part(scenario, size=2, offset=1, part=b"x", payer=BOB, expect="UPLOAD_GAP")


@WINDOW_CLOCK.case("expensive uploads stop the window and the deadlines of uploads", "W11.4 W11.5 W16.3")
def _(scenario: Scenario) -> None:
    steal(scenario)
    upload(scenario, Announcement(fill(1)))
    _stop_clock(scenario)
    scenario.advance(2, restart=True)
    _stop_clock(scenario)
    scenario.advance(25)
    send_part(scenario, size=2_048, offset=0, part=bytes(1_024))
    assert scenario.state.window_clock.cooldown_ms
    assert scenario.state.uploads.announced
    scenario.advance(3)
    expect_progress(scenario, final=0)
    scenario.advance()
    expect_progress(scenario, final=1)


@WINDOW_CLOCK.case("a challenge whose assertion is dropped leaves the queue at once", "W12.1 W12.5")
def _(scenario: Scenario) -> None:
    lie = steal(scenario)
    challenge = make_challenge(scenario, lie)
    upload(scenario, challenge, payer=BOB)
    upload(scenario, Announcement(fill(1)), payer=SEAT_KEY)
    upload(scenario, replace(challenge, witness=()), payer=CAROL)
    upload(scenario, challenge, payer=ALICE)
    scenario.advance(restart=True)
    expect_progress(scenario, frauds=1, slashed=FAULTY)
    upload(scenario, Announcement(fill(2)), payer=ALICE)
    scenario.advance(17)
