"""The replay against the model accepts exactly the outcomes and the states that follow from the log's order."""

import subprocess
import sys

import pytest

from sequencer.protocol.items.bundle import (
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
from sequencer.sdk.builder import operation
from sequencer.testing.checker.model import BuiltinLeg, ModelBundle, OpaqueLeg
from sequencer.testing.checker.replay import Replay
from sequencer.testing.invariants import ObservedChain, ObservedDecision, Position, Sample, State

PAYER = b"p" * 32
SIGNER = b"s" * 32
ORDERED_HEIGHT = 5
DECIDED_HEIGHT = 8
TIME_MS = 1_000
COMMIT = ""
SOLD_OUT = "NO:gamma:NOT_EQUAL@legs[1].conditions[0]"
UNAFFORDABLE = "NO:delta:INSUFFICIENT@legs[0].operations[0]"


def make_leg(rollup: str, number: int, *steps: Condition | Operation, signer: bytes = SIGNER) -> BuiltinLeg:
    conditions = tuple(step for step in steps if not isinstance(step, Operation))
    operations = tuple(step for step in steps if isinstance(step, Operation))
    return BuiltinLeg(rollup, number, Leg(1, signer, conditions, operations, None))


def make_buyer(bundle_id: str, price: int) -> ModelBundle:
    payment = make_leg("delta", 0, operation("transfer", "gold", SIGNER, price), signer=PAYER)
    purchase = make_leg("gamma", 1, Equals("kv/sold", None), operation("set", "kv/sold", 1))
    return ModelBundle(bundle_id, PAYER, (payment, purchase))


BUYERS = [make_buyer("0x01", 10**9), make_buyer("0x02", 7), make_buyer("0x03", 7)]
BALANCE = f"balance/gold/{SIGNER.hex()}"


def replay(bundles: list[ModelBundle], *reasons: str, height: int = DECIDED_HEIGHT, untrusted: str = "") -> Replay:
    """Replay bundles that one block has ordered, and that a later one has decided for these reasons."""
    chain = ObservedChain(DECIDED_HEIGHT)
    for index, (bundle, reason) in enumerate(zip(bundles, reasons, strict=True)):
        chain.positions[bundle.id] = Position(ORDERED_HEIGHT, index, TIME_MS)
        chain.decisions[bundle.id] = ObservedDecision(DECIDED_HEIGHT, reason == COMMIT, reason)
    return Replay(bundles[::-1], chain, height, [untrusted])  # The order of sending must not matter.


def test_ticket_that_goes_to_the_first_solvent_buyer_is_confirmed_and_counted() -> None:
    result = replay(BUYERS, UNAFFORDABLE, COMMIT, SOLD_OUT)
    assert result.violation is None
    assert (result.coverage.refusals, result.coverage.conflicts) == (2, 2)
    assert result.coverage.conditions == {("Equals", True): 1, ("Equals", False): 1}


@pytest.mark.parametrize(
    ("reasons", "shown"),
    [
        pytest.param((COMMIT, SOLD_OUT, SOLD_OUT), ("0x01",), id="overdraft"),
        pytest.param((UNAFFORDABLE, COMMIT, COMMIT), ("0x01", "0x02", "0x03"), id="sold twice"),
        pytest.param((UNAFFORDABLE, SOLD_OUT, COMMIT), ("0x01", "0x02"), id="wrong winner"),
        pytest.param((SOLD_OUT, COMMIT, SOLD_OUT), ("0x01",), id="wrong reason"),
        pytest.param((UNAFFORDABLE, "CONTENDED", COMMIT), ("0x02",), id="needless abort"),
    ],
)
def test_wrong_outcome_is_reported_after_the_earlier_users_of_its_keys(
    reasons: tuple[str, ...], shown: tuple[str, ...]
) -> None:
    violation = replay(BUYERS, *reasons).violation
    assert violation is not None
    assert (violation.invariant, violation.bundles) == ("atomicity", shown)


def test_timeout_leaves_the_ticket_to_the_next_buyer_and_is_not_counted() -> None:
    result = replay(BUYERS, UNAFFORDABLE, "TIMEOUT:gamma", COMMIT)
    assert result.violation is None
    assert result.coverage.bundles == [BUYERS[0], BUYERS[2]]


def test_untrusted_rollup_may_give_any_verdict_while_the_other_is_still_checked() -> None:
    assert replay(BUYERS, SOLD_OUT, COMMIT, COMMIT, untrusted="gamma").violation is None
    assert replay(BUYERS, COMMIT, COMMIT, COMMIT, untrusted="gamma").violation is not None


@pytest.mark.parametrize(
    ("holding", "failing", "code"),
    [
        (Equals("kv/n", 2), Equals("kv/n", b"\x02"), "NOT_EQUAL"),
        (AtLeast("kv/n", 2), AtLeast("kv/n", 3), "TOO_LOW"),
        (InRange("kv/n", 2, 2), InRange("kv/n", 0, 1), "OUT_OF_RANGE"),
        (NonceIs(SIGNER, 0), NonceIs(SIGNER, 0), "WRONG_NONCE"),
        (NonceIs(SIGNER, 0), NonceIs(PAYER, 0), "NOT_SIGNER"),
        (HeightWindow(ORDERED_HEIGHT, ORDERED_HEIGHT), HeightWindow(DECIDED_HEIGHT, 99), "OUTSIDE_HEIGHTS"),
        (TimeWindow(TIME_MS, TIME_MS), TimeWindow(0, TIME_MS - 1), "OUTSIDE_TIMES"),
    ],
)
def test_refusal_must_name_the_first_condition_beyond_its_bound(
    holding: Condition, failing: Condition, code: str
) -> None:
    legs = (make_leg("alpha", 0, operation("add", "kv/n", 2)), make_leg("alpha", 1, holding, failing))
    bundles = [ModelBundle("0x01", PAYER, legs)]
    assert replay(bundles, f"NO:alpha:{code}@legs[1].conditions[1]").violation is None
    assert replay(bundles, f"NO:alpha:{code}@legs[1].conditions[0]").violation is not None
    assert replay(bundles, COMMIT).violation is not None


def test_A16_bundle_commits_exactly_if_its_dependency_has_committed_earlier() -> None:
    dependent = ModelBundle("0x04", PAYER, (make_leg("alpha", 0),), dependencies=("0x02",))
    assert replay([BUYERS[1], dependent], COMMIT, COMMIT).violation is None
    assert replay([BUYERS[1], dependent], COMMIT, "DEP:02").violation is not None
    assert replay([BUYERS[1], dependent], "TIMEOUT:gamma", COMMIT).violation is not None
    assert replay([dependent, BUYERS[1]], "DEP:02", COMMIT).violation is None


def is_confirmed(reason: str, *dependencies: str, height: int = 2, block_ms: int = 1, no_wait: bool = False) -> bool:
    """Return whether the model accepts the outcome of a bundle that one block has both ordered and decided.

    Block 1 has committed 0x0c and aborted 0x0a. The item 0x0b is just before the bundle, and commits one block later.
    """
    chain = ObservedChain(0)
    for number in range(1, height + 1):
        block = {"height": number, "time_ms": number * block_ms, "results": [], "outcomes": []}
        chain.add("val0", block | {"digest": "", "commitment": {"digest": ""}})
    for index, (item_id, ordered_height) in enumerate({"0x0c": 1, "0x0a": 1, "0x0b": height, "0x04": height}.items()):
        chain.positions[item_id] = Position(ordered_height, index, TIME_MS)
    chain.decisions["0x0c"] = ObservedDecision(1, is_committed=True)
    chain.decisions["0x0a"] = ObservedDecision(1, is_committed=False)
    chain.decisions["0x0b"] = ObservedDecision(height + 1, is_committed=True)
    chain.decisions["0x04"] = ObservedDecision(height, reason == COMMIT, reason)
    bundle = ModelBundle("0x04", PAYER, (make_leg("alpha", 0),), dependencies, no_wait)
    return Replay([bundle], chain, height + 1).violation is None


def test_A41_abort_must_name_the_first_failed_dependency() -> None:
    reasons = (COMMIT, "DEP:0c", "DEP:0a", "DEP:ff")
    assert [reason for reason in reasons if is_confirmed(reason, "0x0c", "0x0a", "0xff")] == ["DEP:0a"]
    assert [reason for reason in reasons if is_confirmed(reason, "0xff", "0x0a", "0x0c")] == ["DEP:ff"]


def test_A26_only_a_bundle_with_no_wait_is_decided_before_its_dependency() -> None:
    reasons = (COMMIT, "DEP:0b", "CONTENDED")
    assert [reason for reason in reasons if is_confirmed(reason, "0x0b")] == []
    assert [reason for reason in reasons if is_confirmed(reason, "0x0b", no_wait=True)] == ["CONTENDED"]


@pytest.mark.parametrize(
    ("blocks_between", "block_ms", "is_too_old"),
    [(1_023, 500, False), (1_024, 500, True), (1_200, 100, False), (1_201, 100, True), (8_192, 1, True)],
)
def test_A16_committed_dependency_fails_exactly_if_it_is_too_old(
    blocks_between: int, block_ms: int, is_too_old: bool
) -> None:
    assert is_confirmed("DEP:0c", "0x0c", height=blocks_between + 2, block_ms=block_ms) == is_too_old
    assert is_confirmed(COMMIT, "0x0c", height=blocks_between + 2, block_ms=block_ms) != is_too_old


@pytest.mark.parametrize(
    ("height", "states", "is_right"),
    [
        (DECIDED_HEIGHT, {"gamma": {"kv/sold": "1"}, "delta": {BALANCE: "7"}}, True),
        (DECIDED_HEIGHT, {"delta": {BALANCE: "7"}}, True),
        (DECIDED_HEIGHT, {"gamma": {}, "delta": {BALANCE: "7"}}, False),
        (DECIDED_HEIGHT, {"delta": {BALANCE: "14"}}, False),
        (DECIDED_HEIGHT - 1, {"gamma": {}, "delta": {}}, True),
        (DECIDED_HEIGHT - 1, {"gamma": {"kv/sold": "1"}}, False),
    ],
)
def test_A11_readable_rollups_must_hold_exactly_the_committed_writes(
    height: int, states: dict[str, State], is_right: bool
) -> None:
    result = replay(BUYERS, UNAFFORDABLE, COMMIT, SOLD_OUT, height=height)
    violations = list(result.check(Sample(height, states, {})))
    assert len(violations) == (0 if is_right else 1)


def test_A8_write_of_an_aborted_bundle_is_reported_with_its_rollup() -> None:
    bundle = ModelBundle("0x01", PAYER, (make_leg("gamma", 0, operation("add", "kv/n", 3)),))
    (violation,) = replay([bundle], "TIMEOUT:gamma").check(Sample(DECIDED_HEIGHT, {"gamma": {"kv/n": "3"}}, {}))
    assert "did not commit, but took effect on gamma" in violation.detail


def test_A15_wrong_output_shows_in_the_state_of_the_next_leg() -> None:
    source = make_leg("gamma", 0, operation("add", "kv/n", 3))
    target = make_leg("delta", 1, operation("add", "kv/n", OutputReference(0, "value")))
    result = replay([ModelBundle("0x01", PAYER, (source, target))], COMMIT)
    (violation,) = result.check(Sample(DECIDED_HEIGHT, {"delta": {"kv/n": "2"}}, {}))
    assert violation.values == (("kv/n on delta", "3", "2"),)


def test_second_deployment_of_one_contract_must_be_refused() -> None:
    bundles = [ModelBundle(bundle_id, PAYER, (OpaqueLeg("a", "deploy", "contract"),)) for bundle_id in ("0x01", "0x02")]
    assert replay(bundles, COMMIT, "NO:a:REVERT@legs[0]").violation is None
    assert replay(bundles, COMMIT, COMMIT).violation is not None


@pytest.mark.parametrize("reason", [COMMIT, "TIMEOUT:a"])
def test_marker_on_an_external_chain_is_checked_only_once_its_bundle_is_decided(reason: str) -> None:
    bundles = [ModelBundle("0x01", PAYER, (OpaqueLeg("a", "mark", "key"), OpaqueLeg("b", "mark", "key")))]
    for height, count in ((DECIDED_HEIGHT - 1, 0), (DECIDED_HEIGHT, 1)):
        sample = Sample(height, {}, {}, external_chains={"a": {"key": "1"}, "b": {}})
        assert len(list(replay(bundles, reason, height=height).check(sample))) == count


def test_replay_loads_none_of_the_nodes_execution() -> None:
    program = "import sys, sequencer.testing.checker.replay; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    packages = {name.split(".")[1] for name in modules if name.startswith("sequencer.")}
    assert packages == {"protocol", "testing"}
