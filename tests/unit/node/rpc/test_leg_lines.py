"""The lines in which a node describes the legs of a bundle."""

from dataclasses import replace

import pytest

from sequencer.api.encoding import to_hex
from sequencer.api.mnemonic import derive_key
from sequencer.node.rpc.bundle_trace import BundleTrace
from sequencer.node.rpc.leg_lines import MAX_SHOWN_ENTRIES, describe_legs
from sequencer.protocol.codec import encode
from sequencer.protocol.ethereum.mailbox import Message
from sequencer.protocol.ethereum.transaction import Transaction, get_address, sign_transaction
from sequencer.protocol.items import bundle as bundles
from sequencer.protocol.items.attestation import Verdict
from sequencer.protocol.items.bundle import Bundle, Condition, Leg, Operation, OutputReference
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle, EvmCondition, EvmConditionKind, EvmTerms
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.results.executed import Decision, RollupVerdict, VerdictSource
from sequencer.sdk.builder import make_unique
from sequencer.vm.interface import LegFailure
from tests.support.core.execution import ALICE, ALPHA, BETA, BOB
from tests.support.core.external_rollups import DELTA, EXTERNAL_GENESIS

GUARDED = Leg(DELTA, ALICE, (bundles.Equals("sold", None),), (Operation("set", ("sold", 1)),), None)
TRANSACTION = sign_transaction(Transaction(chain_id=901, gas=30_000, to=bytes(20), value=5), derive_key(0))


def make_trace(*legs: Leg) -> BundleTrace:
    bundle = Bundle(EXTERNAL_GENESIS.network_id, ALICE, 0, 0, 0, 2**40, (), legs)
    return BundleTrace(bundle.id, bundle)


def describe(trace: BundleTrace) -> list[list[str]]:
    legs = describe_legs(trace, EXTERNAL_GENESIS, {ALICE: "alice"})
    return [[f"{line.label}: {line.text}" for line in lines] for lines in legs]


@pytest.mark.parametrize(
    ("condition", "text"),
    [
        (bundles.Equals("a", None), "a is absent"),
        (bundles.Equals("a", b"\x07"), "a is 0x07"),
        (bundles.AtLeast("a", 3), "a is at least 3"),
        (bundles.InRange("a", 3, 4), "a is from 3 to 4"),
        (bundles.NonceIs(ALICE, 2), "the nonce of alice is 2"),
        (bundles.HeightWindow(3, 4), "the height is from 3 to 4"),
        (bundles.TimeWindow(3, 4), "the time is from 3 to 4 ms"),
    ],
)
def test_each_kind_of_condition_is_described(condition: Condition, text: str) -> None:
    assert describe(make_trace(Leg(ALPHA, ALICE, (condition,), (), None))) == [[f"condition 0: {text}"]]


def test_condition_that_only_makes_the_id_unique_is_omitted() -> None:
    trace = make_trace(GUARDED)
    assert trace.bundle is not None
    assert describe(replace(trace, bundle=make_unique(trace.bundle))) == describe(trace)


def test_arguments_of_different_types_cannot_be_mistaken_for_each_other() -> None:
    operation = Operation("run", (ALICE, "alice", BOB, 7, "7\x1b", OutputReference(0, "out")))
    text = f'operation 0: run(alice, "alice", {to_hex(BOB)}, 7, "7\\u001b", output out of leg 0)'
    assert describe(make_trace(Leg(ALPHA, ALICE, (), (operation,), None))) == [[text]]


def test_entries_are_limited_in_number_and_length() -> None:
    entries = (b"hello", b"\xff" * 1_000, b"a" * 1_000, *[b"\x00"] * MAX_SHOWN_ENTRIES)
    (lines,) = describe(make_trace(Leg(ALPHA, ALICE, (), (), None, entries)))
    assert (lines[0], lines[-1], len(lines)) == ('entry 0: "hello"', "entries: 3 more", MAX_SHOWN_ENTRIES + 1)
    assert all(len(line) < 100 and line.endswith("(1000 bytes)") for line in lines[1:3])


def test_wrapper_shows_its_transaction_its_message_and_an_undecodable_entry() -> None:
    message = Message(bytes(20), 902, bytes(20), bytes(32), b"\x01")
    entries = (TRANSACTION.raw, encode(message), b"\xff")
    (lines,) = describe(make_trace(Leg(DELTA, ALICE, (), (Operation("transact", (30_000,)),), None, entries)))
    assert all(fact in lines[1] for fact in (to_hex(TRANSACTION.hash), to_hex(get_address(derive_key(0))), "5 wei"))
    assert lines[2].endswith("on chain 902, payload 0x01")
    assert lines[3] == "entry 2: 0xff"


@pytest.mark.parametrize(
    ("path", "position"), [("legs[1].conditions[0]", 1), ("legs[1].operations[0]", 2), ("legs[0]", 2), ("other", 2)]
)
def test_failure_follows_its_part_or_else_ends_a_leg_of_its_rollup(path: str, position: int) -> None:
    trace = make_trace(Leg(ALPHA, ALICE, (), (), None), GUARDED)
    first, second = describe(replace(trace, failures=(LegFailure(DELTA, "NOT_EQUAL", path, "null", "1"),)))
    assert first == []
    assert second[position] == "failed: not equal; expected null, got 1"


def test_node_without_the_values_of_a_failure_marks_it_and_says_who_has_them() -> None:
    trace = make_trace(GUARDED)
    verdict = RollupVerdict(DELTA, Verdict.NO, "NOT_EQUAL@legs[0].conditions[0]", VerdictSource.CERTIFICATE)
    decision = Decision(trace.bundle_id, 1, 0, Status.ABORT, "", 0, (verdict,))
    (lines,) = describe(replace(trace, decision=decision))
    assert lines[1].startswith("failed: not equal (the executors of delta")


def test_ethereum_bundle_shows_its_conditions_and_the_one_that_failed() -> None:
    conditions = tuple(EvmCondition(901, kind, (5).to_bytes(32)) for kind in EvmConditionKind)
    bundle = EvmBundle((TRANSACTION, TRANSACTION), (ALPHA, BETA), EvmTerms(1, conditions))
    failure = LegFailure(BETA, "CONDITION", "conditions[0]", "min block number 0x5", "0x1")
    first, second = describe(BundleTrace(bundle.id, evm_bundle=bundle, failures=(failure,)))
    assert first[0] == "condition 0: the block number is at least 5 on chain 901"
    assert first[1].endswith("got 0x1")
    assert (len(first), second) == (len(conditions) + 1, [])
