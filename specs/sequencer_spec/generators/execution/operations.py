"""Cases for the operations of the built-in VMs, for conditions, and for the order of their failures."""

from __future__ import annotations

from sequencer_spec.encoding import U64_MAX
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BETA, BOB, CAROL, FEED, GAMMA, balance
from sequencer_spec.generators.execution.scenario import READ, WRITE, Scenario, Suite, leg, op, put, ref
from sequencer_spec.types.bundle import AtLeast, Equals, HeightWindow, InRange, Leg, NonceIs, TimeWindow

OPERATIONS = Suite()
CONDITIONS = Suite()
FAILURES = Suite()
VM = "atomicity#built-in-vms"
CONDITION = "atomicity#conditions"
ORDER = "atomicity#built-in-vms.1"
NONCE = f"nonce/{ALICE.hex()}"
SEND = op("send", BETA, "usd", BOB, 1)


def add(suite: Suite, name: str, rules: str, outcome: str, *legs: Leg) -> None:
    """Add a case with one bundle, whose outcome is COMMIT or the given revert code."""
    suite.case(name, rules)(lambda s: s.bundle(*legs, expect=outcome if outcome == "COMMIT" else f"NO:*:{outcome}*"))


for name, rules, outcome, *legs in (
    ("set writes amounts and bytes", VM, "COMMIT", leg(GAMMA, op("set", "kv/a", U64_MAX), op("set", "kv/b", b"red"))),
    (
        "set with zero or no bytes deletes the key",
        VM,
        "COMMIT",
        leg(ALPHA, op("set", "kv/n", 0), op("set", "kv/text", b"")),
    ),
    ("delete accepts an absent key", VM, "COMMIT", leg(ALPHA, op("delete", "kv/n"), op("delete", "kv/absent"))),
    ("add outputs the sum", VM, "COMMIT", leg(ALPHA, op("add", "kv/n", U64_MAX - 7))),
    ("add beyond 2^64 - 1 overflows", VM, "OVERFLOW", leg(ALPHA, op("add", "kv/n", U64_MAX - 6))),
    ("read outputs 0 for an absent key outside kv/", VM, "COMMIT", leg(GAMMA, op("read", "other"))),
    ("read of bytes reverts", VM, "NOT_AN_AMOUNT", leg(ALPHA, op("read", "kv/text"))),
    ("the bare key kv/ is not writable", f"{VM} rpc#operations.1", "BAD_KEY", leg(GAMMA, op("set", "kv/", 1))),
    ("the bare key kv/ cannot be deleted", "rpc#operations.1", "BAD_KEY", leg(GAMMA, op("delete", "kv/"))),
    ("add cannot write outside kv/", "rpc#operations.1", "BAD_KEY", leg(GAMMA, op("add", "other", 1))),
    ("set cannot write a balance", "A20.2", "BAD_KEY", leg(ALPHA, op("set", balance(ALICE), 1))),
    ("a key with a space is invalid", VM, "BAD_KEY", leg(GAMMA, op("read", "kv/a b"))),
    ("a key given as bytes has the wrong type", VM, "BAD_ARGUMENT", leg(GAMMA, op("set", b"kv/a", 1))),
    (
        "requirements hold at their bounds, and sums do not wrap",
        VM,
        "COMMIT",
        leg(
            GAMMA,
            op("require_at_least", 5, 2, 3),
            op("require_at_least", 5, U64_MAX, 1),
            op("require_at_most", 5, 2, 3),
            op("require_equal", 4, 4),
        ),
    ),
    ("a sum below the minimum reverts", VM, "BELOW_MINIMUM", leg(GAMMA, op("require_at_least", 6, 2, 3))),
    (
        "a sum beyond 2^64 - 1 is above any maximum",
        VM,
        "ABOVE_MAXIMUM",
        leg(GAMMA, op("require_at_most", 9, U64_MAX, 1)),
    ),
    ("require_at_least needs a summand", VM, "BAD_ARGUMENT", leg(GAMMA, op("require_at_least", 0))),
    ("unequal integers revert", VM, "VALUES_DIFFER", leg(GAMMA, op("require_equal", 1, 2))),
    ("a transfer of everything deletes the key", "A20.2", "COMMIT", leg(ALPHA, op("transfer", "usd", CAROL, 1000))),
    ("a transfer to oneself changes no balance", "A20.2", "COMMIT", leg(ALPHA, op("transfer", "usd", ALICE, 1000))),
    ("a transfer above the balance reverts", VM, "INSUFFICIENT", leg(ALPHA, op("transfer", "usd", BOB, 1001))),
    ("a transfer of 0 is invalid", VM, "BAD_ARGUMENT", leg(ALPHA, op("transfer", "usd", BOB, 0))),
    ("an address of 31 bytes is invalid", VM, "BAD_ARGUMENT", leg(ALPHA, op("transfer", "usd", BOB[:31], 1))),
    ("an asset of 17 characters is invalid", VM, "BAD_ARGUMENT", leg(ALPHA, op("transfer", "a" * 17, BOB, 1))),
    ("a non-ASCII asset is invalid", VM, "BAD_ARGUMENT", leg(ALPHA, op("transfer", "usé", BOB, 1))),
    ("key_value has no transfer", VM, "UNKNOWN_OPERATION", leg(GAMMA, op("transfer", "usd", BOB, 1))),
    ("transfer has no swap", VM, "UNKNOWN_OPERATION", leg(ALPHA, op("swap", "usd", "eth", 100, 0))),
    ("read_balance outputs the balance", VM, "COMMIT", leg(ALPHA, op("read_balance", "usd", BOB))),
    (
        "a mint beyond 2^64 - 1 overflows",
        VM,
        "OVERFLOW",
        leg(ALPHA, op("mint", "usd", BOB, U64_MAX), op("burn", "usd", U64_MAX)),
    ),
    ("a swap pays exactly min_out after its fee", "A20.2", "COMMIT", leg(BETA, op("swap", "usd", "eth", 1000, 90))),
    ("a swap below min_out reverts", VM, "SLIPPAGE", leg(BETA, op("swap", "usd", "eth", 1000, 91))),
    ("a swap that would pay 0 reverts", VM, "SLIPPAGE", leg(BETA, op("swap", "usd", "eth", 1, 0))),
    (
        "add_liquidity moves both assets into the pool",
        "A20.2",
        "COMMIT",
        leg(BETA, op("swap", "usd", "eth", 500, 0), op("add_liquidity", "usd", "eth", 100, 10)),
    ),
    ("a send to the source is invalid", VM, "BAD_DESTINATION", leg(ALPHA, op("send", ALPHA, "usd", BOB, 1))),
    ("a send to a VM without balances is invalid", VM, "BAD_DESTINATION", leg(ALPHA, op("send", GAMMA, "usd", BOB, 1))),
    ("a leg may have many sends", "A19.1", "COMMIT", leg(ALPHA, *[SEND] * 17)),
    ("a data rollup has no operations", "A22", "UNKNOWN_OPERATION", put(FEED)),
    (
        "a leg may touch the keys that it declares",
        "A7.1",
        "COMMIT",
        leg(ALPHA, op("read", "kv/n"), op("set", "kv/a", 1), access={"kv/n": READ, "kv/a": WRITE}),
    ),
    ("a leg cannot read an undeclared key", "A7.1", "ACCESS", leg(ALPHA, op("read", "kv/n"), access={})),
    (
        "a leg cannot write a key declared for reading",
        "A7.1",
        "ACCESS",
        leg(ALPHA, op("delete", "kv/n"), access={"kv/n": READ}),
    ),
    (
        "a reference takes the last output of its name",
        "A15.2",
        "COMMIT",
        leg(ALPHA, op("add", "kv/n", 1), op("add", "kv/n", 2)),
        leg(GAMMA, op("set", "kv/copy", ref(0, "value"))),
    ),
    (
        "a reference to a missing output reverts",
        "A15.1",
        "NO_OUTPUT",
        put(ALPHA),
        leg(GAMMA, op("set", "kv/a", ref(0, "value"))),
    ),
):
    add(OPERATIONS, name, rules, outcome, *legs)

for name, rules, outcome, *legs in (
    (
        "Equals compares amounts, bytes and absence",
        CONDITION,
        "COMMIT",
        leg(ALPHA, Equals("kv/n", 7), Equals("kv/text", b"blue"), Equals("kv/absent", None)),
    ),
    ("Equals with another value aborts the bundle", "A5.1", "NOT_EQUAL", leg(ALPHA, Equals("kv/n", 8))),
    ("an amount does not equal bytes", CONDITION, "NOT_EQUAL", leg(ALPHA, Equals("kv/n", b"\x07"))),
    ("a present key does not equal nil", CONDITION, "NOT_EQUAL", leg(ALPHA, Equals("kv/n", None))),
    (
        "bounds are inclusive, and an absent key is 0",
        CONDITION,
        "COMMIT",
        leg(ALPHA, AtLeast("kv/n", 7), InRange("kv/n", 7, 7), AtLeast("kv/absent", 0), InRange("kv/absent", 0, 0)),
    ),
    ("AtLeast above the amount aborts the bundle", "A5.1", "TOO_LOW", leg(ALPHA, AtLeast("kv/n", 8))),
    ("an amount below the range aborts the bundle", "A5.1", "OUT_OF_RANGE", leg(ALPHA, InRange("kv/n", 8, 9))),
    ("an amount above the range aborts the bundle", "A5.1", "OUT_OF_RANGE", leg(ALPHA, InRange("kv/n", 1, 6))),
    (
        "windows that hold only this block are true",
        "A10.1 A10.2",
        "COMMIT",
        leg(ALPHA, HeightWindow(1, 1), TimeWindow(1000, 1000)),
    ),
    ("a later height window is false", "A10.1", "OUTSIDE_HEIGHTS", leg(ALPHA, HeightWindow(2, 9))),
    (
        "a time window that opens after the block is false",
        "A10.2",
        "OUTSIDE_TIMES",
        leg(ALPHA, TimeWindow(1001, U64_MAX)),
    ),
    ("a time window that closed before the block is false", "A10.1", "OUTSIDE_TIMES", leg(ALPHA, TimeWindow(0, 999))),
    (
        "the rest of the bundle sees the incremented nonce",
        "A6.3 A6.4",
        "COMMIT",
        leg(ALPHA, NonceIs(ALICE, 0), Equals(NONCE, 1)),
        leg(ALPHA, NonceIs(ALICE, 1)),
    ),
    (
        "an abort undoes the nonce increment",
        "A6.4",
        "TOO_LOW",
        leg(ALPHA, NonceIs(ALICE, 0)),
        leg(BETA, AtLeast("kv/n", 1)),
    ),
    ("a wrong nonce aborts the bundle", CONDITION, "WRONG_NONCE", leg(ALPHA, NonceIs(ALICE, 1))),
    ("a leg cannot use another account's nonce", "A6.2", "NOT_SIGNER", leg(ALPHA, NonceIs(BOB, 0))),
    ("NonceIs needs write access", "A7.1", "ACCESS", leg(ALPHA, NonceIs(ALICE, 0), access={NONCE: READ})),
):
    add(CONDITIONS, name, rules, outcome, *legs)

MISSING = ref(0, "missing")
OWN = balance(ALICE)
POOL = {"pool/eth-usd/eth": WRITE, "pool/eth-usd/usd": WRITE}
for first, second, where, *legs in (
    ("UNKNOWN_OPERATION", "NO_OUTPUT", "an operation", put(ALPHA), leg(BETA, op("nothing", MISSING))),
    ("NO_OUTPUT", "BAD_ARGUMENT", "the number of arguments", put(ALPHA), leg(BETA, op("set", MISSING))),
    ("NO_OUTPUT", "BAD_KEY", "an earlier argument", put(ALPHA), leg(BETA, op("set", "kv/", MISSING))),
    ("BAD_ARGUMENT", "BAD_KEY", "the number of arguments", leg(ALPHA, op("set", "kv/"))),
    ("BAD_ARGUMENT", "BAD_DESTINATION", "the number of arguments", leg(ALPHA, op("send", 99))),
    ("BAD_KEY", "BAD_ARGUMENT", "a later argument", leg(ALPHA, op("set", "kv/", "text"))),
    ("BAD_DESTINATION", "BAD_ARGUMENT", "a later argument", leg(ALPHA, op("send", 99, "usd", BOB, 0))),
    ("BAD_KEY", "ACCESS", "set", leg(ALPHA, op("set", "other", 1), access={})),
    ("BAD_ARGUMENT", "ACCESS", "a swap of an asset for itself", leg(BETA, op("swap", "usd", "usd", 1, 0), access={})),
    ("BAD_ARGUMENT", "INSUFFICIENT", "transfer", leg(ALPHA, op("transfer", "usd", b"short", 1001))),
    ("ACCESS", "NOT_AN_AMOUNT", "a read", leg(ALPHA, op("read", "kv/text"), access={})),
    ("NOT_AN_AMOUNT", "ACCESS", "the write of add", leg(ALPHA, op("add", "kv/text", 1), access={"kv/text": READ})),
    ("ACCESS", "OVERFLOW", "a write", leg(ALPHA, op("add", "kv/n", U64_MAX), access={"kv/n": READ})),
    ("ACCESS", "INSUFFICIENT", "the read of a debit", leg(ALPHA, op("transfer", "usd", BOB, 1001), access={})),
    (
        "INSUFFICIENT",
        "ACCESS",
        "the write of a debit",
        leg(ALPHA, op("transfer", "usd", ALICE, 1001), access={OWN: READ}),
    ),
    ("INSUFFICIENT", "ACCESS", "the credit", leg(ALPHA, op("transfer", "usd", BOB, 1001), access={OWN: WRITE})),
    ("ACCESS", "NO_POOL", "swap", leg(BETA, op("swap", "usd", "btc", 1, 0), access={"pool/btc-usd/usd": READ})),
    ("NO_POOL", "SLIPPAGE", "swap", leg(BETA, op("swap", "usd", "btc", 1, 5))),
    ("SLIPPAGE", "ACCESS", "the debit of swap", leg(BETA, op("swap", "usd", "eth", 100, 999), access=POOL)),
    ("SLIPPAGE", "INSUFFICIENT", "swap", leg(BETA, op("swap", "usd", "eth", 1001, 999))),
    ("INSUFFICIENT", "OVERFLOW", "swap", leg(BETA, op("swap", "usd", "eth", U64_MAX, 0))),
    (
        "ACCESS",
        "INSUFFICIENT",
        "the second asset of add_liquidity",
        leg(BETA, op("add_liquidity", "usd", "eth", 1, 1), access={OWN: WRITE, balance(ALICE, "eth"): WRITE}),
    ),
    ("ACCESS", "NOT_EQUAL", "Equals", leg(ALPHA, Equals("kv/n", 8), access={})),
    ("ACCESS", "NOT_AN_AMOUNT", "AtLeast", leg(ALPHA, AtLeast("kv/text", 1), access={})),
    ("NOT_AN_AMOUNT", "TOO_LOW", "AtLeast", leg(ALPHA, AtLeast("kv/text", 1))),
    ("NOT_AN_AMOUNT", "OUT_OF_RANGE", "InRange", leg(ALPHA, InRange("kv/text", 1, 2))),
    ("NOT_SIGNER", "ACCESS", "NonceIs", leg(ALPHA, NonceIs(BOB, 1), access={})),
    ("ACCESS", "WRONG_NONCE", "the read of NonceIs", leg(ALPHA, NonceIs(ALICE, 1), access={})),
    ("WRONG_NONCE", "ACCESS", "the write of NonceIs", leg(ALPHA, NonceIs(ALICE, 1), access={NONCE: READ})),
):
    add(FAILURES, f"{first} precedes {second} ({where})", f"{ORDER} A41.1", f"{first}@", *legs)

for name, rules, outcome, *legs in (
    (
        "an earlier condition precedes a later one",
        "A8.4",
        "TOO_LOW@legs[0].conditions[0]",
        leg(ALPHA, AtLeast("kv/n", 8), Equals("kv/n", 8)),
    ),
    (
        "a condition precedes an operation",
        "A8.4",
        "NOT_EQUAL@legs[0].conditions[0]",
        leg(ALPHA, Equals("kv/n", 8), op("nothing")),
    ),
    (
        "an earlier operation precedes a later unknown one",
        "A8.4",
        "VALUES_DIFFER@legs[0].operations[0]",
        leg(ALPHA, op("require_equal", 1, 2), op("nothing")),
    ),
    (
        "an operation precedes a condition of a later leg on its rollup",
        "A8.5",
        "UNKNOWN_OPERATION@legs[0]",
        leg(ALPHA, op("nothing")),
        leg(ALPHA, Equals("kv/n", 8)),
    ),
    (
        "a lower rollup precedes an earlier leg",
        "A8.8",
        "NOT_EQUAL@legs[1]",
        leg(BETA, op("nothing")),
        leg(ALPHA, Equals("kv/n", 8)),
    ),
    (
        "a leg that references a failed leg does not check its conditions",
        "A8.6",
        "UNKNOWN_OPERATION@legs[0]",
        leg(BETA, op("nothing")),
        leg(ALPHA, Equals("kv/n", 8), op("set", "kv/a", MISSING)),
    ),
    (
        "a leg behind a skipped leg on its rollup does not run",
        "A8.6",
        "UNKNOWN_OPERATION@legs[0]",
        leg(BETA, op("nothing")),
        leg(ALPHA, op("set", "kv/a", MISSING)),
        leg(ALPHA, Equals("kv/n", 8)),
    ),
):
    add(FAILURES, name, f"{rules} A41.1", outcome, *legs)


@CONDITIONS.case("nonces persist across bundles and are separate for each rollup", "A6.4")
def _(s: Scenario) -> None:
    s.bundle(leg(ALPHA, NonceIs(ALICE, 0)))
    s.advance()
    s.bundle(leg(ALPHA, NonceIs(ALICE, 1)), leg(BETA, NonceIs(ALICE, 0)))
