"""Cases for admission, replay protection and the limits on pending items."""

from sequencer_spec.encoding import encode
from sequencer_spec.execution.fees import NONCE_KEY_BYTES, count_excess_bytes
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
from sequencer_spec.generators.execution.scenario import (
    READ,
    WRITE,
    Scenario,
    Suite,
    fail,
    leg,
    op,
    put,
    ref,
    system_leg,
)
from sequencer_spec.types.bundle import Leg
from sequencer_spec.types.extension import EXTENSIONS_BY_KIND, EXTENSIONS_BY_OPERATION
from sequencer_spec.types.primitives import SYSTEM_NAMESPACE, Digest

ADMISSION = Suite()
LIMITS = Suite(has_executors=True)


@ADMISSION.case("a signed and funded bundle of one leg is admitted", "A3")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA))


@ADMISSION.case("bytes that are no item are inadmissible, and execution continues", "A3.2 A4.1 A4.2 A4.3")
def _(scenario: Scenario) -> None:
    invalid_msgpack = b"\xc1"
    bundle_without_fields = b"\x93\x01\x90\x90"
    nested_arrays = b"\x91" * 200
    for item in (b"", invalid_msgpack, bundle_without_fields, nested_arrays):
        scenario.add(item, "not an item", expect="MALFORMED")
    scenario.add(b"\x93\x63\x90\x90", "an item of kind 99", expect="UNKNOWN_KIND")
    scenario.bundle(put(ALPHA))


@ADMISSION.case("a bundle whose legs were changed after signing is inadmissible", "A1.1 A1.3 A4.2")
def _(scenario: Scenario) -> None:
    shortened = (put(ALPHA),)
    reordered = (put(BETA), put(ALPHA))
    altered = (put(ALPHA), put(BETA, value=2))
    for legs in (shortened, reordered, altered):
        scenario.bundle(put(ALPHA), put(BETA), changes={"legs": legs}, expect="BAD_SIGNATURE")


@ADMISSION.case("a bundle needs the signatures of the payer and of every signer", "A1.2 A1.3")
def _(scenario: Scenario) -> None:
    spend = leg(ALPHA, op("transfer", "usd", ALICE, 5), signer=BOB)
    for signers in ([ALICE], [ALICE, ALICE], [BOB, BOB]):
        scenario.bundle(spend, signers=signers, expect="BAD_SIGNATURE")
    scenario.bundle(spend)


@ADMISSION.case("a second copy of a bundle is listed but not executed", "A2.1 A2.2 A6.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(ALPHA, op("add", "kv/n", 1)), put(BETA))
    scenario.repeat(bundle, expect="SEQUENCE_USED")
    scenario.advance(restart=True)
    scenario.repeat(bundle, expect="SEQUENCE_USED")


@ADMISSION.case("an aborted bundle cannot be replayed", "A6.1")
def _(scenario: Scenario) -> None:
    aborted = scenario.bundle(fail(ALPHA), expect="NO:*")
    scenario.repeat(aborted, expect="SEQUENCE_USED")


@ADMISSION.case("an empty bundle cancels a later one with its sequence number", "A18 A6.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, access={}), sequence=0)
    scenario.bundle(put(ALPHA), sequence=0, expect="SEQUENCE_USED")


@ADMISSION.case("a bundle behind a gap is admitted once the gap is closed", "A3b.1 A4.2")
def _(scenario: Scenario) -> None:
    early = scenario.bundle(put(ALPHA), sequence=1, expect="SEQUENCE_GAP")
    scenario.bundle(put(BETA), sequence=0)
    scenario.repeat(early)


@ADMISSION.case("each payer and nonce key has its own sequence number, which costs 108 bytes", "A6.1 A28b.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA), sequence=0)
    scenario.bundle(leg(ALPHA), sequence=1)
    scenario.bundle(leg(ALPHA), sequence=0, nonce_key=15)
    scenario.bundle(leg(ALPHA), sequence=0, payer=BOB)


@ADMISSION.case("the validity window includes both ends", "A3b.1 A4.1")
def _(scenario: Scenario) -> None:
    scenario.advance()
    scenario.bundle(put(ALPHA), window=(3, 9), expect="NOT_YET_VALID")
    scenario.bundle(put(ALPHA), window=(0, 1), expect="EXPIRED")
    scenario.bundle(put(ALPHA), window=(2, 2))


@ADMISSION.case("a payer needs the whole fee", "A3b.1 A4.2", fee_balances={ALICE: 1000, BOB: 999}, **FLAT_FEES)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA), payer=BOB, expect="UNFUNDED")
    scenario.bundle(put(ALPHA), payer=ALICE)


@ADMISSION.case("an account without a fee balance can pay a fee of 0", "A3b.1", fee_base=0, **FLAT_FEES)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA), payer=CAROL)


@ADMISSION.case("the sequence number is checked before the validity window", "A3b.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA))
    scenario.bundle(put(ALPHA), sequence=0, window=(0, 0), expect="SEQUENCE_USED")
    scenario.bundle(put(ALPHA), sequence=2, window=(5, 9), expect="SEQUENCE_GAP")


@ADMISSION.case("the window is checked before the fee, and the fee before the room", "A3b.1", room=0)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA), payer=CAROL, window=(5, 9), expect="NOT_YET_VALID")
    scenario.bundle(put(ALPHA), payer=CAROL, window=(0, 0), expect="EXPIRED")
    scenario.bundle(put(ALPHA), payer=CAROL, expect="UNFUNDED")
    scenario.bundle(put(ALPHA), expect="STATE_FULL")


@ADMISSION.case("burns and mints that differ are inadmissible", "A20.1")
def _(scenario: Scenario) -> None:
    burn = leg(ALPHA, op("burn", "usd", 5))
    for mint in (
        op("mint", "usd", BOB, 6),
        op("mint", "eth", BOB, 5),
        op("mint", "usd", BOB, ref(0, "amount")),
        op("mint", "usd", 5),
    ):
        scenario.bundle(burn, leg(BETA, mint), expect="UNBALANCED")


@ADMISSION.case("a reference to the same or a later leg is inadmissible", "A15b.1")
def _(scenario: Scenario) -> None:
    for leg_index in (0, 1):
        scenario.bundle(put(ALPHA, value=ref(leg_index, "value")), put(BETA), expect="BAD_REFERENCE")


@ADMISSION.case("a value may not return to the external rollup that produced it", "A15b.2", has_executors=True)
def _(scenario: Scenario) -> None:
    scenario.bundle(
        leg(DELTA, op("read", "kv/n")),
        leg(ALPHA, op("add", "kv/n", ref(0, "value"))),
        put(DELTA, value=ref(1, "value")),
        expect="BAD_REFERENCE",
    )


@ADMISSION.case("an embedded leg of a partly external bundle needs an access set", "A7b.1 A7b.2", has_executors=True)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA), put(DELTA), undeclared=[ALPHA], expect="ACCESS_REQUIRED")
    scenario.bundle(put(ALPHA), put(DELTA), undeclared=[DELTA], expect="PENDING")


@ADMISSION.case("a bundle of a core network cannot skip a verdict", "A21.1 A21.2", has_executors=True)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA), no_verdict=True, expect="MALFORMED")
    scenario.bundle(put(DELTA), no_verdict=True, expect="MALFORMED")
    scenario.bundle(put(ALPHA), put(DELTA), expect="PENDING")


@ADMISSION.case("each stateless check precedes the later ones", "A3.2 A4.1", has_executors=True)
def _(scenario: Scenario) -> None:
    unbalanced = leg(ALPHA, op("burn", "usd", 1))
    on_unknown_rollup = put(99)
    forward_reference = put(ALPHA, value=ref(9, "value"))
    cycle = leg(DELTA, op("read", "kv/n")), put(ALPHA, value=ref(0, "value")), put(DELTA, value=ref(1, "value"))
    scenario.bundle(put(ALPHA), window=(2, 1), changes={"network_id": bytes(32)}, expect="WRONG_CHAIN")
    scenario.bundle(leg(SYSTEM_NAMESPACE, entries=[b"a"]), expect="UNKNOWN_ROLLUP")
    scenario.bundle(leg(SYSTEM_NAMESPACE), on_unknown_rollup, expect="MALFORMED")
    scenario.bundle(on_unknown_rollup, no_verdict=True, expect="UNKNOWN_ROLLUP")
    scenario.bundle(forward_reference, no_verdict=True, expect="MALFORMED")
    scenario.bundle(unbalanced, forward_reference, expect="BAD_REFERENCE")
    scenario.bundle(*cycle, unbalanced, expect="UNBALANCED")
    scenario.bundle(*cycle, undeclared=[ALPHA], expect="BAD_REFERENCE")
    scenario.bundle(put(ALPHA), put(DELTA), undeclared=[ALPHA], signers=[BOB], expect="ACCESS_REQUIRED")
    scenario.bundle(put(ALPHA), sequence=5, signers=[BOB], expect="BAD_SIGNATURE")


# Limits


def _slots(count: int) -> dict[str, int]:
    """Return the parameter that gives each rollup this many slots for pending items (A3c)."""
    return {"max_pending_items_per_rollup": count}


def _make_sends(*, source: int, count: int, claims_key: bool = True) -> list[Leg]:
    """Return legs with `count` sends to beta, which lack their other arguments because admission reads none."""
    access = {"kv/a": WRITE} if claims_key else {}
    sends = [op("send", BETA)] * count
    return [leg(source, *sends[start : start + 64], access=access) for start in range(0, count, 64)]


def _make_work(operations: int) -> Leg:
    """Return a leg on delta with that many unknown operations."""
    return leg(DELTA, *[op("x")] * operations)


def _add_reader(scenario: Scenario, key: int, ancestors: int, expect: str = "PENDING") -> Digest:
    """Add a bundle that writes one numbered key, and reads those whose numbers are below `ancestors`."""
    access = {str(ancestor): READ for ancestor in range(ancestors)} | {str(key): WRITE}
    return scenario.bundle(leg(DELTA, access=access), expect=expect)


@ADMISSION.case("on a core network, the items of extensions pay no fee and use no sequence number", "N3.1")
def _(scenario: Scenario) -> None:
    for kind in EXTENSIONS_BY_KIND:
        scenario.add(encode((kind, (), ())), f"an item of kind {kind}", expect="UNKNOWN_KIND")
    for name in EXTENSIONS_BY_OPERATION:
        scenario.bundle(system_leg(name, 1), expect="UNKNOWN_KIND")
    scenario.bundle(system_leg("decrypt", 0, entries=[b"?"]), expect="UNKNOWN_KIND")
    scenario.bundle(system_leg("bond", 1), sequence=5, expect="UNKNOWN_KIND")
    scenario.bundle(put(ALPHA), sequence=0)


@LIMITS.case("empty blocks take no slot", "A3c")
def _(scenario: Scenario) -> None:
    scenario.advance()


@LIMITS.case("a single waiting bundle takes a slot", "A3c")
def _(scenario: Scenario) -> None:
    scenario.hold(expect="PENDING")


@LIMITS.case("a full backlog excludes only bundles that would wait", "A3b.1", **_slots(2))
def _(scenario: Scenario) -> None:
    holder = scenario.hold()
    scenario.bundle(put(ALPHA, value=2))
    excluded = scenario.bundle(put(ALPHA, value=3), payer=BOB, expect="PENDING_FULL")
    scenario.bundle(put(ALPHA, "kv/b"))
    scenario.advance()
    scenario.yes(holder)
    scenario.repeat(excluded)


@LIMITS.case("one partner can take three quarters of the slots", "A3b.1", **_slots(4))
def _(scenario: Scenario) -> None:
    for key in ("kv/a", "kv/b", "kv/c"):
        scenario.hold(key, expect="PENDING")
    scenario.hold("kv/d", expect="PENDING_FULL")
    scenario.bundle(put(ALPHA, "kv/d"), put(EPSILON), expect="PENDING")


@LIMITS.case("bundles with several partners count as having one common partner", "A3b.1", **_slots(4))
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA), leg(DELTA), leg(EPSILON), expect="PENDING")
    scenario.bundle(leg(ALPHA), leg(DELTA), leg(ZETA), expect="PENDING")
    scenario.bundle(leg(ALPHA), leg(EPSILON), leg(ZETA), expect="PENDING")
    scenario.bundle(leg(ALPHA), leg(DELTA), leg(EPSILON), expect="PENDING_FULL")
    scenario.bundle(leg(ALPHA), leg(DELTA), expect="PENDING")


@LIMITS.case("the work limit excludes only heavy bundles", "A3b.1", **_slots(2))
def _(scenario: Scenario) -> None:
    # A bundle has one unit of work, and one more per four operations. These 124 operations reach the limit of 16 units
    # for each of two slots. It then excludes bundles above 16 units, which have at least 64 operations.
    scenario.bundle(_make_work(64), _make_work(60), expect="PENDING")
    scenario.bundle(_make_work(64), expect="PENDING_FULL")
    scenario.bundle(_make_work(63), expect="PENDING")


@LIMITS.case("the limit on dependency edges excludes only bundles with an ancestor", "A3b.1", **_slots(35))
def _(scenario: Scenario) -> None:
    # These bundles have (0 + 1 + ... + 32) + 32 = 560 edges, which is the limit of 16 for each of 35 slots.
    for key in range(34):
        _add_reader(scenario, key, ancestors=min(key, 32))
    scenario.bundle(leg(DELTA, access={"0": READ}), expect="PENDING_FULL")
    scenario.bundle(leg(DELTA, access={"other": READ}), expect="PENDING")


@LIMITS.case("the limit on excess bytes excludes only large bundles", "A3b.1", **_slots(2))
def _(scenario: Scenario) -> None:
    # A bundle's bytes beyond 4,096 are excess, and the first bundle reaches the limit of 2,048 for each of two slots.
    scenario.bundle(leg(FEED, entries=[bytes(8200)]), leg(DELTA), expect="PENDING")
    scenario.bundle(leg(FEED, entries=[bytes(4100)]), leg(EPSILON), expect="PENDING_FULL")
    scenario.bundle(leg(FEED, entries=[b"small"]), leg(EPSILON), expect="PENDING")


@LIMITS.case("256 waiting sends make the slots of their source scarce", "A25.1 A25.2")
def _(scenario: Scenario) -> None:
    first = scenario.bundle(*_make_sends(source=DELTA, count=255), expect="TIMEOUT:*", at=36)
    scenario.advance(6)
    scenario.bundle(*_make_sends(source=DELTA, count=1, claims_key=False), expect="TIMEOUT:*", at=36)
    scenario.advance_to_timeout(first)


@LIMITS.case("768 transfers may be in flight for waiting bundles and 1,024 for others", "A3b.1 A19c.1")
def _(scenario: Scenario) -> None:
    scenario.hold(expect="PENDING")
    scenario.bundle(*_make_sends(source=ALPHA, count=768), expect="PENDING")
    scenario.bundle(*_make_sends(source=ALPHA, count=1), expect="TRANSFERS_FULL")
    scenario.bundle(*_make_sends(source=ALPHA, count=257, claims_key=False), expect="TRANSFERS_FULL")
    scenario.bundle(*_make_sends(source=ALPHA, count=256, claims_key=False), expect="NO:alpha:BAD_ARGUMENT*")


@LIMITS.case(
    "the limit on transfers binds neither other pairs of rollups nor forced bundles", "A19c.1 B8.3", has_l1=True
)
def _(scenario: Scenario) -> None:
    # These sends from delta to beta reach the limit for waiting bundles.
    scenario.bundle(*_make_sends(source=DELTA, count=768), expect="PENDING")
    scenario.bundle(*_make_sends(source=DELTA, count=1), expect="TRANSFERS_FULL")
    scenario.bundle(leg(DELTA, op("send", ALPHA, "usd", BOB, 5)), expect="PENDING")
    scenario.bundle(*_make_sends(source=EPSILON, count=1), expect="PENDING")
    with scenario.inbox_range():
        scenario.bundle(*_make_sends(source=DELTA, count=1), expect="PENDING")
    scenario.advance(restart=True)


@LIMITS.case("STATE_FULL precedes PENDING_FULL", "A3b.1", room=NONCE_KEY_BYTES, **_slots(1))
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), expect="PENDING")
    scenario.bundle(put(DELTA), nonce_key=1, expect="STATE_FULL")


@LIMITS.case("PENDING_FULL precedes TRANSFERS_FULL", "A3b.1", **_slots(1))
def _(scenario: Scenario) -> None:
    scenario.bundle(put(DELTA), expect="PENDING")
    scenario.bundle(*_make_sends(source=DELTA, count=769), expect="PENDING_FULL")


@LIMITS.case("a bundle that aborts as CONTENDED skips the limits on pending items and transfers", "A3b.2", **_slots(1))
def _(scenario: Scenario) -> None:
    scenario.hold(expect="PENDING")
    scenario.bundle(*_make_sends(source=ALPHA, count=769), no_wait=True, expect="CONTENDED")


@LIMITS.case("a bundle that aborts as SUSPENDED skips the pending limits", "A3b.2", **_slots(1))
def _(scenario: Scenario) -> None:
    scenario.suspend(DELTA)
    scenario.bundle(put(EPSILON), expect="PENDING")
    scenario.bundle(put(DELTA), put(EPSILON), expect="SUSPENDED:delta")


@LIMITS.case("a decided bundle frees its slot and its partner's share at once", "A3b.1 A54b.1", **_slots(4))
def _(scenario: Scenario) -> None:
    for _ in range(3):
        bundle = scenario.hold()
        scenario.yes(bundle)
    scenario.hold(expect="PENDING")
    scenario.bundle(put(ALPHA), put(BETA), expect="PENDING")
    scenario.advance()
    scenario.advance(interval_ms=300)


@LIMITS.case("bundles without a partner can take all slots", "A3b.1", **_slots(4))
def _(scenario: Scenario) -> None:
    for rollup in (ALPHA, ALPHA, BETA, BETA):
        scenario.bundle(leg(rollup), leg(DELTA), expect="PENDING")
    scenario.bundle(leg(FEED), leg(DELTA), expect="PENDING_FULL")


@LIMITS.case("work takes slots until it is resolved", "A25.1 A54b.1", **_slots(12))
def _(scenario: Scenario) -> None:
    # 193 operations make 49 units of work. That takes a quarter of the slots, so the next bundle uses ticks.
    heavy = scenario.bundle(fail(DELTA), *[_make_work(64)] * 3, expect="NO:*")
    scenario.bundle(leg(DELTA), leg(EPSILON), expect="PENDING")
    scenario.advance()
    assert scenario.state.undecided[-1].used_ticks == 1
    scenario.no(heavy)
    scenario.advance()


@LIMITS.case("excess bytes take slots, and 2,048 for each slot fill a rollup", "A3b.1 A25.1 A54b.1", **_slots(4))
def _(scenario: Scenario) -> None:
    large = scenario.bundle(leg(FEED, entries=[bytes(10_000)]), leg(DELTA))
    excess = count_excess_bytes(scenario.state.undecided[-1].bundle)
    size_without_excess = 10_000 - excess
    remaining_excess = 4 * 2_048 - excess
    scenario.bundle(leg(FEED, entries=[bytes(size_without_excess + remaining_excess)]), leg(EPSILON), expect="PENDING")
    scenario.bundle(leg(FEED, entries=[bytes(4_100)]), leg(ZETA), expect="PENDING_FULL")
    scenario.advance()
    assert scenario.state.undecided[-1].used_ticks == 1
    scenario.yes(large)
    scenario.advance()


@LIMITS.case("dependency edges take slots until they are resolved", "A25.1 A54b.1", **_slots(148))
def _(scenario: Scenario) -> None:
    # These bundles have 0 + 1 + ... + 34 = 595 edges. At 16 edges each, they take 37 slots, which is a quarter.
    oldest = [_add_reader(scenario, key, ancestors=key, expect="COMMIT") for key in range(4)]
    for key in range(4, 35):
        _add_reader(scenario, key, ancestors=key)
    scenario.bundle(leg(DELTA), leg(EPSILON), expect="PENDING")
    scenario.advance()
    assert scenario.state.undecided[-1].used_ticks == 1
    for bundle in oldest:
        scenario.yes(bundle)
    scenario.advance()


@LIMITS.case("a credited delivery frees its room in a full backlog", "A19b.2", **_slots(4))
def _(scenario: Scenario) -> None:
    holder = scenario.bundle(leg(DELTA, op("read_balance", "usd", BOB)))
    for _ in range(3):
        scenario.bundle(leg(DELTA, op("read_balance", "usd", CAROL)), expect="PENDING")
    scenario.bundle(leg(ALPHA, op("send", DELTA, "usd", BOB, 1), op("send", DELTA, "usd", CAROL, 2)))
    scenario.advance()
    scenario.yes(holder)
    scenario.bundle(put(DELTA), expect="PENDING")


@LIMITS.case("the gas burst does not limit the backlog of a built-in rollup", "A3b.1", evm_gas_burst=1)
def _(scenario: Scenario) -> None:
    scenario.hold(expect="PENDING")
    scenario.hold(expect="PENDING")
