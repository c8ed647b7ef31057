"""The service that a network of four validators, three executors and a full node owes under each set of faults."""

from collections.abc import Collection, Mapping

import pytest

from sequencer.testing.devnet.assumptions import Promises, find_promises, has_byzantine_third, list_untrusted_rollups
from sequencer.testing.devnet.fault_types import Fault

EQUAL_POWERS = {"val0": 1, "val1": 1, "val2": 1, "val3": 1}
EXECUTORS = ["gamma-0", "gamma-1", "gamma-2"]
NODES = {*EQUAL_POWERS, *EXECUTORS, "full0"}


def find(*faults: Fault, byzantine: Collection[str] = (), powers: Mapping[str, int] = EQUAL_POWERS) -> Promises:
    return find_promises(
        nodes=NODES.difference(byzantine), faults=faults, powers=powers, executors={"gamma": EXECUTORS}
    )


def partition(*groups: str, one_way: bool = False) -> Fault:
    names = tuple(tuple(group.split()) for group in groups)
    return Fault("partition", tuple(" ".join(groups).split()), names, one_way)


@pytest.mark.parametrize(
    "fault",
    [
        Fault("kill", ("val0",)),
        Fault("pause", ("val0",)),
        Fault("stall_writes", ("val0",)),
        Fault("delay", ("val0",), milliseconds=301),
        Fault("loss", ("val0",), fraction=0.011),
        Fault("clock_skew", ("val0",), seconds=-0.251),
        Fault("bandwidth", ("val0",), bytes_per_second=999_999),
        Fault("cpu_cost", ("val0",), milliseconds=1),
        partition("val0", "val1 val2 val3"),
        partition("val0", "val1 val2 val3", one_way=True),
    ],
    ids=lambda fault: fault.kind,
)
def test_one_faulty_validator_is_tolerated_but_not_together_with_a_byzantine_one(fault: Fault) -> None:
    assert find(fault).connected == NODES - {"val0"}
    assert find(fault).list_exceeded_assumptions() == []
    assert find(fault, byzantine=["val0"]).has_quorum
    assert not find(fault, byzantine=["val1"]).has_quorum


def test_slight_impairments_on_all_nodes_leave_them_correct() -> None:
    faults = [Fault("kill", ("val0",))]
    for node in NODES:
        faults.append(Fault("delay", (node,), milliseconds=300))
        faults.append(Fault("loss", (node,), fraction=0.01))
        faults.append(Fault("clock_skew", (node,), seconds=0.25))
        faults.append(Fault("bandwidth", (node,), bytes_per_second=1_000_000))
    assert find(*faults).connected == NODES - {"val0"}


def test_link_with_a_long_total_delay_connects_no_node_but_leaves_both_correct() -> None:
    links = [Fault("delay", ("val0",), milliseconds=300, to=other) for other in ("val1", "val2", "val3")]
    node_delay = Fault("delay", ("val0",), milliseconds=1)
    assert find(*links).connected == NODES
    assert find(node_delay, *links[1:]).connected == NODES
    assert find(node_delay, *links).connected == NODES - {"val0"}
    assert find(node_delay, *links).correct == NODES


def test_slow_link_sets_the_pace_only_if_a_validator_needs_it_for_a_quorum() -> None:
    slow = Fault("delay", ("val0",), milliseconds=1_200, to="val1")
    kill = Fault("kill", ("val3",))
    assert find(slow) == find()
    assert find(slow, kill).slow_link_ms == 1_200
    assert find(slow, kill).connected == NODES - {"val3"}
    assert "slow link" in find(slow, kill).list_exceeded_assumptions()[0]
    assert find(slow, kill, partition("val0", "val1")) == find(kill)
    assert find(slow, Fault("kill", ("val1",))).slow_link_ms == 0


def test_validator_with_a_third_of_the_power_is_not_tolerated() -> None:
    powers = {"val0": 2, "val1": 2, "val2": 1, "val3": 1}
    assert not find(Fault("kill", ("val0",)), powers=powers).has_quorum
    assert find(Fault("kill", ("val3",)), powers=powers).has_quorum


def test_halves_have_no_quorum_but_still_owe_answers() -> None:
    promises = find(partition("val0 val1", "val2 val3"))
    assert not promises.connected
    assert promises.correct == NODES
    assert "no quorum" in promises.list_exceeded_assumptions()[0]


def test_validators_that_reach_only_one_common_validator_are_all_connected() -> None:
    assert find(partition("val1", "val2", "val3")).connected == NODES


@pytest.mark.parametrize(
    ("seats", "liars", "is_untrusted"), [(1, 0, False), (1, 1, True), (2, 1, True), (3, 1, False), (3, 2, True)]
)
def test_rollup_is_untrusted_unless_most_executors_are_honest(seats: int, liars: int, is_untrusted: bool) -> None:
    untrusted = list_untrusted_rollups(set(EXECUTORS[:liars]), {"gamma": EXECUTORS[:seats]})
    assert untrusted == (["gamma"] if is_untrusted else [])


def test_byzantine_third_is_a_share_of_the_power_and_not_of_the_validators() -> None:
    assert not has_byzantine_third({"val0", "gamma-0"}, EQUAL_POWERS)
    assert has_byzantine_third({"val0"}, {"val0": 1, "val1": 1, "val2": 1})
    assert has_byzantine_third({"val0"}, EQUAL_POWERS | {"val0": 2})


def test_rollup_stops_once_most_executors_are_dead_byzantine_or_cut_off() -> None:
    kill = Fault("kill", ("gamma-0",))
    cut_off = partition("gamma-1", "val0 val1 val2 val3")
    assert find(kill).stopped_rollups == set()
    assert find(kill, cut_off).stopped_rollups == {"gamma"}
    assert find(kill, byzantine=["gamma-2"]).stopped_rollups == {"gamma"}
    assert "gamma" in find(kill, cut_off).list_exceeded_assumptions()[0]


def test_slow_executors_do_not_stop_their_rollup() -> None:
    slow = [Fault("cpu_cost", (executor,), milliseconds=1) for executor in EXECUTORS]
    assert find(*slow).stopped_rollups == set()
