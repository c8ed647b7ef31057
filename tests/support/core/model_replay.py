"""Replay a trace of specs/models/commit.qnt on the execution engine, and compare the two after every block."""

import json
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any

from sequencer.execution.atomicity.clock import CLOCK_DELAY_KEY
from sequencer.execution.atomicity.system_state import make_answered_key, make_suspended_key
from sequencer.protocol.chain.block import FLAG_LAGGING
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.items.attestation import (
    BundleVerdict,
    HeartbeatAttestation,
    Verdict,
    VerdictList,
    compute_assumption,
)
from sequencer.protocol.items.bundle import Bundle, InRange, Leg, Operation, OutputReference
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest
from tests.support.core.execution import ALPHA, FLAT_FEES, make_child, make_leg
from tests.support.core.external_rollups import DELTA, EPSILON, EXTERNAL_GENESIS, ExternalHarness, Item, declare

GENESIS = replace(EXTERNAL_GENESIS, parameters=replace(FLAT_FEES, idle_ms=500, timeout_ticks=12, max_price_exponent=0))
"""Has the model's IDLE_MS and TIMEOUT, and prices that never rise. Its four validators imply the model's GRACE."""
COUNTER = "kv/counter"

Record = dict[str, Any]
"""A state of the model, or one of the records in it."""
Trace = list[Record]


class DivergenceError(AssertionError):
    """A node differs from the model or from another node."""


def read_trace(path: Path) -> Trace:
    """Return the states from a file in the Informal Trace Format. Sets become lists."""

    def decode(value: Record) -> Any:
        if "#bigint" in value:
            return int(value["#bigint"])
        if "#map" in value:
            return dict(value["#map"])
        if "#set" in value:
            return value["#set"]
        return value.get("#tup", value)

    return list(json.loads(path.read_text(), object_hook=decode)["states"])


def replay(trace: Trace) -> set[str]:
    """Run a trace on a validator, one that restarts before every block, and an executor of both external rollups.

    Return the kinds of outcome that occurred. Items after the trace's last complete block are not executed.

    Raises:
        DivergenceError: A comparison fails.
    """
    validator = ExternalHarness(GENESIS)
    restarting = ExternalHarness(GENESIS)
    executor = ExternalHarness(GENESIS, runs=frozenset({DELTA, EPSILON}))
    bundles: list[Bundle] = []
    items: list[Item] = []
    early_count = 0
    for previous, state in pairwise(trace):
        value = state["event"]["value"]
        log = state["log"]
        match state["event"]["tag"]:
            case "Order":
                legs = [_make_leg(index, leg) for index, leg in enumerate(log[value]["legs"])]
                deps = tuple(bundles[position].id for position in log[value]["deps"])
                bundles.append(validator.bundle(*legs, deps=deps))
                items.append(bundles[-1])
            case "Certify":
                items.append(_make_verdict(value, log, bundles))
            case "CertifyEarly":
                # The model applies it after the other items, so the node must do that from any place in the block.
                items.insert(early_count, _make_early_list(value, log, bundles))
                early_count += 1
            case "Heartbeat":
                items.append(HeartbeatAttestation(value, state["block"]["height"] - 1))
            case "EndBlock":
                restarting.restart()
                for node in (validator, restarting, executor):
                    _execute(node, value, items)
                    _expect(node, "the commitment", node.engine.state.commitment, validator.engine.state.commitment)
                _compare(executor, state, bundles)
                # The model's step has also begun the next block, and counted its tick.
                _compare_used_ticks(executor, previous["log"], bundles)
                items = []
                early_count = 0
            case unknown:
                raise ValueError(f"the replay does not know the event {unknown}")
    return set(_get_outcomes(executor).values())


def _make_leg(index: int, leg: Record) -> Leg:
    if leg["op"] == "read":
        operation = Operation("read", (COUNTER,))
        access = declare(read=[COUNTER])
    else:
        amount = 1 if leg["op"] == "add" else OutputReference(index - 1, "value")
        operation = Operation("add", (COUNTER, amount))
        access = declare(write=[COUNTER])
    return make_leg(leg["rollup"], operation, conditions=(InRange(COUNTER, 0, leg["limit"]),), access=access)


def _make_verdict(certificate: Record, log: list[Record], bundles: list[Bundle]) -> BundleVerdict:
    position = certificate["bundle"]
    index = certificate["leg"]
    legs = log[position]["legs"]
    rollup = legs[index]["rollup"]
    facts = {fact["bundle"]: fact for fact in certificate["assumption"]["facts"]}

    def hash_fact(fact: Record) -> Digest:
        fact_legs = log[fact["bundle"]]["legs"]
        number = [leg["rollup"] for leg in fact_legs].index(rollup)
        leg = fact_legs[number]
        links = []
        for parent in leg["direct"]:
            status = Status.COMMIT if facts[parent]["commits"] else Status.ABORT
            links.append((bundles[parent].id, status, hash_fact(facts[parent])))
        has_input = fact["commits"] and leg["op"] == "copy"
        return compute_assumption(links, [(number - 1, "value", fact["input"])] if has_input else [])

    assumption = hash_fact({"bundle": position, "commits": True, "input": certificate["assumption"]["input"]})
    return _make_verdict_under(assumption, certificate, log, bundles)


def _make_early_list(certificate: Record, log: list[Record], bundles: list[Bundle]) -> VerdictList:
    assumption = hash_tagged(Tag.VERSION, certificate["version"].to_bytes(8))
    verdict = _make_verdict_under(assumption, certificate, log, bundles)
    return VerdictList(verdict.rollup, height=0, group=0, revision=0, verdicts=(verdict,))


def _make_verdict_under(
    assumption: Digest, certificate: Record, log: list[Record], bundles: list[Bundle]
) -> BundleVerdict:
    position = certificate["bundle"]
    index = certificate["leg"]
    legs = log[position]["legs"]
    rollup = legs[index]["rollup"]
    if certificate["verdict"] == "NO":
        reason = f"OUT_OF_RANGE@legs[{index}].conditions[0]"
        return BundleVerdict(rollup, bundles[position].id, Verdict.NO, reason, (), assumption)
    is_referenced = index + 1 < len(legs) and legs[index + 1]["op"] == "copy"
    outputs = ((index, "value", certificate["output"]),) if is_referenced else ()
    return BundleVerdict(rollup, bundles[position].id, Verdict.YES, "", outputs, assumption)


def _execute(node: ExternalHarness, block: Record, items: list[Item]) -> None:
    flags = FLAG_LAGGING if block["lagging"] else 0
    header = replace(make_child(node.engine.state.header), time_ms=GENESIS.time_ms + block["time"], flags=flags)
    node.engine.begin(header, [node.make_item(item) for item in items])
    while not node.engine.step(256):
        pass
    node.blocks.append(node.engine.finish())


def _get_outcomes(node: ExternalHarness) -> dict[Digest, str]:
    return {
        decision.item_id: decision.reason.split(":")[0] or "COMMIT"
        for block in node.blocks
        for decision in block.decisions
    }


def _compare(node: ExternalHarness, state: Record, bundles: list[Bundle]) -> None:
    _expect(node, "the clock's delay", node.get(0, CLOCK_DELAY_KEY) or 0, state["event"]["value"]["delay"])
    outcomes = _get_outcomes(node)
    for position, (bundle, expected) in enumerate(zip(bundles, state["log"], strict=True)):
        _expect(node, f"the status of bundle {position}", outcomes.get(bundle.id, "PENDING"), expected["status"])
    for rollup, height in state["suspended"].items():
        _expect(node, f"the suspension of rollup {rollup}", node.get(0, make_suspended_key(rollup)) or 0, height)
    for rollup, tick in state["lastAnswer"].items():
        _expect(node, f"the last answer of rollup {rollup}", node.get(0, make_answered_key(rollup)) or 0, tick)
    committed_bundles = [entry for entry in state["log"] if entry["status"] == "COMMIT"]
    committed = [leg for entry in committed_bundles for leg in entry["legs"]]
    for rollup in (ALPHA, DELTA, EPSILON):
        counter = max((leg["output"] for leg in committed if leg["rollup"] == rollup), default=0)
        _expect(node, f"the counter of rollup {rollup}", node.get(rollup, COUNTER) or 0, counter)


def _compare_used_ticks(node: ExternalHarness, log: list[Record], bundles: list[Bundle]) -> None:
    state = node.engine.state
    for position, (bundle, expected) in enumerate(zip(bundles, log, strict=True)):
        record = state.items.get_pending(bundle.id)
        if record is not None:
            used_ticks = record.used_ticks.count_until(state.tick)
            _expect(node, f"the count of ticks that bundle {position} has used", used_ticks, expected["used"])


def _expect(node: ExternalHarness, subject: str, actual: object, expected: object) -> None:
    if actual != expected:
        raise DivergenceError(f"at height {node.engine.state.height}, {subject} is {actual} instead of {expected}")
