"""Reserves limit what Byzantine executors can export from their rollup (A24)."""

import pytest

from sequencer.protocol.codec import U64_MAX
from sequencer.protocol.items.bundle import Bundle, Operation
from tests.support.core.execution import ACCOUNTS, ALPHA, BALANCE, BETA, BOB, make_leg
from tests.support.core.external_rollups import DELTA, EPSILON, burn, declare, mint, negative_verdict, yes_verdict
from tests.support.core.reference import ComparedHarness

HELD = BALANCE * len(ACCOUNTS)
"""The initial reserve of each asset on alpha, delta and epsilon."""


def make_export(chain: ComparedHarness, amount: int, asset: str = "USD", destination: int = ALPHA) -> Bundle:
    return chain.bundle(make_leg(DELTA, burn(amount, asset), access=()), make_leg(destination, mint(amount, asset)))


def get_reserves(chain: ComparedHarness, *rollups: int) -> list[object]:
    return [chain.get(0, f"reserve/{rollup}/USD") or 0 for rollup in rollups]


def test_A24_pending_bundles_share_one_reserve_across_a_restart() -> None:
    chain = ComparedHarness()
    first = make_export(chain, HELD)
    second = make_export(chain, HELD, destination=BETA)
    chain.run(first, second)
    chain.restart()
    chain.run(yes_verdict(second), yes_verdict(first))
    assert chain.get_reasons() == ["COMMIT", "RESERVE:delta"]


@pytest.mark.parametrize("asset", ["USD", "not/an asset é"])
def test_A24_two_byzantine_rollups_cannot_overflow_or_invent_a_reserve(asset: str) -> None:
    chain = ComparedHarness()
    bundle = chain.bundle(make_leg(DELTA, *[mint(U64_MAX, asset)] * 2), make_leg(EPSILON, *[burn(U64_MAX, asset)] * 2))
    chain.run(bundle, yes_verdict(bundle), yes_verdict(bundle, EPSILON))
    assert chain.get_reasons() == ["RESERVE:epsilon"]


def test_A24_honest_bundle_may_burn_more_than_the_reserve_if_it_first_mints_it() -> None:
    chain = ComparedHarness()
    chain.run(chain.bundle(make_leg(ALPHA, mint(2 * HELD), burn(2 * HELD + 1)), make_leg(BETA, mint(1))))
    assert (chain.get_reasons(), get_reserves(chain, ALPHA)) == (["COMMIT"], [HELD - 1])


def test_A24_falsely_approved_sends_take_at_most_the_reserve_even_while_they_wait() -> None:
    chain = ComparedHarness()
    chain.run(blocker := chain.bundle(make_leg(EPSILON, access=declare(write=[f"balance/USD/{BOB.hex()}"]))))
    for asset, amount in (("USD", U64_MAX), ("invented", 1), ("USD", HELD), ("USD", 1)):
        send = chain.bundle(make_leg(DELTA, Operation("send", (EPSILON, asset, BOB, amount))))
        chain.run(send, yes_verdict(send))
        assert chain.get_reasons() == ["COMMIT" if amount == HELD else "RESERVE:delta"]
    assert (get_reserves(chain, DELTA, EPSILON), chain.get(0, "in_transit/USD")) == ([0, HELD], HELD)
    chain.run(negative_verdict(blocker, EPSILON))
    assert (get_reserves(chain, DELTA, EPSILON), chain.get(0, "in_transit/USD")) == ([0, 2 * HELD], None)
