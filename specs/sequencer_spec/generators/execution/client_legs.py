"""Cases for the legs, the gas and the blocks of client rollups (A38, A58)."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import decode
from sequencer_spec.execution.client_blocks import Cursor
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BOB
from sequencer_spec.generators.execution.scenario import WRITE, Scenario, Suite, fail, leg, op, put, ref
from sequencer_spec.generators.execution.wrappers import GETH, ONE, make_ethereum_genesis, make_plain_leg, pay, wrap
from sequencer_spec.generators.samples import fill, list_executors
from sequencer_spec.types.bundle import HeightWindow, Leg
from sequencer_spec.types.genesis import CLIENT_VM, DATA_VM, Genesis, Rollup, RollupKind
from sequencer_spec.types.inbox import MAX_FORCED_GAS
from sequencer_spec.types.primitives import RollupId

LEDGER = 12
OTHER_LEDGER = 13
_WRITE = replace(put(ALPHA), access=(("kv/a", WRITE),))


def make_client_rollup(rollup: RollupId, name: str) -> Rollup:
    """Return a client rollup with one executor and the lowest gas rate."""
    executors = list_executors(f"{name}-", 1)
    return Rollup(rollup, name, CLIENT_VM, RollupKind.EXTERNAL, (), executors, gas_per_second=4_000_000)


def execute(
    gas: int = 21_000, rollup: RollupId = LEDGER, signer: bytes = ALICE, entries: Sequence[bytes] = (b"payment",)
) -> Leg:
    """Return a client leg."""
    return leg(rollup, op("execute", gas), signer=signer, entries=entries)


def _make_genesis(**options: Any) -> Genesis:
    genesis = make_ethereum_genesis(**options)
    added = make_client_rollup(LEDGER, "ledger"), make_client_rollup(OTHER_LEDGER, "other")
    return replace(genesis, rollups=(*genesis.rollups, *added))


def _read_cursor(s: Scenario) -> Cursor:
    cursor: Cursor = decode(bytes(s.state.base[LEDGER]["client/cursor"]), Cursor)
    return cursor


CLIENT_LEGS = Suite(_make_genesis, executes=LEDGER)


@CLIENT_LEGS.case("a client leg has only transactions and their declared gas", "A58.1")
def _(s: Scenario) -> None:
    valid = execute()
    for malformed in (
        put(LEDGER),
        execute(entries=[]),
        replace(valid, operations=()),
        replace(valid, operations=valid.operations * 2),
        replace(valid, operations=(op("transact", 21_000),)),
        replace(valid, operations=(op("execute", "21000"),)),
        replace(valid, operations=(op("execute", 21_000, 1),)),
        replace(valid, conditions=(HeightWindow(0, 99),)),
        replace(valid, access=()),
    ):
        s.bundle(malformed, expect="MALFORMED")
    s.bundle(valid)


@CLIENT_LEGS.case("each entry needs its gas, and all client legs together have a limit", "A58.1")
def _(s: Scenario) -> None:
    entries = [b"short", bytes(5_251)]
    s.bundle(execute(42_003, entries=entries), expect="MALFORMED")
    s.bundle(execute(42_004, entries=entries))
    s.bundle(execute(8_000_001), expect="OVERSIZE")
    s.bundle(execute(4_000_000), execute(4_000_001, OTHER_LEDGER), within=20, expect="OVERSIZE")
    s.bundle(execute(4_000_000), execute(4_000_000, OTHER_LEDGER), within=20, expect="PENDING")


@CLIENT_LEGS.case("other rollups take no client legs, and the first invalid leg gives the reason", "A58.1")
def _(s: Scenario) -> None:
    data = next(rollup.id for rollup in s.genesis.rollups if rollup.vm == DATA_VM)
    for rollup in (ALPHA, data, ONE, GETH, 0):
        s.bundle(execute(rollup=rollup), expect="UNKNOWN_ROLLUP")
    s.bundle(execute(rollup=ALPHA), execute(0), within=20, expect="UNKNOWN_ROLLUP")
    s.bundle(execute(0), execute(8_000_001), within=20, expect="MALFORMED")
    s.bundle(execute(8_000_001), execute(0), within=20, expect="OVERSIZE")


@CLIENT_LEGS.case("a client leg has no outputs, and its rollup receives no transfers", "A58")
def _(s: Scenario) -> None:
    s.bundle(execute(), put(ALPHA, value=ref(0, "value")), within=20, expect="BAD_REFERENCE")
    s.bundle(leg(ALPHA, op("send", LEDGER, "usd", BOB, 5)), expect="NO:alpha:*")


@CLIENT_LEGS.case("only a single client leg of the payer without dependencies is plain", "A58.4")
def _(s: Scenario) -> None:
    plain = s.bundle(execute(), at=1)
    s.bundle(execute(signer=BOB), expect="BAD_DECIDE_WITHIN")
    s.bundle(execute(), deps=[plain], expect="BAD_DECIDE_WITHIN")
    s.bundle(execute(), execute(), expect="BAD_DECIDE_WITHIN")
    s.bundle(execute(), _WRITE, expect="BAD_DECIDE_WITHIN")
    s.bundle(execute(), make_plain_leg(pay(GETH), rollup=GETH), expect="MALFORMED")
    s.bundle(make_plain_leg(pay(GETH), rollup=GETH), execute(), expect="MALFORMED")
    s.bundle(execute(), within=20, expect="PENDING")


@CLIENT_LEGS.case("a plain bundle waits for its ancestors, takes no verdict and ignores a suspension", "A58.4")
def _(s: Scenario) -> None:
    s.bundle(execute(), within=6, expect="TIMEOUT:ledger")
    plain = s.bundle(execute())
    s.no(plain, LEDGER, "REVERT@legs[0]", expect="STALE")
    s.advance(8)
    s.bundle(execute(), within=20, expect="SUSPENDED:ledger")
    s.bundle(execute(), at=9)


@CLIENT_LEGS.case("a bundle needs the YES of every rollup, and pays for its gas in any case", "A58.2")
def _(s: Scenario) -> None:
    legs = execute(803_999), _WRITE, execute(28_000, OTHER_LEDGER, BOB)
    for reason, expect in (("", "COMMIT"), ("BAD_BINDING@legs[2]", "NO:other:*")):
        bundle = s.bundle(*legs, within=20, expect=expect)
        s.advance()
        s.yes(bundle, LEDGER)
        s.no(bundle, OTHER_LEDGER, reason)
    s.bundle(execute(800_000), replace(fail(ALPHA), access=()), within=20, expect="NO:alpha:*")


@CLIENT_LEGS.case("a wrapper may have client legs, whose gas has a separate limit", "A58.1 A58.2")
def _(s: Scenario) -> None:
    s.yes(wrap(s, pay(ONE), execute(rollup=OTHER_LEDGER), within=20), OTHER_LEDGER)
    bundle = wrap(s, execute(8_000_000), pay(GETH), within=20)
    s.advance()
    s.yes(bundle, GETH)
    s.yes(bundle, LEDGER)


@CLIENT_LEGS.case("each client rollup has its own gas budget", "A58.3")
def _(s: Scenario) -> None:
    s.bundle(execute(6_000_000))
    refused = s.bundle(execute(3_000_000), nonce_key=1, expect="GAS_FULL")
    s.bundle(execute(3_000_000, OTHER_LEDGER))
    s.advance()
    s.repeat(refused)


@CLIENT_LEGS.case("a forced client leg ignores the budget, but its gas is limited", "A58.3 B8", has_l1=True)
def _(s: Scenario) -> None:
    with s.inbox_range():
        s.bundle(execute(MAX_FORCED_GAS + 1), expect="OVERSIZE")
        s.bundle(execute(MAX_FORCED_GAS))
    s.advance(2)
    s.bundle(execute(8_000_000))
    s.advance(interval_ms=1)
    with s.inbox_range():
        s.bundle(execute(MAX_FORCED_GAS))


@CLIENT_LEGS.case("the clock of a client rollup counts milliseconds", "A38.1 A38.4")
def _(s: Scenario) -> None:
    for _ in range(3):
        s.bundle(execute())
        s.advance(interval_ms=1)
    assert _read_cursor(s).sealed == 2
    s.certify(replace(s.own_roots[LEDGER, 2], receipt_root=fill(1)), "roots of height 2")
    s.advance(restart=True)
    assert _read_cursor(s).certified == 1


@CLIENT_LEGS.case("later items wait for the open block, and then fill blocks up to their capacity", "A38.1")
def _(s: Scenario) -> None:
    first = s.bundle(execute(), within=20, expect="NO:ledger:*")
    for gas in (4_000_000, 4_000_000, 21_000):
        s.advance()
        s.bundle(execute(gas))
    assert _read_cursor(s).last_taken == 1
    s.no(first, LEDGER, "OUT_OF_GAS@legs[0]")
    s.advance()
    assert _read_cursor(s).last_taken == 3
