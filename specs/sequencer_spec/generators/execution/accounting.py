"""Cases for fees, state growth, system items, transfers and reserves."""

from sequencer_spec.execution.fees import DELIVERY_BYTES, NONCE_KEY_BYTES
from sequencer_spec.generators.execution.network import (
    ALICE,
    ALPHA,
    BETA,
    BOB,
    CAROL,
    DELTA,
    EPSILON,
    FLAT_FEES,
    GAMMA,
    balance,
)
from sequencer_spec.generators.execution.scenario import READ, Scenario, Suite, fail, leg, op, put, ref, system_leg
from sequencer_spec.types.bundle import AtLeast, HeightWindow, Leg, NonceIs
from sequencer_spec.types.primitives import SYSTEM_NAMESPACE
from sequencer_spec.types.transfer import Transfer

FEES = Suite()
TRANSFERS = Suite(has_executors=True)
PRIMES = {"fee_base": 1009, "fee_per_byte": 3, "fee_per_work": 251, "fee_per_state_byte": 11}
STATE_FEES = FLAT_FEES | {"fee_per_state_byte": 1}
"""Prices at which a payer's first bundle costs 1,108, and the entry `kv/a` costs 36 more."""


def pay(to: bytes, amount: int, signer: bytes = ALICE) -> Leg:
    """Return the leg of a system item."""
    return system_leg("pay", to, amount, signer=signer)


def send(source: int = ALPHA, destination: int = BETA, amount: int = 5) -> Leg:
    """Return a leg that sends a transfer to Bob."""
    return leg(source, op("send", destination, "usd", BOB, amount))


def move(source: int, destination: int, amount: int) -> tuple[Leg, Leg]:
    """Return a burn and the matching mint."""
    return leg(source, op("burn", "usd", amount)), leg(destination, op("mint", "usd", BOB, amount))


@FEES.case("empty blocks charge no fee", "A17")
def _(scenario: Scenario) -> None:
    scenario.advance()


@FEES.case("a bundle of one empty leg pays a fee", "A17.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA))


@FEES.case("the fee counts bytes, signers, work and prepaid bytes", "A17.1 A28b.1", **PRIMES)
def _(scenario: Scenario) -> None:
    read = op("read", "kv/n")
    scenario.bundle(leg(ALPHA, read, read, read, access={"kv/n": READ, "kv/o": READ}), leg(BETA, signer=BOB))
    scenario.bundle(leg(ALPHA, AtLeast("kv/n", 1), read), leg(BETA, op("require_equal", ref(0, "value"), 7)), send())


@FEES.case("an abort pays for operations that did not run, but not for growth", "A17.1", **PRIMES)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(BETA), fail(ALPHA), put(ALPHA), expect="NO:*")


@FEES.case(
    "a pending bundle pays its fee at once and gets its deposit back",
    "A17b.1 A17b.2 A28c.1",
    has_executors=True,
    **PRIMES,
)
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(leg(ALPHA, NonceIs(ALICE, 0), op("set", "kv/a", b"bytes")), put(DELTA, value=b"free"))
    scenario.advance(2, restart=True)
    scenario.yes(bundle)


@FEES.case("growth is the net change over all rollups, and shrinking earns nothing", "A28.1", **PRIMES)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(GAMMA, value=bytes(20)), leg(ALPHA, op("delete", "kv/text")))
    scenario.advance()
    scenario.bundle(leg(GAMMA, op("delete", "kv/a")))


@FEES.case("growth may fill the room but not exceed it", "A28.1", rollup_room=36)
def _(scenario: Scenario) -> None:
    # The entry `kv/a` takes 36 bytes: 4 for its key and 32 of overhead.
    scenario.bundle(put(GAMMA, "kv/ab"), expect="STATE_FULL")
    scenario.bundle(put(GAMMA, "kv/a"))
    scenario.bundle(put(GAMMA, "kv/a", value=2))


@FEES.case("each rollup has its own room, and shrinking one makes no room on another", "A28.1", rollup_room=36)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(GAMMA))
    scenario.bundle(put(GAMMA, "kv/b"), leg(ALPHA, op("delete", "kv/text")), expect="STATE_FULL")
    scenario.bundle(put(BETA))
    scenario.bundle(pay(CAROL, 1))


@FEES.case("a full system state leaves room on the rollups", "A28.1", room=NONCE_KEY_BYTES)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(GAMMA))


@FEES.case(
    "a nonce key and a send need room for their prepaid bytes",
    "A3b.1 A28b.1",
    room=NONCE_KEY_BYTES + DELIVERY_BYTES - 1,
)
def _(scenario: Scenario) -> None:
    scenario.bundle(send(), expect="STATE_FULL")
    scenario.bundle(leg(ALPHA))
    scenario.bundle(send(), expect="STATE_FULL")


@FEES.case(
    "a payer must afford the growth after the other fees", "A28.1", fee_balances={ALICE: 1144, BOB: 1143}, **STATE_FEES
)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(GAMMA), payer=BOB, expect="STATE_UNFUNDED")
    scenario.bundle(put(GAMMA), payer=ALICE)


@FEES.case("NO and DEP precede STATE_FULL", "A8.3 A41.1", rollup_room=0)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA), fail(BETA), expect="NO:*")
    scenario.bundle(put(ALPHA), deps=[bytes(32)], expect="DEP:*")


@FEES.case("STATE_FULL precedes STATE_UNFUNDED", "A28.1 A41.1", rollup_room=0, fee_balances={ALICE: 1108}, **STATE_FEES)
def _(scenario: Scenario) -> None:
    scenario.bundle(put(GAMMA), expect="STATE_FULL")


@FEES.case("STATE_FULL precedes RESERVE", "A28.1 A41.1", rollup_room=0, has_executors=True)
def _(scenario: Scenario) -> None:
    overdraft = scenario.bundle(*move(DELTA, BETA, 1001), expect="STATE_FULL")
    scenario.yes(overdraft, is_false=True)


@FEES.case(
    "the deposit covers the growth of a payer who spends everything else",
    "A28c.1",
    has_executors=True,
    fee_balances={ALICE: 12_429, BOB: 1},
    **STATE_FEES,
)
def _(scenario: Scenario) -> None:
    # The first bundle costs 1,108, and deposits 10,000 for its key on alpha and 320 for growth. The payment of 1 and
    # its fee of 1,000 take the rest.
    bundle = scenario.hold()
    scenario.bundle(pay(BOB, 1))
    scenario.advance()
    scenario.yes(bundle)


@FEES.case("deliveries exceed the room of their destination, which then refuses sends", "A28b.2 A3b.1", rollup_room=1)
def _(scenario: Scenario) -> None:
    scenario.bundle(send(ALPHA, BETA, 5))
    scenario.advance()
    scenario.bundle(send(ALPHA, BETA, 5), expect="STATE_FULL")
    scenario.bundle(send(BETA, ALPHA, 6))
    scenario.expected_credits = {1: [5], 2: [6]}


@FEES.case("pay moves fee balance and has no leg leaf", "A27.1 A27.3")
def _(scenario: Scenario) -> None:
    scenario.bundle(pay(BOB, 500))
    scenario.bundle(pay(ALICE, 500))


@FEES.case("a pay that creates a fee balance pays for it and funds the next item", "A27.4")
def _(scenario: Scenario) -> None:
    scenario.bundle(pay(CAROL, 50_000))
    scenario.bundle(leg(ALPHA), payer=CAROL)


@FEES.case("pay spends what remains after its fee", "A27.1 A27.2", fee_balances={ALICE: 1500, BOB: 1500}, **FLAT_FEES)
def _(scenario: Scenario) -> None:
    scenario.bundle(pay(BOB, 501), expect="NO:system:INSUFFICIENT@legs[0].operations[0]")
    scenario.bundle(pay(ALICE, 500, signer=BOB), payer=BOB)


@FEES.case(
    "a new fee balance is paid for from what remains after the transfer",
    "A27.4",
    fee_balances={ALICE: 1311, BOB: 1312},
    **STATE_FEES,
)
def _(scenario: Scenario) -> None:
    # The bundle costs 1,108, the payment 100 and Carol's new entry 104, which makes 1,312.
    scenario.bundle(pay(CAROL, 100), expect="STATE_UNFUNDED")
    scenario.bundle(pay(CAROL, 100, signer=BOB), payer=BOB)


@FEES.case("a system item fails like any other leg, and NO precedes STATE_FULL", "A27.2 A41.1", room=NONCE_KEY_BYTES)
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(SYSTEM_NAMESPACE, HeightWindow(2, 3), op("pay", BOB, 0)), expect="NO:system:OUTSIDE_HEIGHTS*")
    scenario.bundle(system_leg("pay", BOB, 1, 1), expect="NO:system:BAD_ARGUMENT*")
    scenario.bundle(put(SYSTEM_NAMESPACE), expect="NO:system:UNKNOWN_OPERATION*")
    scenario.bundle(pay(b"short", 10**12), expect="NO:system:BAD_ARGUMENT*")
    scenario.bundle(pay(CAROL, 10**12), expect="NO:system:INSUFFICIENT*")
    scenario.bundle(pay(CAROL, 1), expect="STATE_FULL")


@FEES.case("a system item with further legs, deps or a deadline is malformed", "A27b.1 A27b.3")
def _(scenario: Scenario) -> None:
    scenario.bundle(pay(BOB, 1), put(ALPHA), expect="MALFORMED")
    scenario.bundle(pay(BOB, 1), deps=[bytes(32)], expect="MALFORMED")
    scenario.bundle(pay(BOB, 1), no_verdict=True, expect="MALFORMED")


@FEES.case("a system item whose leg has another shape is malformed", "A27b.2 A27b.3")
def _(scenario: Scenario) -> None:
    payment = op("pay", BOB, 1)
    for malformed in (
        pay(ALICE, 1, signer=BOB),
        leg(SYSTEM_NAMESPACE),
        leg(SYSTEM_NAMESPACE, payment, payment),
        leg(SYSTEM_NAMESPACE, payment, access={}),
        leg(SYSTEM_NAMESPACE, AtLeast("held", 0), payment),
    ):
        scenario.bundle(malformed, expect="MALFORMED")


@FEES.case("a bundle that shrinks one rollup more than it grows another earns nothing", "A28.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(GAMMA), leg(ALPHA, op("delete", "kv/text")))


@FEES.case("a destination that is exactly at its quota refuses sends", "A28b.2 A3b.1", rollup_room=0)
def _(scenario: Scenario) -> None:
    scenario.bundle(send(), expect="STATE_FULL")


# Transfers and reserves. The reserve of delta is 1,000 usd.


@TRANSFERS.case("empty blocks deliver nothing", "A19")
def _(scenario: Scenario) -> None:
    scenario.advance()


@TRANSFERS.case("a transfer is credited in the block of its bundle", "A19.1 A19b.1 A19d.1 A24.4 A24.5 A28b.2 A2.2")
def _(scenario: Scenario) -> None:
    scenario.bundle(send())
    scenario.advance(restart=True)
    scenario.expected_credits = {1: [5]}


@TRANSFERS.case("a transfer of an external rollup is credited in the block of its verdict", "A19.1 A19c.1 A24.1")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(send(source=DELTA))
    scenario.advance(restart=True)
    scenario.yes(bundle)
    scenario.expected_credits = {2: [5]}


@TRANSFERS.case("deliveries are in order of destination, and then of their sends", "A19.1 A19b.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(send(ALPHA, DELTA, 1), send(BETA, DELTA, 2), send(ALPHA, DELTA, 3), send(ALPHA, BETA, 4))
    scenario.expected_credits = {1: [4, 1, 2, 3]}


@TRANSFERS.case("an aborted bundle sends nothing, and its sends are no longer in flight", "A11.2 A11.4 A19c.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(send(), fail(BETA), expect="NO:*")
    # Delta is external, so this send stays in flight until the verdict aborts its bundle.
    bundle = scenario.bundle(fail(DELTA), send(), expect="NO:*")
    scenario.advance()
    scenario.no(bundle)
    scenario.expected_credits = {}


def _queue_transfer(scenario: Scenario) -> Transfer:
    """Commit a send of 5 usd to Bob on beta, and return its transfer."""
    bundle = scenario.bundle(send())
    return Transfer(
        source=ALPHA,
        destination=BETA,
        asset="usd",
        sender=ALICE,
        to=BOB,
        amount=5,
        bundle_id=bundle,
        leg=0,
        operation=0,
    )


@TRANSFERS.case("a delivery in a batch is invalid, even if its transfer is queued", "A19b.1")
def _(scenario: Scenario) -> None:
    transfer = _queue_transfer(scenario)
    scenario.add(transfer.item_bytes, "delivery", expect="UNKNOWN_KIND")
    scenario.expected_credits = {1: [5]}


@TRANSFERS.case("a delivery waits for a bundle on the same balance and satisfies a dep", "A19d.1 A24.4 A24.5 A16.1")
def _(scenario: Scenario) -> None:
    transfer = _queue_transfer(scenario)
    holder = scenario.bundle(leg(BETA, op("transfer", "usd", BOB, 1)), put(DELTA))
    scenario.advance()
    scenario.bundle(put(GAMMA), deps=[transfer.id], at=3)
    scenario.advance(restart=True)
    scenario.yes(holder)
    scenario.expected_credits = {3: [5]}


@TRANSFERS.case("a delivery is an ancestor in the assumptions of its external destination", "A19d.1 A9c.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(send(destination=DELTA))
    holder = scenario.bundle(leg(DELTA, op("transfer", "usd", BOB, 1)))
    scenario.advance()
    descendant = scenario.bundle(leg(DELTA, AtLeast(balance(BOB), 6)), at=3)
    scenario.yes(descendant)
    scenario.advance()
    scenario.yes(holder)
    scenario.expected_credits = {3: [5]}


@TRANSFERS.case(
    "a destination at its pending limit delays no other, and is served in the block of a timeout",
    "A19b.1 A19b.2 A19c.1 A28b.2 S2.1",
    max_pending_items_per_rollup=1,
    epoch_ms=3_000,
)
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(BETA, AtLeast(balance(BOB), 0)), put(EPSILON), expect="TIMEOUT:*", at=30)
    scenario.bundle(send(ALPHA, BETA, 5), leg(ALPHA, op("send", BETA, "usd", CAROL, 6)), send(ALPHA, DELTA, 7))
    scenario.advance(2, restart=True)
    scenario.advance(27)
    scenario.expected_credits = {1: [7], 30: [5, 6]}


@TRANSFERS.case("a block delivers 1,024 transfers to one destination", "A19b.2")
def _(scenario: Scenario) -> None:
    sends = [op("send", DELTA, "usd", BOB, 1)] * 64
    for source in (ALPHA, BETA):
        legs = [leg(source, *sends)] * 8
        scenario.bundle(*legs)
    scenario.bundle(send(ALPHA, DELTA, 2), send(ALPHA, EPSILON, 3))
    scenario.advance(restart=True)
    scenario.expected_credits = {1: [1] * 1_024 + [3], 2: [2]}


@TRANSFERS.case("a false YES cannot send more than the reserve", "A24.1 A24.2")
def _(scenario: Scenario) -> None:
    overdraft = scenario.bundle(send(DELTA, BETA, 1000), send(DELTA, ALPHA, 1), expect="RESERVE:delta")
    scenario.yes(overdraft, is_false=True)
    scenario.expected_credits = {}


@TRANSFERS.case("a false YES on malformed sends queues only the valid one", "A19.2", is_negative=True)
def _(scenario: Scenario) -> None:
    malformed = [op("send", destination, "usd", BOB, 1) for destination in (0, GAMMA, DELTA, 99, 2**64 - 1, "beta")]
    malformed += [op("send", BETA, asset, BOB, 1) for asset in ("u-d", "a" * 17, b"usd", 1)]
    malformed += [op("send", BETA, "usd", BOB, amount) for amount in (0, "1", ref(0, "absent"))]
    malformed += [op("send"), op("send", BETA, "usd", BOB), op("send", BETA, "usd", BOB, 1, 1)]
    malformed.append(op("send", BETA, "usd", b"short", 1))
    bundle = scenario.bundle(leg(DELTA), leg(DELTA, *malformed), send(source=DELTA))
    scenario.advance(restart=True)
    scenario.yes(bundle, is_false=True)
    scenario.expected_credits = {2: [5]}


@TRANSFERS.case("a destination cannot be a reference", "A19c.2")
def _(scenario: Scenario) -> None:
    legs = leg(ALPHA, op("read", "kv/n")), leg(ALPHA, op("send", ref(0, "value"), "usd", BOB, 1))
    scenario.bundle(*legs, expect="BAD_REFERENCE")


@TRANSFERS.case("a verdict carries the output that a send uses as its amount", "A19.1 A24.1")
def _(scenario: Scenario) -> None:
    reader = leg(DELTA, op("read", "kv/n"))
    for source in (DELTA, ALPHA):
        bundle = scenario.bundle(reader, leg(source, op("send", BETA, "usd", BOB, ref(0, "value"))))
        scenario.yes(bundle, outputs=[(0, "value", 7)])
    scenario.expected_credits = {1: [7, 7]}


@TRANSFERS.case("a burn and a mint move a whole reserve when they commit", "A24.1 A24.3")
def _(scenario: Scenario) -> None:
    bundle = scenario.bundle(*move(DELTA, ALPHA, 1000))
    scenario.advance()
    scenario.yes(bundle)


@TRANSFERS.case("a false YES cannot burn more than the reserve", "A24.2 A17.1")
def _(scenario: Scenario) -> None:
    overdraft = scenario.bundle(*move(DELTA, ALPHA, 1001), expect="RESERVE:delta")
    scenario.yes(overdraft, is_false=True)


@TRANSFERS.case("a false output cannot burn more than the reserve", "A24.1 A24.2")
def _(scenario: Scenario) -> None:
    amount = ref(0, "value")
    bundle = scenario.bundle(
        leg(DELTA, op("read", "kv/n")),
        leg(DELTA, op("burn", "usd", amount)),
        leg(ALPHA, op("mint", "usd", BOB, amount)),
        expect="RESERVE:delta",
    )
    scenario.yes(bundle, outputs=[(0, "value", 1001)], is_false=True)


@TRANSFERS.case("RESERVE names the lowest overdrawn rollup", "A24.2 A41.1")
def _(scenario: Scenario) -> None:
    overdraft = scenario.bundle(*move(EPSILON, ALPHA, 5000), *move(DELTA, ALPHA, 5000), expect="RESERVE:delta")
    scenario.yes(overdraft, DELTA, is_false=True)
    scenario.yes(overdraft, EPSILON, is_false=True)


@TRANSFERS.case("DEP precedes RESERVE", "A8.3 A41.1")
def _(scenario: Scenario) -> None:
    dep = scenario.bundle(fail(EPSILON), expect="NO:*")
    overdraft = scenario.bundle(*move(DELTA, ALPHA, 1001), deps=[dep], expect="DEP:*")
    scenario.yes(overdraft, is_false=True)
    scenario.no(dep, EPSILON)


@TRANSFERS.case(
    "a commit and a delivery in either direction change a rollup, but an abort does not", "A49b.1", has_executors=True
)
def _(scenario: Scenario) -> None:
    sending = scenario.bundle(
        leg(DELTA, op("send", ALPHA, "usd", BOB, 5)), leg(ALPHA, op("send", EPSILON, "usd", BOB, 6))
    )
    scenario.advance()
    scenario.yes(sending)
    scenario.advance()
    failing = scenario.bundle(fail(DELTA), put(EPSILON), expect="NO:delta:*")
    scenario.no(failing)
    scenario.roots(of_height=2)
    scenario.advance()
    scenario.expected_credits = {2: [5, 6]}


@TRANSFERS.case("bundles cannot take the room of deliveries", "A19", has_executors=True, max_pending_items_per_rollup=4)
def _(scenario: Scenario) -> None:
    for _ in range(4):
        scenario.bundle(leg(DELTA, op("transfer", "usd", BOB, 1)), expect="PENDING")
    recipients = (BOB, CAROL, BOB, CAROL)
    sends = [op("send", DELTA, "usd", recipient, amount) for amount, recipient in enumerate(recipients, start=1)]
    scenario.bundle(leg(ALPHA, *sends))
    scenario.expected_credits = {1: [2]}


@FEES.case("the stored sizes follow a state that grows and shrinks", "A28e.1")
def _(scenario: Scenario) -> None:
    scenario.bundle(put(ALPHA, value=bytes(100)))
    scenario.advance(restart=True)
    scenario.bundle(put(ALPHA))


@FEES.case(
    "the name of an exit opens nonce key 0 of a funded payer without room", "A28d.1", room=0, fee_base=0, **FLAT_FEES
)
def _(scenario: Scenario) -> None:
    withdraw = op("withdraw", BOB[:20], 1)
    scenario.bundle(leg(ALPHA, withdraw, signer=CAROL), payer=CAROL, expect="STATE_FULL")
    scenario.bundle(leg(ALPHA, withdraw, op("send", BETA, "usd", BOB, 1)), expect="STATE_FULL")
    scenario.bundle(leg(ALPHA, withdraw), nonce_key=1, expect="STATE_FULL")
    scenario.bundle(leg(ALPHA, withdraw), expect="NO:alpha:NO_BRIDGE@*")
    scenario.bundle(leg(ALPHA, op("unbond"), signer=BOB), payer=BOB, expect="NO:alpha:*")


@TRANSFERS.case("a system operation named send pays for a send, although it is unknown", "A19c")
def _(scenario: Scenario) -> None:
    scenario.bundle(system_leg("send", BETA), expect="NO:system:UNKNOWN_OPERATION@*")
