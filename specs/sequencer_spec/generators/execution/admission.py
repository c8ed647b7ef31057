"""Cases for admission, replay protection and the limits on pending items."""

from __future__ import annotations

from dataclasses import replace

from sequencer_spec.execution.fees import count_excess_bytes
from sequencer_spec.generators.execution.network import (
    ALICE,
    ALPHA,
    BETA,
    BOB,
    CAROL,
    DELTA,
    EPSILON,
    FEED,
    FLAT_FEES,
    ZETA,
)
from sequencer_spec.generators.execution.scenario import READ, WRITE, Scenario, Suite, fail, leg, op, put, ref
from sequencer_spec.types.bundle import Leg
from sequencer_spec.types.primitives import Digest

ADMISSION = Suite()
LIMITS = Suite(has_executors=True)


def sends(rollup: int, count: int) -> list[Leg]:
    """Return legs with `count` operations named `send`. Admission reads only their destination."""
    return [
        leg(rollup, *[op("send", BETA)] * min(64, count - start), access={"kv/a": WRITE})
        for start in range(0, count, 64)
    ]


@ADMISSION.case("bytes that are no item are inadmissible, and execution continues", "A3.2 A4.1 A4.2 A4.3")
def _(s: Scenario) -> None:
    for item in (b"", b"\xc1", b"\x93\x01\x90\x90", b"\x91" * 200):
        s.add(item, "not an item", expect="MALFORMED")
    s.add(b"\x93\x63\x90\x90", "an item of kind 99", expect="UNKNOWN_KIND")
    s.bundle(put(ALPHA))


@ADMISSION.case("a bundle whose legs were changed after signing is inadmissible", "A1.1 A1.3 A4.2")
def _(s: Scenario) -> None:
    for legs in ((put(ALPHA),), (put(BETA), put(ALPHA)), (put(ALPHA), put(BETA, value=2))):
        s.bundle(put(ALPHA), put(BETA), changes={"legs": legs}, expect="BAD_SIGNATURE")


@ADMISSION.case("a bundle needs the signatures of the payer and of every signer", "A1.2 A1.3")
def _(s: Scenario) -> None:
    spend = leg(ALPHA, op("transfer", "usd", ALICE, 5), signer=BOB)
    for signers in ((ALICE,), (ALICE, ALICE), (BOB, BOB)):
        s.bundle(spend, signers=signers, expect="BAD_SIGNATURE")
    s.bundle(spend)


@ADMISSION.case("a second copy of a bundle is listed but not executed", "A2.1 A2.2 A6.1")
def _(s: Scenario) -> None:
    bundle = s.bundle(leg(ALPHA, op("add", "kv/n", 1)), put(BETA))
    s.repeat(bundle, expect="SEQUENCE_USED")
    s.advance(restart=True)
    s.repeat(bundle, expect="SEQUENCE_USED")


@ADMISSION.case("an aborted bundle cannot be replayed", "A6.1")
def _(s: Scenario) -> None:
    s.repeat(s.bundle(fail(ALPHA), expect="NO:*"), expect="SEQUENCE_USED")


@ADMISSION.case("an empty bundle cancels a later one with its sequence number", "A18 A6.1")
def _(s: Scenario) -> None:
    s.bundle(leg(ALPHA, access={}))
    s.bundle(put(ALPHA), sequence=0, expect="SEQUENCE_USED")


@ADMISSION.case("a bundle behind a gap is admitted once the gap is closed", "A3.3 A4.2")
def _(s: Scenario) -> None:
    early = s.bundle(put(ALPHA), sequence=1, expect="SEQUENCE_GAP")
    s.bundle(put(BETA))
    s.repeat(early)


@ADMISSION.case("each payer and nonce key has its own sequence number, which costs 108 bytes", "A6.1 A28.1")
def _(s: Scenario) -> None:
    s.bundle(leg(ALPHA))
    s.bundle(leg(ALPHA))
    s.bundle(leg(ALPHA), nonce_key=15)
    s.bundle(leg(ALPHA), payer=BOB)


@ADMISSION.case("the validity window includes both ends", "A3.3 A4.1")
def _(s: Scenario) -> None:
    s.advance()
    s.bundle(put(ALPHA), window=(3, 9), expect="NOT_YET_VALID")
    s.bundle(put(ALPHA), window=(0, 1), expect="EXPIRED")
    s.bundle(put(ALPHA), window=(2, 2))


@ADMISSION.case("a payer needs the whole fee", "A3.3 A4.2", fee_balances={ALICE: 1000, BOB: 999}, **FLAT_FEES)
def _(s: Scenario) -> None:
    s.bundle(put(ALPHA), payer=BOB, expect="UNFUNDED")
    s.bundle(put(ALPHA))


@ADMISSION.case("an account without a fee balance can pay a fee of 0", "A3.3", fee_base=0, **FLAT_FEES)
def _(s: Scenario) -> None:
    s.bundle(put(ALPHA), payer=CAROL)


@ADMISSION.case("the sequence number is checked before the validity window", "A3.3")
def _(s: Scenario) -> None:
    s.bundle(put(ALPHA))
    s.bundle(put(ALPHA), sequence=0, window=(0, 0), expect="SEQUENCE_USED")
    s.bundle(put(ALPHA), sequence=2, window=(5, 9), expect="SEQUENCE_GAP")


@ADMISSION.case("the window is checked before the fee, and the fee before the room", "A3.3", room=0)
def _(s: Scenario) -> None:
    s.bundle(put(ALPHA), payer=CAROL, window=(5, 9), expect="NOT_YET_VALID")
    s.bundle(put(ALPHA), payer=CAROL, window=(0, 0), expect="EXPIRED")
    s.bundle(put(ALPHA), payer=CAROL, expect="UNFUNDED")
    s.bundle(put(ALPHA), expect="STATE_FULL")


@ADMISSION.case("burns and mints that differ are inadmissible", "A20.1")
def _(s: Scenario) -> None:
    burn = leg(ALPHA, op("burn", "usd", 5))
    for mint in (("usd", BOB, 6), ("eth", BOB, 5), ("usd", BOB, ref(0, "amount")), ("usd", 5)):
        s.bundle(burn, leg(BETA, op("mint", *mint)), expect="UNBALANCED")


@ADMISSION.case("a reference to the same or a later leg is inadmissible", "A15.3")
def _(s: Scenario) -> None:
    for index in (0, 1):
        s.bundle(put(ALPHA, value=ref(index, "value")), put(BETA), expect="BAD_REFERENCE")


@ADMISSION.case("a value may not return to the external rollup that produced it", "A15.4", has_executors=True)
def _(s: Scenario) -> None:
    legs = leg(DELTA, op("read", "kv/n")), leg(ALPHA, op("add", "kv/n", ref(0, "value")))
    s.bundle(*legs, put(DELTA, value=ref(1, "value")), expect="BAD_REFERENCE")


@ADMISSION.case("an embedded leg of a partly external bundle needs an access set", "A7.2 A7.3", has_executors=True)
def _(s: Scenario) -> None:
    s.bundle(put(ALPHA), put(DELTA), undeclared=[ALPHA], expect="ACCESS_REQUIRED")
    s.bundle(put(ALPHA), put(DELTA), undeclared=[DELTA], expect="PENDING")


@ADMISSION.case("decide_within must fit the rollups of the bundle", "A21.1 A21.2 A21.3", has_executors=True)
def _(s: Scenario) -> None:
    s.bundle(put(ALPHA), within=6, expect="BAD_DECIDE_WITHIN")
    s.bundle(put(DELTA), within=5, expect="BAD_DECIDE_WITHIN")
    s.bundle(put(DELTA), within=257, expect="MALFORMED")
    s.bundle(put(DELTA), within=6, expect="PENDING")
    s.bundle(put(DELTA, "kv/b"), within=256, expect="PENDING")


@ADMISSION.case("each stateless check precedes the later ones", "A3.2 A4.1", has_executors=True)
def _(s: Scenario) -> None:
    unbalanced = leg(ALPHA, op("burn", "usd", 1))
    forward = put(ALPHA, value=ref(9, "value"))
    cycle = leg(DELTA, op("read", "kv/n")), put(ALPHA, value=ref(0, "value")), put(DELTA, value=ref(1, "value"))
    s.bundle(put(ALPHA), window=(2, 1), changes={"network_id": bytes(32)}, expect="WRONG_CHAIN")
    s.bundle(leg(0, entries=[b"a"]), expect="UNKNOWN_ROLLUP")
    s.bundle(leg(0), put(99), expect="MALFORMED")
    s.bundle(put(99), within=1, expect="UNKNOWN_ROLLUP")
    s.bundle(forward, within=6, expect="BAD_DECIDE_WITHIN")
    s.bundle(unbalanced, forward, expect="BAD_REFERENCE")
    s.bundle(*cycle, unbalanced, expect="UNBALANCED")
    s.bundle(*cycle, undeclared=[ALPHA], expect="BAD_REFERENCE")
    s.bundle(put(ALPHA), put(DELTA), undeclared=[ALPHA], signers=(BOB,), expect="ACCESS_REQUIRED")
    s.bundle(put(ALPHA), sequence=5, signers=(BOB,), expect="BAD_SIGNATURE")


def _add_reader(s: Scenario, key: int, ancestors: int, expect: str = "PENDING") -> Digest:
    """Add a bundle that writes one numbered key and reads the first ones."""
    access = {str(ancestor): READ for ancestor in range(ancestors)} | {str(key): WRITE}
    return s.bundle(leg(DELTA, access=access), expect=expect)


def limits(items: int) -> dict[str, int]:
    """Return the parameter N of A3."""
    return {"max_pending_items_per_rollup": items}


@LIMITS.case("a full backlog excludes only bundles that would wait", "A3.3", **limits(2))
def _(s: Scenario) -> None:
    holder = s.hold()
    s.bundle(put(ALPHA, value=2))
    excluded = s.bundle(put(ALPHA, value=3), payer=BOB, expect="PENDING_FULL")
    s.bundle(put(ALPHA, "kv/b"))
    s.advance()
    s.yes(holder)
    s.repeat(excluded)


@LIMITS.case("one partner can take three quarters of the slots", "A3.3", **limits(4))
def _(s: Scenario) -> None:
    for key in ("kv/a", "kv/b", "kv/c"):
        s.hold(key, expect="PENDING")
    s.hold("kv/d", expect="PENDING_FULL")
    s.bundle(put(ALPHA, "kv/d"), put(EPSILON), expect="PENDING")


@LIMITS.case("bundles with several partners count as having one common partner", "A3.3", **limits(4))
def _(s: Scenario) -> None:
    for first, second in ((DELTA, EPSILON), (DELTA, ZETA), (EPSILON, ZETA)):
        s.bundle(leg(ALPHA), leg(first), leg(second), expect="PENDING")
    s.bundle(leg(ALPHA), leg(DELTA), leg(EPSILON), expect="PENDING_FULL")
    s.bundle(leg(ALPHA), leg(DELTA), expect="PENDING")


@LIMITS.case("the work limit excludes only heavy bundles", "A3.3", **limits(2))
def _(s: Scenario) -> None:
    def weigh(operations: int) -> Leg:
        return leg(DELTA, *[op("x")] * operations)

    s.bundle(weigh(64), weigh(60), expect="PENDING")
    s.bundle(weigh(64), expect="PENDING_FULL")
    s.bundle(weigh(63), expect="PENDING")


@LIMITS.case("the limit on dependency edges excludes only bundles with an ancestor", "A3.3", **limits(35))
def _(s: Scenario) -> None:
    for count in range(34):
        _add_reader(s, count, min(count, 32))
    s.bundle(leg(DELTA, access={"0": READ}), expect="PENDING_FULL")
    s.bundle(leg(DELTA, access={"other": READ}), expect="PENDING")


@LIMITS.case("the limit on excess bytes excludes only large bundles", "A3.3", **limits(2))
def _(s: Scenario) -> None:
    s.bundle(leg(FEED, entries=[bytes(8200)]), leg(DELTA), expect="PENDING")
    s.bundle(leg(FEED, entries=[bytes(4100)]), leg(EPSILON), expect="PENDING_FULL")
    s.bundle(leg(FEED, entries=[b"small"]), leg(EPSILON), expect="PENDING")


@LIMITS.case("more than 512 transfers in flight shorten the deadline of a bundle that adds to them", "A25.2")
def _(s: Scenario) -> None:
    dep = s.bundle(*sends(DELTA, 511), expect="PENDING")
    s.bundle(replace(sends(DELTA, 1)[0], access=()), deps=[dep], expect="PENDING")
    s.bundle(replace(sends(DELTA, 1)[0], access=()), deps=[dep], expect="TIMEOUT:*", at=11)
    s.advance(10)


@LIMITS.case("768 transfers may be in flight for waiting bundles and 1,024 for others", "A3.3 A19.7")
def _(s: Scenario) -> None:
    s.hold(expect="PENDING")
    s.bundle(*sends(ALPHA, 768), expect="PENDING")
    s.bundle(*sends(ALPHA, 1), expect="TRANSFERS_FULL")
    s.bundle(*[replace(sending_leg, access=()) for sending_leg in sends(ALPHA, 257)], expect="TRANSFERS_FULL")
    s.bundle(*[replace(sending_leg, access=()) for sending_leg in sends(ALPHA, 256)], expect="NO:alpha:BAD_ARGUMENT*")


@LIMITS.case(
    "the limit on transfers binds neither other pairs of rollups nor forced bundles", "A19.7 B8.3", has_l1=True
)
def _(s: Scenario) -> None:
    s.bundle(*sends(DELTA, 768), expect="PENDING")
    s.bundle(*sends(DELTA, 1), expect="TRANSFERS_FULL")
    s.bundle(leg(DELTA, op("send", ALPHA, "usd", BOB, 5)), expect="PENDING")
    s.bundle(*sends(EPSILON, 1), expect="PENDING")
    with s.inbox_range():
        s.bundle(*sends(DELTA, 1), expect="PENDING")
    s.advance(restart=True)


@LIMITS.case("STATE_FULL precedes PENDING_FULL", "A3.3", room=108, **limits(1))
def _(s: Scenario) -> None:
    s.bundle(put(DELTA), expect="PENDING")
    s.bundle(put(DELTA), nonce_key=1, expect="STATE_FULL")


@LIMITS.case("PENDING_FULL precedes TRANSFERS_FULL", "A3.3", **limits(1))
def _(s: Scenario) -> None:
    s.bundle(put(DELTA), expect="PENDING")
    s.bundle(*sends(DELTA, 769), expect="PENDING_FULL")


@LIMITS.case("a bundle that aborts as CONTENDED skips the limits on pending items and transfers", "A3.4", **limits(1))
def _(s: Scenario) -> None:
    s.hold(expect="PENDING")
    s.bundle(*sends(ALPHA, 769), no_wait=True, expect="CONTENDED")


@LIMITS.case("a bundle that aborts as SUSPENDED skips the pending limits", "A3.4", **limits(1))
def _(s: Scenario) -> None:
    s.suspend(DELTA)
    s.bundle(put(EPSILON), expect="PENDING")
    s.bundle(put(DELTA), put(EPSILON), expect="SUSPENDED:delta")


@LIMITS.case("a decided bundle frees its slot and its partner's share at once", "A3.3 A54.3", **limits(4))
def _(s: Scenario) -> None:
    for _ in range(3):
        s.yes(s.hold())
    s.hold(expect="PENDING")
    s.bundle(put(ALPHA), put(BETA), expect="PENDING")
    s.advance()
    s.advance(interval_ms=300)


@LIMITS.case("bundles without a partner can take all slots", "A3.3", **limits(4))
def _(s: Scenario) -> None:
    for rollup in (ALPHA, ALPHA, BETA, BETA):
        s.bundle(leg(rollup), leg(DELTA), expect="PENDING")
    s.bundle(leg(FEED), leg(DELTA), expect="PENDING_FULL")


@LIMITS.case("work congests a rollup and takes slots until it is resolved", "A25.2 A54.3", **limits(4))
def _(s: Scenario) -> None:
    heavy = s.bundle(fail(DELTA), *[leg(DELTA, *[op("x")] * 64)] * 3, expect="NO:*")
    s.bundle(leg(DELTA), leg(EPSILON), expect="PENDING")
    assert s.state.undecided[-1].deadline == 11
    s.advance()
    s.no(heavy)
    s.advance()


@LIMITS.case(
    "excess bytes congest a rollup and take slots, and 2,048 for each slot fill it", "A3.3 A25.2 A54.3", **limits(4)
)
def _(s: Scenario) -> None:
    large = s.bundle(leg(FEED, entries=[bytes(10_000)]), leg(DELTA))
    excess = count_excess_bytes(s.state.undecided[-1].bundle)
    s.bundle(leg(FEED, entries=[bytes(10_000 + 4 * 2_048 - 2 * excess)]), leg(EPSILON), expect="PENDING")
    assert s.state.undecided[-1].deadline == 11
    s.bundle(leg(FEED, entries=[bytes(4_100)]), leg(ZETA), expect="PENDING_FULL")
    s.advance()
    s.yes(large)
    s.advance()


@LIMITS.case("dependency edges congest a rollup and take slots until they are resolved", "A25.2 A54.3", **limits(74))
def _(s: Scenario) -> None:
    bundles = [_add_reader(s, count, count, "COMMIT" if count < 4 else "PENDING") for count in range(35)]
    s.bundle(leg(DELTA), leg(EPSILON), expect="PENDING")
    assert s.state.undecided[-1].deadline == 11
    s.advance()
    for bundle in bundles[:4]:
        s.yes(bundle)
    s.advance()


@LIMITS.case("a credited delivery frees its room in a full backlog", "A19.4", **limits(4))
def _(s: Scenario) -> None:
    holder = s.bundle(leg(DELTA, op("read_balance", "usd", BOB)))
    for _ in range(3):
        s.bundle(leg(DELTA, op("read_balance", "usd", CAROL)), expect="PENDING")
    s.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 1), op("send", DELTA, "usd", CAROL, 2)))
    s.advance()
    s.yes(holder)
    s.bundle(put(DELTA), expect="PENDING")


@LIMITS.case("the gas burst does not limit the backlog of a built-in rollup", "A3.3", evm_gas_burst=1)
def _(s: Scenario) -> None:
    s.hold(expect="PENDING")
    s.hold(expect="PENDING")
