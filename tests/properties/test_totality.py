"""Arbitrary items never make execution raise, even on states with extreme or wrongly typed values."""

from dataclasses import replace

from hypothesis import given, settings
from hypothesis import strategies as st

from sequencer.protocol.items.bundle import (
    AccessMode,
    AtLeast,
    Condition,
    Equals,
    HeightWindow,
    InRange,
    Leg,
    NonceIs,
    Operation,
    OutputReference,
    TimeWindow,
)
from sequencer.protocol.items.client_item import SignedBundle
from sequencer.protocol.items.item import check_item
from sequencer.protocol.primitives import RollupId, StateValue
from sequencer.testing.divergence import read_execution
from sequencer.testing.simulation.reference import ReferenceInterpreter
from tests.support.core.execution import ALICE, ALPHA, BETA, BOB, GAMMA, GENESIS, EngineHarness, verify_token

U64 = 2**64 - 1
EDGE_VALUES: dict[str, StateValue] = {
    f"nonce/{ALICE.hex()}": U64 - 1,
    f"nonce/{BOB.hex()}": b"nonce",
    "kv/a": U64,
    "kv/b": b"b",
}
RICH: dict[RollupId, dict[str, StateValue]] = {
    ALPHA: {f"balance/USD/{ALICE.hex()}": U64 - 4, f"balance/USD/{BOB.hex()}": 1, f"balance/ETH/{BOB.hex()}": 5},
    BETA: {"pool/ETH-USD/ETH": U64 - 10, "pool/ETH-USD/USD": 1, "pool/DOT-USD/DOT": 3, "pool/DOT-USD/USD": 2},
    GAMMA: {f"balance/ETH/{ALICE.hex()}": 5},
}
"""The supplies of USD and ETH are at the u64 limit."""
HOSTILE = replace(
    GENESIS,
    rollups=tuple(
        replace(rollup, state=tuple(sorted({**EDGE_VALUES, **RICH[rollup.id]}.items()))) for rollup in GENESIS.rollups
    ),
)
"""A genesis whose values are at their bounds or of an unexpected type."""

SIGNERS = st.sampled_from((ALICE, BOB))
AMOUNTS = st.sampled_from((0, 1, 2, 1_000, U64 - 1, U64))
KEYS = st.sampled_from([*sorted({**EDGE_VALUES, **RICH[ALPHA], **RICH[BETA]}), "kv/c", "kv/", "outside"])
TEXTS = st.sampled_from(("USD", "ETH", "DOT", "", "é", "a" * 17, "kv/", "kv/a b")) | KEYS
BLOBS = st.sampled_from((ALICE, BOB, b"", b"x" * 31, b"y" * 1_024))
ASSETS = st.sampled_from(("USD", "ETH", "DOT"))
KV_KEYS = st.sampled_from(("kv/a", "kv/b", "kv/c"))
NAMES = st.sampled_from(("set", "delete", "add", "transfer", "swap", "add_liquidity", "explode"))


def make_operations(leg: int) -> st.SearchStrategy[Operation]:
    """Return a strategy for the operations of leg number `leg`, biased towards well-typed arguments."""
    amounts: st.SearchStrategy[int | OutputReference] = AMOUNTS
    if leg:
        amounts |= st.builds(
            OutputReference, st.integers(0, leg - 1), st.sampled_from(("amount", "out", "value", "nothing"))
        )
    plausible = (
        st.builds(Operation, st.just("transfer"), st.tuples(ASSETS, SIGNERS, amounts)),
        st.builds(Operation, st.just("swap"), st.tuples(ASSETS, ASSETS, amounts, AMOUNTS)),
        st.builds(Operation, st.just("add_liquidity"), st.tuples(ASSETS, ASSETS, amounts, amounts)),
        st.builds(Operation, st.sampled_from(("set", "add")), st.tuples(KV_KEYS, amounts)),
        st.builds(Operation, st.just("set"), st.tuples(KV_KEYS, BLOBS)),
    )
    arguments = st.lists(amounts | TEXTS | BLOBS, max_size=5).map(lambda found: tuple(found))
    return st.one_of(*plausible, *plausible, st.builds(Operation, NAMES, arguments))


CONDITIONS: st.SearchStrategy[Condition] = st.one_of(
    st.builds(Equals, KEYS, st.sampled_from((None, 1, U64, b"b"))),
    st.builds(AtLeast, KEYS, AMOUNTS),
    st.builds(InRange, KEYS, AMOUNTS, AMOUNTS),
    st.builds(NonceIs, SIGNERS, st.sampled_from((0, 1, U64 - 1))),
    st.builds(HeightWindow, AMOUNTS, st.just(U64)),
    st.builds(TimeWindow, AMOUNTS, st.just(U64)),
)
ACCESS = (
    st.none()
    | st.none()
    | st.dictionaries(KEYS, st.sampled_from(AccessMode), max_size=5).map(
        lambda declared: tuple(sorted(declared.items()))
    )
)


@st.composite
def make_legs(draw: st.DrawFn) -> tuple[Leg, ...]:
    """Draw one to four arbitrary legs that the codec accepts."""
    legs = []
    for index in range(draw(st.integers(1, 4))):
        operations = tuple(draw(st.lists(make_operations(index), max_size=2)))
        conditions = tuple(draw(st.lists(CONDITIONS, max_size=1)))
        rollup = draw(st.sampled_from((ALPHA, BETA, GAMMA)))
        signer = draw(SIGNERS)
        legs.append(Leg(rollup, signer, conditions, operations, draw(ACCESS)))
    return tuple(legs)


@settings(max_examples=80)
@given(st.lists(make_legs(), min_size=1, max_size=6))
def test_A4_arbitrary_bundles_never_raise_and_match_the_reference(bundles: list[tuple[Leg, ...]]) -> None:
    harness = EngineHarness(HOSTILE)
    reference = ReferenceInterpreter(HOSTILE)
    items = [harness.check(harness.make_bundle(*legs, nonce_key=nonce_key)) for nonce_key, legs in enumerate(bundles)]
    block = harness.execute_items(items)
    assert reference.apply(block.header, items) == block.results
    assert reference.compare(read_execution("the node", harness.blocks[-1], harness.engine)) is None


@settings(max_examples=50)
@given(make_legs())
def test_decoded_item_re_encodes_to_the_same_bytes(legs: tuple[Leg, ...]) -> None:
    harness = EngineHarness(HOSTILE)
    item, checked = harness.check(harness.make_bundle(*legs))
    assert isinstance(checked, SignedBundle)
    assert checked.item_bytes == item == SignedBundle(checked.bundle, checked.signatures).item_bytes


@settings(max_examples=150)
@given(st.lists(st.binary(max_size=300), max_size=5))
def test_A4_arbitrary_bytes_are_inadmissible(items: list[bytes]) -> None:
    harness = EngineHarness()
    block = harness.execute_items([(item, check_item(item, GENESIS.item_rules, verify_token)) for item in items])
    assert [result.index for result in block.results] == list(range(len(items)))
    assert block.outcomes == ()
