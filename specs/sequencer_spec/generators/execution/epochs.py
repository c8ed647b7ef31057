"""Cases for the execution of closing blocks and of the blocks that follow them."""

from dataclasses import replace
from typing import Any

from sequencer_spec.generators.execution.network import ALPHA, make_genesis
from sequencer_spec.generators.execution.scenario import Scenario, Suite, put
from sequencer_spec.generators.samples import list_validators
from sequencer_spec.types.genesis import Genesis

EPOCHS = Suite(epoch_ms=3_000)
"""Every third block is a closing one."""
_POWERS = (4, 9, 1, 6)


def _make_unequal_network(**options: Any) -> Genesis:
    return replace(make_genesis(**options), validators=list_validators(*_POWERS))


@EPOCHS.case("an epoch without items closes", "E1b.2")
def _(scenario: Scenario) -> None:
    scenario.advance(2)


@EPOCHS.case("the closing block records the next start and the committee after the next", "E1.1 E1b.1 E1b.2 E5c.1")
def _(scenario: Scenario) -> None:
    scenario.advance(2)
    scenario.bundle(put(ALPHA))
    scenario.advance(restart=True)


@EPOCHS.case("the records of earlier epochs are deleted", "E1.1 E1.2 E1b.1", epoch_ms=1_000)
def _(scenario: Scenario) -> None:
    for _ in range(3):
        scenario.advance()
    scenario.advance(restart=True)
    scenario.advance()


@EPOCHS.case("the closing time counts from the previous closing block", "E1b.2", epoch_ms=1_500)
def _(scenario: Scenario) -> None:
    for _ in range(3):
        scenario.advance()


@EPOCHS.case("a sequence number stays used in the next epoch", "E5d.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(put(ALPHA))
    scenario.advance(3)
    scenario.repeat(bundle, expect="SEQUENCE_USED")


@EPOCHS.case("a pending bundle commits in a later epoch", "E5d.1", has_executors=True)
def _(scenario: Scenario) -> None:
    bundle = scenario.hold(at=5)
    scenario.advance(3, restart=True)
    scenario.advance()
    scenario.yes(bundle)


@EPOCHS.case("a pending bundle keeps its used ticks across epochs", "E5d.1 A25.1", has_executors=True)
def _(scenario: Scenario) -> None:
    bundle = scenario.hold(expect="TIMEOUT:delta", at=30)
    scenario.bundle(put(ALPHA))
    scenario.advance_to_timeout(bundle)


@EPOCHS.case("a core network keeps the order and the powers of its validators", "N4.1", make=_make_unequal_network)
def _(scenario: Scenario) -> None:
    scenario.advance(2)
    scenario.advance(3, restart=True)
    assert list(scenario.list_elected().values()) == list(_POWERS)


@EPOCHS.case(
    "a core network keeps a validator that misses all its views", "N4.1", make=_make_unequal_network, jail_min_views=1
)
def _(scenario: Scenario) -> None:
    scenario.advance_without("v0", blocks=17)
    assert list(scenario.list_elected().values()) == list(_POWERS)
