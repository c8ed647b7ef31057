"""Cases for the state that an executor of a geth rollup derives from the log (A38), and for last changes (A49)."""

from __future__ import annotations

from dataclasses import replace

from sequencer_spec.generators.execution.network import ALPHA, BOB, DELTA, EPSILON
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, leg, op, put
from sequencer_spec.generators.execution.wrappers import GETH, REMOTE, make_ethereum_genesis, make_plain_leg, pay, wrap
from sequencer_spec.generators.samples import fill

GETH_BLOCKS = Suite(make_ethereum_genesis, executes=GETH)


def _publish(s: Scenario, nonce: int, gas: int = 50_000) -> None:
    s.bundle(make_plain_leg(pay(GETH, nonce, gas=gas), rollup=GETH))


@GETH_BLOCKS.case("a block takes the items of its second, and is sealed once they are decided", "A38.1 A49.1")
def _(s: Scenario) -> None:
    _publish(s, 0)
    wrap(s, pay(GETH, 1), deps=[fill(1)], expect="DEP:*")
    slow = wrap(s, pay(GETH, 1), expect="NO:geth:*")
    s.advance()
    dep = s.bundle(fail(DELTA), expect="NO:delta:*")
    wrap(s, pay(GETH, 1), deps=[dep], expect="DEP:*")
    _publish(s, 1)
    s.advance(restart=True)
    s.no(dep)
    s.advance()
    s.no(slow, GETH, "REVERT@legs[0]")
    s.advance()
    s.yes(wrap(s, pay(GETH, 2)), GETH)
    s.advance()


@GETH_BLOCKS.case("a verdict within 18 blocks renews the bundles behind it", "A25.3 A25.4")
def _(s: Scenario) -> None:
    bundles = [
        wrap(s, pay(GETH, nonce), pay(REMOTE, 5 + nonce), within=40, expect="NO:*" if nonce < 3 else "PENDING")
        for nonce in range(5)
    ]
    for bundle, blocks, deadline in zip(bundles[:3], (9, 9, 1), (20, 29, 29), strict=True):
        s.advance(blocks)
        s.no(bundle, GETH, "REVERT@legs[0]")
        assert s.state.undecided[0].deadline == deadline


@GETH_BLOCKS.case("a block stops at the first item that exceeds its gas limit", "A38.1")
def _(s: Scenario) -> None:
    waiting = wrap(s, pay(GETH), pay(REMOTE, 5), expect="NO:*")
    for nonce, gas in enumerate((4_000_000, 4_388_609, 3_999_999, 21_000)):
        s.advance()
        _publish(s, nonce, gas)
    s.no(waiting, REMOTE, "NONCE@legs[1]")
    s.advance()
    s.advance()
    s.advance()


@GETH_BLOCKS.case("certified roots replace the blocks that were sealed by their height", "A38.4")
def _(s: Scenario) -> None:
    roots = []
    for nonce in range(4):
        _publish(s, nonce)
        s.advance()
        roots.append(replace(s.own_roots[GETH, nonce + 1], receipt_root=fill(nonce + 1)))
    for attestation in (roots[0], roots[2]):
        s.certify(attestation, f"roots of height {attestation.height}")
        s.advance(restart=True)


@GETH_BLOCKS.case("a commit and a delivery in either direction change a rollup, but an abort does not", "A49.1")
def _(s: Scenario) -> None:
    bundle = s.bundle(leg(DELTA, op("send", ALPHA, "usd", BOB, 5)), leg(ALPHA, op("send", EPSILON, "usd", BOB, 6)))
    s.advance()
    s.yes(bundle)
    s.advance()
    s.no(s.bundle(fail(DELTA), put(EPSILON), expect="NO:delta:*"))
    s.roots(2)
    s.advance()
    s.expected_credits = {2: [5, 6]}


@GETH_BLOCKS.case("a false state root is disputed without the client", "A12.6", is_negative=True)
def _(s: Scenario) -> None:
    s.advance()
    s.certify(replace(s.own_roots[GETH, 1], state_root=fill(1)), "roots of height 1, false state_root")
