"""Cases for the state that an executor of a geth rollup derives from the log (A38), and for last changes (A49)."""

from dataclasses import replace

from sequencer_spec.generators.execution.network import DELTA
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail
from sequencer_spec.generators.execution.wrappers import GETH, REMOTE, make_ethereum_genesis, make_plain_leg, pay, wrap
from sequencer_spec.generators.samples import fill

GETH_BLOCKS = Suite(make_ethereum_genesis, executes=GETH, has_geth=True)


def _publish(scenario: Scenario, nonce: int, gas: int = 50_000) -> None:
    """Add a plain wrapper with one payment."""
    scenario.bundle(make_plain_leg(pay(GETH, nonce, gas=gas), rollup=GETH), no_verdict=True)


@GETH_BLOCKS.case("a plain wrapper with one payment commits", "A38")
def _(scenario: Scenario) -> None:
    _publish(scenario, nonce=0)
    scenario.advance()


@GETH_BLOCKS.case("a block takes the items of its second, and is sealed once they are decided", "A38.1 A49b.1")
def _(scenario: Scenario) -> None:
    _publish(scenario, nonce=0)
    wrap(scenario, pay(GETH, nonce=1), deps=[fill(1)], expect="DEP:*")
    slow = wrap(scenario, pay(GETH, nonce=1), expect="NO:geth:*")
    scenario.advance()
    dep = scenario.bundle(fail(DELTA), expect="NO:delta:*")
    wrap(scenario, pay(GETH, nonce=1), deps=[dep], expect="DEP:*")
    _publish(scenario, nonce=1)
    scenario.advance(restart=True)
    scenario.no(dep)
    scenario.advance()
    scenario.no(slow, GETH, "REVERT@legs[0]")
    scenario.advance()
    prompt = wrap(scenario, pay(GETH, nonce=2))
    scenario.yes(prompt, GETH)
    scenario.advance()


@GETH_BLOCKS.case("keys are free for 18 blocks", "A25e.1")
def _(scenario: Scenario) -> None:
    for nonce, blocks in enumerate((18, 19)):
        bundle = wrap(scenario, pay(GETH, nonce), pay(REMOTE, 5 + nonce), expect="NO:*")
        entry = scenario.state.undecided[-1]
        paid = entry.fee
        scenario.advance(blocks)
        _publish(scenario, nonce)  # This is the bystander.
        scenario.no(bundle, GETH, "REVERT@legs[0]")
        assert (entry.fee > paid) == (blocks == 19)


@GETH_BLOCKS.case("a block stops at the first item that exceeds its gas limit", "A38.1")
def _(scenario: Scenario) -> None:
    waiting = wrap(scenario, pay(GETH), pay(REMOTE, nonce=5), expect="NO:*")
    # A block holds two seconds of gas, which is 2 * 2^22 = 8,388,608. The first two of these items exceed that by one,
    # and the second and third fill a block exactly.
    for nonce, gas in enumerate((4_000_000, 4_388_609, 3_999_999, 21_000)):
        scenario.advance()
        _publish(scenario, nonce, gas)
    scenario.no(waiting, REMOTE, "NONCE@legs[1]")
    for _ in range(3):
        scenario.advance()


@GETH_BLOCKS.case("certified roots replace the blocks that were sealed by their height", "A38c.2")
def _(scenario: Scenario) -> None:
    for nonce in range(4):
        _publish(scenario, nonce)
        scenario.advance()
    for height in (1, 3):
        roots = replace(scenario.own_roots[GETH, height], receipt_root=fill(height))
        scenario.certify(roots, f"roots of height {height}")
        scenario.advance(restart=True)


@GETH_BLOCKS.case("a false state root is disputed without the client", "A12b.2", is_negative=True)
def _(scenario: Scenario) -> None:
    scenario.advance()
    scenario.certify(replace(scenario.own_roots[GETH, 1], state_root=fill(1)), "roots of height 1, false state_root")
