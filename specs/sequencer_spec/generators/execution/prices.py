"""Cases for the prices of shared resources. Those of gas and uploads are with the items that use them."""

from __future__ import annotations

from sequencer_spec.generators.execution.accounting import pay, send
from sequencer_spec.generators.execution.network import ALPHA, BETA, BOB, CAROL, DELTA, GAMMA
from sequencer_spec.generators.execution.scenario import Scenario, Suite, leg, op, put

PRICES = Suite(has_executors=True)


@PRICES.case(
    "growth raises the price of one rollup's state, which falls with time", "A54.1 A54.2 A54.3 A54.4", rollup_room=1_600
)
def _(s: Scenario) -> None:
    s.bundle(put(GAMMA, value=bytes(1_000)), max_price=1)
    s.bundle(put(GAMMA, "kv/b"), max_price=1, expect="UNDERPRICED")
    s.bundle(put(GAMMA, value=b"1" * 1_000), put(BETA), max_price=1)
    s.bundle(put(GAMMA, "kv/b", value=bytes(100)), max_price=2)
    s.advance(3, restart=True)
    s.bundle(put(GAMMA, "kv/c"), max_price=1)


@PRICES.case("a deletion lowers the price of state", "A54.1 A54.3", rollup_room=1_600)
def _(s: Scenario) -> None:
    s.bundle(put(GAMMA, value=bytes(1_000)))
    s.bundle(leg(GAMMA, op("delete", "kv/a")), max_price=1)
    s.bundle(put(GAMMA), max_price=1)


@PRICES.case("an exponent of zero fixes the prices", "A54.1 A54.2", rollup_room=1_600, max_price_exponent=0)
def _(s: Scenario) -> None:
    s.bundle(put(GAMMA, value=bytes(1_000)))
    s.bundle(put(GAMMA, "kv/b"), max_price=1)


@PRICES.case("a send and a deposit follow the destination's price of state", "A54.3 A54.4", rollup_room=1_500)
def _(s: Scenario) -> None:
    s.bundle(put(BETA, value=bytes(1_000)))
    s.bundle(send(), max_price=1, expect="UNDERPRICED")
    s.bundle(send())
    s.yes(s.bundle(put(BETA, "kv/b"), put(DELTA)))


@PRICES.case(
    "nonce keys and fee balances follow the system's price of state", "A54.3 A54.4", room=700, fee_per_state_byte=10_000
)
def _(s: Scenario) -> None:
    for nonce_key in range(5):
        s.bundle(put(ALPHA), nonce_key=nonce_key, max_price=1)
    s.bundle(put(ALPHA), payer=BOB, max_price=1, expect="UNDERPRICED")
    s.bundle(pay(CAROL, 1), max_price=1, expect="UNDERPRICED")
    s.bundle(pay(CAROL, 1))


@PRICES.case(
    "a full backlog raises the price of slots",
    "A54.3 A54.4",
    max_pending_items_per_rollup=2,
)
def _(s: Scenario) -> None:
    first, second = (s.bundle(put(DELTA, key), within=256) for key in ("kv/a", "kv/b"))
    s.advance(20)
    s.yes(first)
    s.yes(second)
    s.hold(max_price=1, expect="UNDERPRICED")
    s.yes(s.hold(within=20))
    s.yes(s.hold(within=6))


@PRICES.case(
    "a raised price of slots shortens the wait of a bundle that has paid the lowest one",
    "A54.5",
    max_pending_items_per_rollup=3,
)
def _(s: Scenario) -> None:
    for key in ("kv/a", "kv/c"):
        s.hold(key, within=256, max_price=1, expect="TIMEOUT:*")
    s.bundle(put(DELTA, "kv/b"), within=256, max_price=1, expect="PENDING")
    s.advance(62)


@PRICES.case("waiting sends take slots on their source", "A54.3")
def _(s: Scenario) -> None:
    sends = leg(ALPHA, *send(amount=1).operations * 64)
    s.bundle(*[sends] * 4, put(DELTA), expect="PENDING")
    s.advance(2, restart=True)


@PRICES.case("a slow bundle that blocks another raises the price of keys", "A54.3 A54.4", idle_ms=1_000)
def _(s: Scenario) -> None:
    unnoticed = s.hold(within=20)
    s.advance(10)
    s.yes(unnoticed)
    for _ in range(4):
        blocking = s.hold(within=20, max_price=1)
        s.bundle(put(ALPHA))
        s.advance(10, restart=True)
        s.yes(blocking)
    s.hold(max_price=1, expect="UNDERPRICED")
    slow = s.hold()
    s.bundle(put(ALPHA), max_price=1)
    s.advance(5)
    s.yes(slow)


@PRICES.case(
    "UNDERPRICED precedes UNFUNDED, and a deposit counts no price above the accepted one",
    "A3.3 A54.4",
    rollup_room=1_500,
)
def _(s: Scenario) -> None:
    s.bundle(put(BETA, value=bytes(1_000)))
    s.bundle(send(), payer=CAROL, max_price=1, expect="UNDERPRICED")
    s.bundle(put(BETA, "kv/b"), put(DELTA), max_price=1, expect="PENDING")


@PRICES.case("keys count only for a bundle that pays for them, and only where it waits elsewhere", "A54.3")
def _(s: Scenario) -> None:
    holder = s.hold()
    s.bundle(put(DELTA), expect="PENDING")
    s.bundle(put(ALPHA), put(BETA))
    s.bundle(put(BETA))
    s.advance(5)
    s.yes(holder)
