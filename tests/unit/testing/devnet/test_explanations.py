"""The sentences for faults on the dashboard, and the symptoms that it attributes to them."""

from typing import get_args

import pytest

from sequencer.testing.devnet.fault_types import Fault, FaultKind
from sequencer.testing.devnet.supervision.explanations import find_explained_symptoms, summarize_faults

POWERS = {"val0": 1, "val1": 1, "val2": 1, "val3": 1}
NODES = [*POWERS, "gamma-0"]


def partition(first: list[str], second: list[str], *, one_way: bool = False) -> Fault:
    return Fault("partition", (*first, *second), (tuple(first), tuple(second)), one_way)


def kill(node: str) -> Fault:
    return Fault("kill", (node,))


HALVES = partition(["val0", "val1"], ["val2", "val3"])


@pytest.mark.parametrize(
    ("faults", "symptom", "nodes"),
    [
        ([], "stalled", []),
        ([HALVES], "stalled", NODES),
        ([HALVES], "no_quorum", NODES),
        ([HALVES], "alarm", []),
        ([HALVES], "dead", []),
        ([HALVES], "unresponsive", []),
        ([partition(["val0"], ["val1", "val2"])], "no_quorum", ["val0"]),
        ([partition(["val0"], ["val1", "val2"])], "stalled", []),
        ([kill("val0")], "stalled", ["val0"]),
        ([kill("val0"), kill("val1")], "stalled", NODES),
        ([kill("val0"), kill("val1")], "dead", ["val0", "val1"]),
        ([Fault("delay", ("val0",), milliseconds=100)], "stalled", []),
        ([Fault("loss", ("val0",), fraction=1)], "no_peers", ["val0"]),
        ([Fault("stall_writes", ("val0",))], "unresponsive", ["val0"]),
        ([Fault("clock_skew", ("val0",), seconds=-30)], "block_time_ahead", ["val0"]),
        ([Fault("l1_outage", ())], "inbox_stuck", NODES),
        ([Fault("l1_outage", ())], "freeze_near", []),
        ([Fault("l1_outage", ())], "stalled", []),
    ],
)
def test_symptom_is_explained_only_where_the_faults_can_cause_it(
    faults: list[Fault], symptom: str, nodes: list[str]
) -> None:
    explained = find_explained_symptoms(faults, NODES, POWERS)
    assert [node for node in NODES if symptom in explained[node]] == nodes


def test_no_stall_is_explained_while_the_committee_is_unknown() -> None:
    assert find_explained_symptoms([kill("val0")], NODES, {})["val1"] == set()


@pytest.mark.parametrize("kind", [kind for kind in get_args(FaultKind) if kind != "partition"])
def test_same_fault_on_two_nodes_gets_one_sentence_that_names_its_target(kind: FaultKind) -> None:
    faults = [
        Fault(kind, (node,), milliseconds=5, fraction=0.1, bytes_per_second=9, seconds=-2, blocks=3, messages="votes")
        for node in ("val0", "val1")
    ]
    (sentence,) = summarize_faults(faults, NODES)
    assert any(target in sentence for target in ("val0 and val1", "L1 provider", "votes"))
    assert "None" not in sentence


def test_each_partition_names_its_sides_and_its_direction() -> None:
    faults = [HALVES, partition(NODES[:1], NODES[1:]), partition(["val1"], ["val0"], one_way=True)]
    halves, isolation, one_way = summarize_faults(faults, NODES)
    assert "val0 and val1 from val2 and val3" in halves
    assert "val0 from the other nodes" in isolation
    assert "from val1 to val0" in one_way
