"""Cases for the operations of the built-in VMs, for conditions, and for the order of their failures."""

from sequencer_spec.encoding import U64_MAX
from sequencer_spec.generators.execution.network import ALICE, ALPHA, BETA, BOB, CAROL, FEED, GAMMA, balance
from sequencer_spec.generators.execution.scenario import READ, WRITE, Scenario, Suite, leg, op, put, ref
from sequencer_spec.types.bundle import AtLeast, Equals, HeightWindow, InRange, Leg, NonceIs, TimeWindow

OPERATIONS = Suite()
CONDITIONS = Suite()
FAILURES = Suite()
VM_RULES = "vms#built-in-vms"
CONDITION_RULES = "vms#conditions"
NONCE_KEY = f"nonce/{ALICE.hex()}"
MISSING_OUTPUT = ref(0, "missing")


def _add_case(suite: Suite, name: str, *, rules: str, legs: list[Leg], reverts: str = "") -> None:
    """Add a case with one bundle, which commits unless `reverts` gives the beginning of its reason."""

    @suite.case(name, rules)
    def _(scenario: Scenario) -> None:
        scenario.bundle(*legs, expect=f"NO:*:{reverts}*" if reverts else "COMMIT")


def _add_operation_case(name: str, *, legs: list[Leg], rules: str = VM_RULES, reverts: str = "") -> None:
    _add_case(OPERATIONS, name, rules=rules, legs=legs, reverts=reverts)


def _add_condition_case(name: str, *, legs: list[Leg], rules: str = CONDITION_RULES, reverts: str = "") -> None:
    _add_case(CONDITIONS, name, rules=rules, legs=legs, reverts=reverts)


def _add_order_case(code: str, *, precedes: str, where: str, legs: list[Leg]) -> None:
    """Add a bundle that reverts with `code`, although it also has the fault that `precedes` names."""
    name = f"{code} precedes {precedes} ({where})"
    _add_case(FAILURES, name, rules="vms#built-in-vms.1 A41.1", legs=legs, reverts=f"{code}@")


# The simplest cases of each suite

_add_case(OPERATIONS, "a leg without operations commits", rules=VM_RULES, legs=[leg(ALPHA)])
_add_case(CONDITIONS, "a leg without conditions commits", rules=CONDITION_RULES, legs=[leg(ALPHA)])
_add_case(
    CONDITIONS, "a leg with one true condition commits", rules=CONDITION_RULES, legs=[leg(ALPHA, Equals("kv/n", 7))]
)
_add_case(FAILURES, "an empty leg has no revert code", rules="A41", legs=[leg(ALPHA)])
_add_case(
    FAILURES,
    "a single failure gives its own code and position",
    rules="A41.1",
    legs=[leg(ALPHA, op("nothing"))],
    reverts="UNKNOWN_OPERATION@legs[0].operations[0]",
)

# Operations on keys and values

_add_operation_case(
    "set writes amounts and bytes", legs=[leg(GAMMA, op("set", "kv/a", U64_MAX), op("set", "kv/b", b"red"))]
)
_add_operation_case(
    "set with zero or no bytes deletes the key", legs=[leg(ALPHA, op("set", "kv/n", 0), op("set", "kv/text", b""))]
)
_add_operation_case("delete accepts an absent key", legs=[leg(ALPHA, op("delete", "kv/n"), op("delete", "kv/absent"))])
_add_operation_case("add outputs the sum", legs=[leg(ALPHA, op("add", "kv/n", U64_MAX - 7))])
_add_operation_case(
    "add beyond 2^64 - 1 overflows", legs=[leg(ALPHA, op("add", "kv/n", U64_MAX - 6))], reverts="OVERFLOW"
)
_add_operation_case("read outputs 0 for an absent key outside kv/", legs=[leg(GAMMA, op("read", "other"))])
_add_operation_case("read of bytes reverts", legs=[leg(ALPHA, op("read", "kv/text"))], reverts="NOT_AN_AMOUNT")
_add_operation_case(
    "the bare key kv/ is not writable",
    legs=[leg(GAMMA, op("set", "kv/", 1))],
    reverts="BAD_KEY",
)
_add_operation_case(
    "the bare key kv/ cannot be deleted",
    legs=[leg(GAMMA, op("delete", "kv/"))],
    reverts="BAD_KEY",
)
_add_operation_case(
    "add cannot write outside kv/",
    legs=[leg(GAMMA, op("add", "other", 1))],
    reverts="BAD_KEY",
)
_add_operation_case(
    "delete cannot write outside kv/",
    legs=[leg(GAMMA, op("delete", "other"))],
    rules="rpc#operations.1",
    reverts="BAD_KEY",
)
_add_operation_case(
    "set cannot write a balance", rules="A20.2", legs=[leg(ALPHA, op("set", balance(ALICE), 1))], reverts="BAD_KEY"
)
_add_operation_case("a key with a space is invalid", legs=[leg(GAMMA, op("read", "kv/a b"))], reverts="BAD_KEY")
_add_operation_case(
    "a key given as bytes has the wrong type", legs=[leg(GAMMA, op("set", b"kv/a", 1))], reverts="BAD_ARGUMENT"
)

# Operations that compare their arguments

_add_operation_case(
    "requirements hold at their bounds, and sums do not wrap",
    legs=[
        leg(
            GAMMA,
            op("require_at_least", 5, 2, 3),
            op("require_at_least", 5, U64_MAX, 1),
            op("require_at_most", 5, 2, 3),
            op("require_equal", 4, 4),
        )
    ],
)
_add_operation_case(
    "a sum below the minimum reverts", legs=[leg(GAMMA, op("require_at_least", 6, 2, 3))], reverts="BELOW_MINIMUM"
)
_add_operation_case(
    "a sum beyond 2^64 - 1 is above any maximum",
    legs=[leg(GAMMA, op("require_at_most", 9, U64_MAX, 1))],
    reverts="ABOVE_MAXIMUM",
)
_add_operation_case(
    "require_at_least needs a summand", legs=[leg(GAMMA, op("require_at_least", 0))], reverts="BAD_ARGUMENT"
)
_add_operation_case("unequal integers revert", legs=[leg(GAMMA, op("require_equal", 1, 2))], reverts="VALUES_DIFFER")

# Operations on balances. Alice has 1,000 usd on alpha and on beta.

_add_operation_case(
    "a transfer of everything deletes the key", rules="A20.2", legs=[leg(ALPHA, op("transfer", "usd", CAROL, 1000))]
)
_add_operation_case(
    "a transfer to oneself changes no balance", rules="A20.2", legs=[leg(ALPHA, op("transfer", "usd", ALICE, 1000))]
)
_add_operation_case(
    "a transfer above the balance reverts", legs=[leg(ALPHA, op("transfer", "usd", BOB, 1001))], reverts="INSUFFICIENT"
)
_add_operation_case(
    "a transfer of 0 is invalid", legs=[leg(ALPHA, op("transfer", "usd", BOB, 0))], reverts="BAD_ARGUMENT"
)
_add_operation_case(
    "an address of 31 bytes is invalid", legs=[leg(ALPHA, op("transfer", "usd", BOB[:31], 1))], reverts="BAD_ARGUMENT"
)
_add_operation_case(
    "an asset of 17 characters is invalid", legs=[leg(ALPHA, op("transfer", "a" * 17, BOB, 1))], reverts="BAD_ARGUMENT"
)
_add_operation_case(
    "a non-ASCII asset is invalid", legs=[leg(ALPHA, op("transfer", "usé", BOB, 1))], reverts="BAD_ARGUMENT"
)
_add_operation_case(
    "key_value has no transfer", legs=[leg(GAMMA, op("transfer", "usd", BOB, 1))], reverts="UNKNOWN_OPERATION"
)
_add_operation_case(
    "transfer has no swap", legs=[leg(ALPHA, op("swap", "usd", "eth", 100, 0))], reverts="UNKNOWN_OPERATION"
)
_add_operation_case("read_balance outputs the balance", legs=[leg(ALPHA, op("read_balance", "usd", BOB))])
_add_operation_case(
    "a mint beyond 2^64 - 1 overflows",
    legs=[leg(ALPHA, op("mint", "usd", BOB, U64_MAX), op("burn", "usd", U64_MAX))],
    reverts="OVERFLOW",
)

# Operations on the pool of beta, which holds 1,000 eth and 10,000 usd

# After the fee of 0.3%, 1,000 usd buy 1,000 * 997 // (10,000 + 997) = 90 eth.
_add_operation_case(
    "a swap pays exactly min_out after its fee", rules="A20.2", legs=[leg(BETA, op("swap", "usd", "eth", 1000, 90))]
)
_add_operation_case(
    "a swap below min_out reverts", legs=[leg(BETA, op("swap", "usd", "eth", 1000, 91))], reverts="SLIPPAGE"
)
_add_operation_case(
    "a swap that would pay 0 reverts", legs=[leg(BETA, op("swap", "usd", "eth", 1, 0))], reverts="SLIPPAGE"
)
_add_operation_case(
    "add_liquidity moves both assets into the pool",
    rules="A20.2",
    legs=[leg(BETA, op("swap", "usd", "eth", 500, 0), op("add_liquidity", "usd", "eth", 100, 10))],
)

# Sends and data rollups

_add_operation_case(
    "a send to the source is invalid", legs=[leg(ALPHA, op("send", ALPHA, "usd", BOB, 1))], reverts="BAD_DESTINATION"
)
_add_operation_case(
    "a send to a VM without balances is invalid",
    legs=[leg(ALPHA, op("send", GAMMA, "usd", BOB, 1))],
    reverts="BAD_DESTINATION",
)
_add_operation_case(
    "a leg may have many sends", rules="A19.1", legs=[leg(ALPHA, *[op("send", BETA, "usd", BOB, 1)] * 17)]
)
_add_operation_case("a data rollup has no operations", rules="A22", legs=[put(FEED)], reverts="UNKNOWN_OPERATION")

# Access sets and references

_add_operation_case(
    "a leg may touch the keys that it declares",
    rules="A7.1",
    legs=[leg(ALPHA, op("read", "kv/n"), op("set", "kv/a", 1), access={"kv/n": READ, "kv/a": WRITE})],
)
_add_operation_case(
    "a leg cannot read an undeclared key",
    rules="A7.1",
    legs=[leg(ALPHA, op("read", "kv/n"), access={})],
    reverts="ACCESS",
)
_add_operation_case(
    "a leg cannot write a key declared for reading",
    rules="A7.1",
    legs=[leg(ALPHA, op("delete", "kv/n"), access={"kv/n": READ})],
    reverts="ACCESS",
)
_add_operation_case(
    "a reference takes the last output of its name",
    rules="A15.2",
    legs=[leg(ALPHA, op("add", "kv/n", 1), op("add", "kv/n", 2)), leg(GAMMA, op("set", "kv/copy", ref(0, "value")))],
)
_add_operation_case(
    "a reference to a missing output reverts",
    rules="A15.1",
    legs=[put(ALPHA), leg(GAMMA, op("set", "kv/a", ref(0, "value")))],
    reverts="NO_OUTPUT",
)

# Conditions on values. On alpha, kv/n holds 7 and kv/text holds the bytes "blue".

_add_condition_case(
    "Equals compares amounts, bytes and absence",
    legs=[leg(ALPHA, Equals("kv/n", 7), Equals("kv/text", b"blue"), Equals("kv/absent", None))],
)
_add_condition_case(
    "Equals with another value aborts the bundle",
    rules="A5.1",
    legs=[leg(ALPHA, Equals("kv/n", 8))],
    reverts="NOT_EQUAL",
)
_add_condition_case("an amount does not equal bytes", legs=[leg(ALPHA, Equals("kv/n", b"\x07"))], reverts="NOT_EQUAL")
_add_condition_case("a present key does not equal nil", legs=[leg(ALPHA, Equals("kv/n", None))], reverts="NOT_EQUAL")
_add_condition_case(
    "bounds are inclusive, and an absent key is 0",
    legs=[leg(ALPHA, AtLeast("kv/n", 7), InRange("kv/n", 7, 7), AtLeast("kv/absent", 0), InRange("kv/absent", 0, 0))],
)
_add_condition_case(
    "AtLeast above the amount aborts the bundle", rules="A5.1", legs=[leg(ALPHA, AtLeast("kv/n", 8))], reverts="TOO_LOW"
)
_add_condition_case(
    "an amount below the range aborts the bundle",
    rules="A5.1",
    legs=[leg(ALPHA, InRange("kv/n", 8, 9))],
    reverts="OUT_OF_RANGE",
)
_add_condition_case(
    "an amount above the range aborts the bundle",
    rules="A5.1",
    legs=[leg(ALPHA, InRange("kv/n", 1, 6))],
    reverts="OUT_OF_RANGE",
)

# Conditions on the block, which has the height 1 and the time 1,000 ms

_add_condition_case(
    "windows that hold only this block are true",
    rules="A10.1 A10.2",
    legs=[leg(ALPHA, HeightWindow(1, 1), TimeWindow(1000, 1000))],
)
_add_condition_case(
    "a later height window is false", rules="A10.1", legs=[leg(ALPHA, HeightWindow(2, 9))], reverts="OUTSIDE_HEIGHTS"
)
_add_condition_case(
    "a time window that opens after the block is false",
    rules="A10.2",
    legs=[leg(ALPHA, TimeWindow(1001, U64_MAX))],
    reverts="OUTSIDE_TIMES",
)
_add_condition_case(
    "a time window that closed before the block is false",
    rules="A10.1",
    legs=[leg(ALPHA, TimeWindow(0, 999))],
    reverts="OUTSIDE_TIMES",
)

# Conditions on nonces

_add_condition_case(
    "the rest of the bundle sees the incremented nonce",
    rules="A6b.2 A6b.3",
    legs=[leg(ALPHA, NonceIs(ALICE, 0), Equals(NONCE_KEY, 1)), leg(ALPHA, NonceIs(ALICE, 1))],
)
_add_condition_case(
    "an abort undoes the nonce increment",
    rules="A6b.3",
    legs=[leg(ALPHA, NonceIs(ALICE, 0)), leg(BETA, AtLeast("kv/n", 1))],
    reverts="TOO_LOW",
)
_add_condition_case("a wrong nonce aborts the bundle", legs=[leg(ALPHA, NonceIs(ALICE, 1))], reverts="WRONG_NONCE")
_add_condition_case(
    "a leg cannot use another account's nonce", rules="A6b.1", legs=[leg(ALPHA, NonceIs(BOB, 0))], reverts="NOT_SIGNER"
)
_add_condition_case(
    "NonceIs needs write access",
    rules="A7.1",
    legs=[leg(ALPHA, NonceIs(ALICE, 0), access={NONCE_KEY: READ})],
    reverts="ACCESS",
)


@CONDITIONS.case("nonces persist across bundles and are separate for each rollup", "A6b.3")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, NonceIs(ALICE, 0)))
    scenario.advance()
    scenario.bundle(leg(ALPHA, NonceIs(ALICE, 1)), leg(BETA, NonceIs(ALICE, 0)))


# The order of failures in the name and the arguments of an operation

_add_order_case(
    "UNKNOWN_OPERATION",
    precedes="NO_OUTPUT",
    where="an operation",
    legs=[put(ALPHA), leg(BETA, op("nothing", MISSING_OUTPUT))],
)
_add_order_case(
    "NO_OUTPUT",
    precedes="BAD_ARGUMENT",
    where="the number of arguments",
    legs=[put(ALPHA), leg(BETA, op("set", MISSING_OUTPUT))],
)
_add_order_case(
    "NO_OUTPUT",
    precedes="BAD_KEY",
    where="an earlier argument",
    legs=[put(ALPHA), leg(BETA, op("set", "kv/", MISSING_OUTPUT))],
)
_add_order_case(
    "BAD_ARGUMENT", precedes="BAD_KEY", where="the number of arguments", legs=[leg(ALPHA, op("set", "kv/"))]
)
_add_order_case(
    "BAD_ARGUMENT", precedes="BAD_DESTINATION", where="the number of arguments", legs=[leg(ALPHA, op("send", 99))]
)
_add_order_case(
    "BAD_KEY", precedes="BAD_ARGUMENT", where="a later argument", legs=[leg(ALPHA, op("set", "kv/", "text"))]
)
_add_order_case(
    "BAD_DESTINATION",
    precedes="BAD_ARGUMENT",
    where="a later argument",
    legs=[leg(ALPHA, op("send", 99, "usd", BOB, 0))],
)
_add_order_case("BAD_KEY", precedes="ACCESS", where="set", legs=[leg(ALPHA, op("set", "other", 1), access={})])
_add_order_case(
    "BAD_ARGUMENT",
    precedes="ACCESS",
    where="a swap of an asset for itself",
    legs=[leg(BETA, op("swap", "usd", "usd", 1, 0), access={})],
)
_add_order_case(
    "BAD_ARGUMENT", precedes="INSUFFICIENT", where="transfer", legs=[leg(ALPHA, op("transfer", "usd", b"short", 1001))]
)

# The order of failures in the reads and writes of an operation

_add_order_case("ACCESS", precedes="NOT_AN_AMOUNT", where="a read", legs=[leg(ALPHA, op("read", "kv/text"), access={})])
_add_order_case(
    "NOT_AN_AMOUNT",
    precedes="ACCESS",
    where="the write of add",
    legs=[leg(ALPHA, op("add", "kv/text", 1), access={"kv/text": READ})],
)
_add_order_case(
    "ACCESS", precedes="OVERFLOW", where="a write", legs=[leg(ALPHA, op("add", "kv/n", U64_MAX), access={"kv/n": READ})]
)
_add_order_case(
    "ACCESS",
    precedes="INSUFFICIENT",
    where="the read of a debit",
    legs=[leg(ALPHA, op("transfer", "usd", BOB, 1001), access={})],
)
_add_order_case(
    "INSUFFICIENT",
    precedes="ACCESS",
    where="the write of a debit",
    legs=[leg(ALPHA, op("transfer", "usd", ALICE, 1001), access={balance(ALICE): READ})],
)
_add_order_case(
    "INSUFFICIENT",
    precedes="ACCESS",
    where="the credit",
    legs=[leg(ALPHA, op("transfer", "usd", BOB, 1001), access={balance(ALICE): WRITE})],
)
_add_order_case(
    "ACCESS",
    precedes="NO_POOL",
    where="swap",
    legs=[leg(BETA, op("swap", "usd", "btc", 1, 0), access={"pool/btc-usd/usd": READ})],
)
_add_order_case("NO_POOL", precedes="SLIPPAGE", where="swap", legs=[leg(BETA, op("swap", "usd", "btc", 1, 5))])
_add_order_case(
    "SLIPPAGE",
    precedes="ACCESS",
    where="the debit of swap",
    legs=[leg(BETA, op("swap", "usd", "eth", 100, 999), access={"pool/eth-usd/eth": WRITE, "pool/eth-usd/usd": WRITE})],
)
_add_order_case(
    "SLIPPAGE", precedes="INSUFFICIENT", where="swap", legs=[leg(BETA, op("swap", "usd", "eth", 1001, 999))]
)
_add_order_case(
    "INSUFFICIENT", precedes="OVERFLOW", where="swap", legs=[leg(BETA, op("swap", "usd", "eth", U64_MAX, 0))]
)
_add_order_case(
    "ACCESS",
    precedes="INSUFFICIENT",
    where="the second asset of add_liquidity",
    legs=[
        leg(BETA, op("add_liquidity", "usd", "eth", 1, 1), access={balance(ALICE): WRITE, balance(ALICE, "eth"): WRITE})
    ],
)

# The order of failures within a condition

_add_order_case("ACCESS", precedes="NOT_EQUAL", where="Equals", legs=[leg(ALPHA, Equals("kv/n", 8), access={})])
_add_order_case(
    "ACCESS", precedes="NOT_AN_AMOUNT", where="AtLeast", legs=[leg(ALPHA, AtLeast("kv/text", 1), access={})]
)
_add_order_case("NOT_AN_AMOUNT", precedes="TOO_LOW", where="AtLeast", legs=[leg(ALPHA, AtLeast("kv/text", 1))])
_add_order_case("NOT_AN_AMOUNT", precedes="OUT_OF_RANGE", where="InRange", legs=[leg(ALPHA, InRange("kv/text", 1, 2))])
_add_order_case("NOT_SIGNER", precedes="ACCESS", where="NonceIs", legs=[leg(ALPHA, NonceIs(BOB, 1), access={})])
_add_order_case(
    "ACCESS", precedes="WRONG_NONCE", where="the read of NonceIs", legs=[leg(ALPHA, NonceIs(ALICE, 1), access={})]
)
_add_order_case(
    "WRONG_NONCE",
    precedes="ACCESS",
    where="the write of NonceIs",
    legs=[leg(ALPHA, NonceIs(ALICE, 1), access={NONCE_KEY: READ})],
)

# The order of failures in different parts of a bundle

_add_case(
    FAILURES,
    "an earlier condition precedes a later one",
    rules="A8b.2 A41.1",
    legs=[leg(ALPHA, AtLeast("kv/n", 8), Equals("kv/n", 8))],
    reverts="TOO_LOW@legs[0].conditions[0]",
)
_add_case(
    FAILURES,
    "a condition precedes an operation",
    rules="A8b.2 A41.1",
    legs=[leg(ALPHA, Equals("kv/n", 8), op("nothing"))],
    reverts="NOT_EQUAL@legs[0].conditions[0]",
)
_add_case(
    FAILURES,
    "an earlier operation precedes a later unknown one",
    rules="A8b.2 A41.1",
    legs=[leg(ALPHA, op("require_equal", 1, 2), op("nothing"))],
    reverts="VALUES_DIFFER@legs[0].operations[0]",
)
_add_case(
    FAILURES,
    "an operation precedes a condition of a later leg on its rollup",
    rules="A8b.3 A41.1",
    legs=[leg(ALPHA, op("nothing")), leg(ALPHA, Equals("kv/n", 8))],
    reverts="UNKNOWN_OPERATION@legs[0]",
)
_add_case(
    FAILURES,
    "a lower rollup precedes an earlier leg",
    rules="A8.3 A41.1",
    legs=[leg(BETA, op("nothing")), leg(ALPHA, Equals("kv/n", 8))],
    reverts="NOT_EQUAL@legs[1]",
)
_add_case(
    FAILURES,
    "a leg that references a failed leg does not check its conditions",
    rules="A8b.4 A41.1",
    legs=[leg(BETA, op("nothing")), leg(ALPHA, Equals("kv/n", 8), op("set", "kv/a", MISSING_OUTPUT))],
    reverts="UNKNOWN_OPERATION@legs[0]",
)
_add_case(
    FAILURES,
    "a leg behind a skipped leg on its rollup does not run",
    rules="A8b.4 A41.1",
    legs=[leg(BETA, op("nothing")), leg(ALPHA, op("set", "kv/a", MISSING_OUTPUT)), leg(ALPHA, Equals("kv/n", 8))],
    reverts="UNKNOWN_OPERATION@legs[0]",
)


@CONDITIONS.case("an empty range is well-formed and never holds", "vms#conditions")
def _(scenario: Scenario) -> None:
    scenario.bundle(leg(ALPHA, InRange("kv/n", 8, 6)), expect="NO:alpha:OUT_OF_RANGE@*")
    scenario.bundle(leg(ALPHA, HeightWindow(2, 0)), expect="NO:alpha:OUTSIDE_HEIGHTS@*")
