"""Cases for development networks and their test controls (A43, A44)."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import encode
from sequencer_spec.ethereum import EvmCondition, Transaction
from sequencer_spec.generators.evm_programs import MARKER_CONTRACT
from sequencer_spec.generators.execution.devnet import bind, make_devnet_genesis, mark, transact
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BOB
from sequencer_spec.generators.execution.scenario import Scenario, Suite, leg, op, put
from sequencer_spec.generators.execution.wrappers import ONE, TWO, pay, wrap
from sequencer_spec.generators.inbox import deposit
from sequencer_spec.generators.samples import fill
from sequencer_spec.types.control import (
    MAX_SECONDS,
    EditAccount,
    IncreaseTime,
    Mine,
    Release,
    RestoreSnapshot,
    SetMining,
    SetTime,
    TakeSnapshot,
)
from sequencer_spec.types.primitives import RollupId

DEVELOPMENT = Suite(make_devnet_genesis, is_development=True)
ADDRESS = b"\xee" * 20


def _control(s: Scenario, control: object, expect: str = "COMMIT") -> None:
    if expect in ("COMMIT", "BUSY", "NO_SNAPSHOT"):
        s.state.has_control = True
    s.bundle(leg(0, op("control"), entries=[encode(control)]), expect=expect)


def _apply(s: Scenario, *controls: object) -> None:
    """Give each control a block."""
    for control in controls:
        _control(s, control)
        s.advance()


def _expect_heads(s: Scenario, *heads: tuple[int, int]) -> None:
    """Check the number and the timestamp of each rollup's latest block."""
    found = tuple((evm.head.number, evm.head.timestamp) for evm in s.state.evms.values())
    assert found == heads, found


def _require_time(rollup: RollupId, least: int) -> EvmCondition:
    return EvmCondition(900 + rollup, 3, least.to_bytes(32))


def _impersonate(sender: bytes, **changes: Any) -> Transaction:
    return replace(pay(ONE, r=int.from_bytes(sender)), **changes)


@DEVELOPMENT.case("an idle rollup seals blocks only at a mining interval", "A43.1")
def _(s: Scenario) -> None:
    s.advance(4)
    _apply(s, SetMining(False, 3), Release())
    _expect_heads(s, (0, 0), (0, 0))
    transact(s, pay(ONE))
    s.advance(restart=True)
    s.advance(4)
    _apply(s, SetMining(True, 0))
    s.advance(4)
    _expect_heads(s, (3, 11), (2, 11))


@DEVELOPMENT.case("blocks and conditions follow the clock, whereas valid_until does not", "A43.2")
def _(s: Scenario) -> None:
    _apply(s, IncreaseTime(5_000))
    transact(s, pay(ONE), _require_time(ONE, 5_003), expect="CONDITION_FAILED")
    transact(s, pay(ONE), _require_time(ONE, 5_002))
    bind(s, pay(ONE), until=2)
    s.advance()
    _apply(s, SetTime(100, False))
    transact(s, pay(ONE, 2), _require_time(ONE, 5_002))
    transact(s, pay(TWO))
    s.advance()
    _expect_heads(s, (2, 5_002), (1, 101))


@DEVELOPMENT.case("an exact time holds until a block is sealed, and the clock ends at 2^40 s", "A43.2")
def _(s: Scenario) -> None:
    _apply(s, SetTime(100, True), IncreaseTime(10))
    s.advance(3, restart=True)
    transact(s, pay(ONE))
    s.advance(2)
    transact(s, pay(TWO))
    s.advance()
    _expect_heads(s, (1, 110), (1, 112))
    _apply(s, IncreaseTime(MAX_SECONDS), Mine(2, 1))
    _expect_heads(s, (3, MAX_SECONDS), (3, MAX_SECONDS))


def _send_without_chain_id(s: Scenario, expect: str) -> None:
    unprotected = replace(pay(ONE), type=0, chain_id=None, priority_fee=pay(ONE).max_fee)
    transact(s, unprotected, expect="WRONG_CHAIN")
    transact(s, unprotected, _require_time(TWO, 0), _require_time(ONE, 0), expect=expect)
    transact(s, unprotected, _require_time(ONE, 0), expect=expect)


@DEVELOPMENT.case("a transaction without a chain id runs on the rollup of its first condition", "A43.3")
def _(s: Scenario) -> None:
    _send_without_chain_id(s, "COMMIT")


@DEVELOPMENT.case("r names the sender, even a contract, if the y parity and s are 0", "A43.4")
def _(s: Scenario) -> None:
    alice = pay(ONE).sender
    transact(s, _impersonate(alice, v=1), expect="MALFORMED")
    transact(s, _impersonate(alice, r=2**160 + int.from_bytes(alice)), expect="MALFORMED")
    transact(s, _impersonate(alice))
    s.advance()
    _apply(s, EditAccount(ONE, MARKER_CONTRACT, (10**18).to_bytes(30)))
    transact(s, _impersonate(MARKER_CONTRACT, nonce=1))


@DEVELOPMENT.case("any other network refuses all of this", "A44.1 A43", is_development=False)
def _(s: Scenario) -> None:
    _control(s, Release(), "UNKNOWN_KIND")
    s.bundle(leg(0, op("control")), expect="UNKNOWN_KIND")
    transact(s, _impersonate(pay(ONE).sender), expect="MALFORMED")
    _send_without_chain_id(s, "WRONG_CHAIN")


@DEVELOPMENT.case("a network with an L1 refuses snapshots, edits and impersonation", "A44.2 A43.4", has_l1=True)
def _(s: Scenario) -> None:
    for control in (TakeSnapshot(1), RestoreSnapshot(1), EditAccount(ONE, ADDRESS), EditAccount(ALPHA, ADDRESS)):
        _control(s, control, "UNKNOWN_KIND")
    transact(s, _impersonate(pay(ONE).sender), expect="MALFORMED")
    _apply(s, Mine(1, 0))
    s.state.has_inbox_item = True
    _control(s, Release(), "BUSY")
    with s.segment():
        s.entry(deposit(ONE, pay(ONE).sender, 10**9), "deposit to alice")
        transact(s, pay(ONE))


@DEVELOPMENT.case("the stateless checks of a control", "A44.3")
def _(s: Scenario) -> None:
    valid = leg(0, op("control"), entries=[encode(Release())])
    s.bundle(valid, put(ALPHA), expect="MALFORMED")
    for changes in ({"entries": ()}, {"entries": valid.entries * 2}, {"operations": (op("control", 1),)}):
        s.bundle(replace(valid, **changes), expect="MALFORMED")
    for control in (
        (0,),
        (9,),
        (8, 0),
        (6, 1),
        (5, 1, 1),
        Mine(0, 0),
        Mine(257, 0),
        Mine(1, MAX_SECONDS + 1),
        IncreaseTime(MAX_SECONDS + 1),
        SetTime(MAX_SECONDS + 1, False),
        SetMining(True, MAX_SECONDS + 1),
        EditAccount(ONE, ADDRESS[1:]),
        EditAccount(ONE, ADDRESS, bytes(32)),
        EditAccount(ONE, ADDRESS, storage=(fill(1), b"\1")),
    ):
        _control(s, control, "MALFORMED")
    for rollup in (0, ALPHA, 99):
        _control(s, EditAccount(rollup, ADDRESS), "UNKNOWN_ROLLUP")
    transact(s, pay(ONE))


@DEVELOPMENT.case("a block has one control, and no Ethereum transaction before or after it", "A44.4")
def _(s: Scenario) -> None:
    s.state.has_control = True
    transact(s, pay(ONE), expect="GAS_FULL")
    _control(s, Mine(1, 0))
    bind(s, pay(ONE), pay(TWO), expect="GAS_FULL")
    wrap(s, pay(TWO), put(ALPHA), expect="NO:evm-b:BUSY@legs[0]")
    _control(s, Release(), "BUSY")
    s.bundle(put(ALPHA))
    s.advance()
    _control(s, TakeSnapshot(2), "BUSY")
    transact(s, pay(ONE, 1), expect="SEQUENCE_GAP")
    transact(s, pay(ONE), expect="GAS_FULL")


@DEVELOPMENT.case("mining seals blocks on every rollup, and the last one is the receipt root", "A44.6")
def _(s: Scenario) -> None:
    _apply(s, Mine(3, 10), Mine(2, 0))
    _expect_heads(s, (5, 22), (5, 22))


@DEVELOPMENT.case("an edit changes the state and its size but seals no block, even without room", "A44", is_full=True)
def _(s: Scenario) -> None:
    _apply(s, EditAccount(ONE, ADDRESS, (5).to_bytes(30), 7, b"\0" * 1_025, (fill(1), (9).to_bytes(32))))
    _apply(s, EditAccount(ONE, ADDRESS, bytes(30), 0, b"", (fill(1), bytes(32))))
    _expect_heads(s, (0, 0), (0, 0))


@DEVELOPMENT.case("restoring a snapshot discards it and the later ones", "A44.5")
def _(s: Scenario) -> None:
    _control(s, RestoreSnapshot(1), "NO_SNAPSHOT")
    _apply(s, TakeSnapshot(1))
    for number in (2, 3):
        bind(s, mark(ONE, number), pay(TWO))
        s.bundle(put(ALPHA, value=number))
        s.advance()
        _apply(s, TakeSnapshot(number), IncreaseTime(100))
    s.advance(restart=True)
    _apply(s, RestoreSnapshot(2))
    _expect_heads(s, (1, 2), (1, 2))
    for number in (0, 2, 3):
        _control(s, RestoreSnapshot(number), "NO_SNAPSHOT")
    _apply(s, Mine(2, 0), RestoreSnapshot(1), TakeSnapshot(4))
    _expect_heads(s, (0, 0), (0, 0))


@DEVELOPMENT.case("snapshots are discarded once they take half of the system's quota", "A44.7", room=5_000)
def _(s: Scenario) -> None:
    _apply(s, TakeSnapshot(1), Mine(1, 0), TakeSnapshot(2))
    assert "development/snapshot/1" in s.state.development
    _apply(s, Mine(1, 0))
    _control(s, RestoreSnapshot(2), "NO_SNAPSHOT")
    s.bundle(leg(0, op("pay", BOB, 1), signer=ALICE))
