"""Cases for the execution of closing blocks and of the blocks that follow them."""

from __future__ import annotations

from sequencer_spec.generators.execution.network import ALPHA
from sequencer_spec.generators.execution.scenario import Scenario, Suite, put

EPOCHS = Suite(epoch_ms=3_000)
"""Every third block is a closing one."""


@EPOCHS.case("the closing block records the next start and the committee after the next", "E1.1 E1.3 E1.4 E5.12")
def _(s: Scenario) -> None:
    s.advance(2)
    s.bundle(put(ALPHA))
    s.advance(restart=True)


@EPOCHS.case("the records of earlier epochs are deleted", "E1.1 E1.2 E1.3", epoch_ms=1_000)
def _(s: Scenario) -> None:
    for height in range(2, 7):
        s.advance(restart=height == 5)


@EPOCHS.case("the closing time counts from the previous closing block", "E1.4", epoch_ms=1_500)
def _(s: Scenario) -> None:
    for _ in range(3):
        s.advance()


@EPOCHS.case("a sequence number stays used in the next epoch", "E5.14")
def _(s: Scenario) -> None:
    bundle = s.bundle(put(ALPHA))
    s.advance(3)
    s.repeat(bundle, expect="SEQUENCE_USED")


@EPOCHS.case("a pending bundle commits in a later epoch", "E5.14", has_executors=True)
def _(s: Scenario) -> None:
    bundle = s.hold(at=5)
    s.advance(3, restart=True)
    s.advance()
    s.yes(bundle)


@EPOCHS.case("a pending bundle keeps its deadline across epochs", "E5.14", has_executors=True)
def _(s: Scenario) -> None:
    s.hold(within=6, expect="TIMEOUT:delta", at=7)
    s.advance(6)
