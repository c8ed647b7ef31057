"""Cases for the legs, the gas and the blocks of client rollups (A38, A58)."""

from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from sequencer_spec.encoding import decode
from sequencer_spec.execution.client_blocks import Cursor
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BOB, FEED, make_genesis
from sequencer_spec.generators.execution.scenario import Scenario, Suite, fail, leg, make_early, op, put, ref
from sequencer_spec.generators.execution.wrappers import (
    DECLARED_PUT,
    GETH,
    ONE,
    make_ethereum_genesis,
    make_plain_leg,
    pay,
    wrap,
)
from sequencer_spec.generators.samples import fill, list_executors
from sequencer_spec.types.bundle import HeightWindow, Leg
from sequencer_spec.types.genesis import CLIENT_VM, Genesis, Rollup, RollupKind
from sequencer_spec.types.inbox import MAX_FORCED_GAS
from sequencer_spec.types.primitives import SYSTEM_NAMESPACE, RollupId

LEDGER = 12
OTHER_LEDGER = 13


def make_client_rollup(rollup: RollupId, name: str) -> Rollup:
    """Return a client rollup with one executor and the lowest gas rate."""
    executors = list_executors(f"{name}-", 1)
    return Rollup(rollup, name, CLIENT_VM, RollupKind.EXTERNAL, (), executors, gas_per_second=4_000_000)


def execute(
    gas: int = 21_000, rollup: RollupId = LEDGER, signer: bytes = ALICE, entries: Sequence[bytes] = (b"payment",)
) -> Leg:
    """Return a client leg."""
    return leg(rollup, op("execute", gas), signer=signer, entries=entries)


def _make_genesis(has_geth: bool = False, **options: Any) -> Genesis:
    genesis = (
        make_ethereum_genesis(has_geth=True, **options) if has_geth else make_genesis(has_executors=True, **options)
    )
    added = make_client_rollup(LEDGER, "ledger"), make_client_rollup(OTHER_LEDGER, "other")
    return replace(genesis, rollups=(*genesis.rollups, *added))


def _read_cursor(scenario: Scenario) -> Cursor:
    cursor: Cursor = decode(bytes(scenario.state.base[LEDGER]["client/cursor"]), Cursor)
    return cursor


CLIENT_LEGS = Suite(_make_genesis, executes=LEDGER)


@CLIENT_LEGS.case("a bundle of one client leg commits", "A58.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(execute(), no_verdict=True)


@CLIENT_LEGS.case("a client leg has only transactions and their declared gas", "A58.1")
def _(scenario: Scenario) -> None:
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
        scenario.bundle(malformed, no_verdict=True, expect="MALFORMED")
    scenario.bundle(valid, no_verdict=True)


@CLIENT_LEGS.case("each entry needs its gas, and all client legs together have a limit", "A58.1")
def _(scenario: Scenario) -> None:
    # An entry needs 4 gas per byte but at least 21,000, so 5,251 bytes is the shortest length that needs more.
    entries = [b"short", bytes(5_251)]
    entry_gas = 21_000 + 4 * 5_251
    scenario.bundle(execute(entry_gas - 1, entries=entries), no_verdict=True, expect="MALFORMED")
    scenario.bundle(execute(entry_gas, entries=entries), no_verdict=True)
    scenario.bundle(execute(gas=8_000_001), no_verdict=True, expect="OVERSIZE")
    scenario.bundle(execute(gas=4_000_000), execute(gas=4_000_001, rollup=OTHER_LEDGER), expect="OVERSIZE")
    scenario.bundle(execute(gas=4_000_000), execute(gas=4_000_000, rollup=OTHER_LEDGER), expect="PENDING")


@CLIENT_LEGS.case(
    "other rollups take no client legs, and the first invalid leg gives the reason", "A58.1", has_geth=True
)
def _(scenario: Scenario) -> None:
    for rollup in (ALPHA, FEED, ONE, GETH, SYSTEM_NAMESPACE):
        scenario.bundle(execute(rollup=rollup), no_verdict=True, expect="UNKNOWN_ROLLUP")
    malformed = execute(gas=0)
    oversize = execute(gas=8_000_001)
    scenario.bundle(execute(rollup=ALPHA), malformed, expect="UNKNOWN_ROLLUP")
    scenario.bundle(malformed, oversize, expect="MALFORMED")
    scenario.bundle(oversize, malformed, expect="OVERSIZE")


@CLIENT_LEGS.case("a client leg has no outputs, and its rollup receives no transfers", "A58")
def _(scenario: Scenario) -> None:
    scenario.bundle(execute(), put(ALPHA, value=ref(0, "value")), expect="BAD_REFERENCE")
    scenario.bundle(leg(ALPHA, op("send", LEDGER, "usd", BOB, 5)), expect="NO:alpha:*")


@CLIENT_LEGS.case("only a single client leg of the payer without dependencies is plain", "A58.4")
def _(scenario: Scenario) -> None:
    plain = scenario.bundle(execute(), no_verdict=True, at=1)
    scenario.bundle(execute(signer=BOB), no_verdict=True, expect="MALFORMED")
    scenario.bundle(execute(), no_verdict=True, deps=[plain], expect="MALFORMED")
    scenario.bundle(execute(), execute(), no_verdict=True, expect="MALFORMED")
    scenario.bundle(execute(), DECLARED_PUT, no_verdict=True, expect="MALFORMED")
    scenario.bundle(execute(), expect="PENDING")


@CLIENT_LEGS.case("a client leg cannot join a plain wrapper", "A58.4", has_geth=True)
def _(scenario: Scenario) -> None:
    geth_leg = make_plain_leg(pay(GETH), rollup=GETH)
    scenario.bundle(execute(), geth_leg, no_verdict=True, expect="MALFORMED")
    scenario.bundle(geth_leg, execute(), no_verdict=True, expect="MALFORMED")


@CLIENT_LEGS.case("a plain bundle waits for its ancestors, takes no verdict and ignores a suspension", "A58.4 A21.3")
def _(scenario: Scenario) -> None:
    ancestor = scenario.bundle(execute(), expect="TIMEOUT:ledger")
    plain = scenario.bundle(execute(), no_verdict=True, at=60)
    scenario.no(plain, LEDGER, "REVERT@legs[0]", expect="STALE")
    scenario.advance_to_timeout(ancestor)
    scenario.advance()
    scenario.bundle(execute(), expect="SUSPENDED:ledger")
    scenario.bundle(execute(), no_verdict=True, at=61)


@CLIENT_LEGS.case("a plain bundle that is a dep makes its ancestor use ticks", "A58.4 A25.1")
def _(scenario: Scenario) -> None:
    ancestor = scenario.bundle(execute(), expect="TIMEOUT:ledger", at=30)
    plain = scenario.bundle(execute(), no_verdict=True, at=30)
    scenario.bundle(put(ALPHA), deps=[plain], at=30)
    scenario.advance_to_timeout(ancestor)


@CLIENT_LEGS.case("a bundle needs the YES of every rollup, and pays for its gas in any case", "A58.2")
def _(scenario: Scenario) -> None:
    # The fee counts a unit of work per 8,000 declared gas, rounded down. The total is one gas short of 104 units.
    legs = execute(gas=803_999), DECLARED_PUT, execute(gas=28_000, rollup=OTHER_LEDGER, signer=BOB)
    accepted = scenario.bundle(*legs)
    scenario.advance()
    scenario.yes(accepted, LEDGER)
    scenario.yes(accepted, OTHER_LEDGER)
    refused = scenario.bundle(*legs, expect="NO:other:*")
    scenario.advance()
    scenario.yes(refused, LEDGER)
    scenario.no(refused, OTHER_LEDGER, "BAD_BINDING@legs[2]")
    scenario.bundle(execute(gas=800_000), replace(fail(ALPHA), access=()), expect="NO:alpha:*")


@CLIENT_LEGS.case("a wrapper may have client legs, whose gas has a separate limit", "A58.1 A58.2", has_geth=True)
def _(scenario: Scenario) -> None:
    mixed = wrap(scenario, pay(ONE), execute(rollup=OTHER_LEDGER))
    scenario.yes(mixed, OTHER_LEDGER)
    at_limit = wrap(scenario, execute(gas=8_000_000), pay(GETH))
    scenario.advance()
    scenario.yes(at_limit, GETH)
    scenario.yes(at_limit, LEDGER)


@CLIENT_LEGS.case("each client rollup has its own gas budget", "A58.3")
def _(scenario: Scenario) -> None:
    # A budget starts at 8,000,000 gas, of which an eighth is reserved, and regains 4,000,000 per second.
    scenario.bundle(execute(gas=6_000_000), no_verdict=True)
    refused = scenario.bundle(execute(gas=3_000_000), no_verdict=True, nonce_key=1, expect="GAS_FULL")
    scenario.bundle(execute(gas=3_000_000, rollup=OTHER_LEDGER), no_verdict=True)
    scenario.advance()
    scenario.repeat(refused)


@CLIENT_LEGS.case("a forced client leg ignores the budget, but its gas is limited", "A58.3 B8", has_l1=True)
def _(scenario: Scenario) -> None:
    with scenario.inbox_range():
        scenario.bundle(execute(MAX_FORCED_GAS + 1), no_verdict=True, expect="OVERSIZE")
        scenario.bundle(execute(MAX_FORCED_GAS), no_verdict=True)
    scenario.advance(2)
    scenario.bundle(execute(gas=8_000_000), no_verdict=True)
    scenario.advance(interval_ms=1)
    with scenario.inbox_range():
        scenario.bundle(execute(MAX_FORCED_GAS), no_verdict=True)


@CLIENT_LEGS.case("the clock of a client rollup counts milliseconds", "A38.1 A38c.2")
def _(scenario: Scenario) -> None:
    for _ in range(3):
        scenario.bundle(execute(), no_verdict=True)
        scenario.advance(interval_ms=1)
    assert _read_cursor(scenario).sealed == 2
    scenario.certify(replace(scenario.own_roots[LEDGER, 2], receipt_root=fill(1)), "roots of height 2")
    scenario.advance(restart=True)
    assert _read_cursor(scenario).certified == 1


@CLIENT_LEGS.case("later items wait for the open block, and then fill blocks up to their capacity", "A38.1")
def _(scenario: Scenario) -> None:
    first = scenario.bundle(execute(), expect="NO:ledger:*")
    # A block holds two seconds of gas, which is 8,000,000, so the last item does not fit.
    for gas in (4_000_000, 4_000_000, 21_000):
        scenario.advance()
        scenario.bundle(execute(gas), no_verdict=True)
    assert _read_cursor(scenario).last_taken == 1
    scenario.no(first, LEDGER, "OUT_OF_GAS@legs[0]")
    scenario.advance()
    assert _read_cursor(scenario).last_taken == 3


@CLIENT_LEGS.case("a client rollup takes no early verdict", "A9f.2")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(execute(), expect="PENDING")
    scenario.early(make_early(bundle, 0, LEDGER), expect="STALE")
