"""Decide what the guarantees of docs/guarantees.md still promise while some faults are active.

A node is *faulty* if it is Byzantine, is not running, or has a fault beyond the bounds of this module. The others are
*correct*. A fault of one link makes no node faulty. A link is *missing* if it is blocked, *slow* if it has a long
delay, and otherwise *timely*. The chain must go on if one correct validator has timely links to a quorum of correct
validators. A correct node is *connected* if it has a timely link to a validator that can reach that quorum. An external
rollup is *stopped* unless most of its executors are connected.

Validators forward messages around a missing link, but not around a slow one (F8). A connected validator without timely
links to a quorum therefore waits for its slow links, and the network owes progress only at their pace.

A slow executor is correct, because the network should delay or refuse the bundles that it cannot decide in time.
"""

import math
from collections.abc import Collection, Mapping, Sequence, Set
from dataclasses import dataclass, field

from sequencer.protocol.parameters import Parameters
from sequencer.testing.devnet.fault_types import Fault

MAX_TIMELY_DELAY_MS = 300
"""The longest delay of a correct node. Up to this one, docs/guides/bundles.md promises that no bundle times out."""
MAX_TIMELY_LOSS = 0.01
"""The largest share of its segments that a correct node loses.

One retransmission takes 200 ms, which is a timely delay. Only one segment in 10,000 needs a second one.
"""
MAX_TIMELY_SKEW_SECONDS = Parameters().max_clock_drift_ms / 2 / 1_000
"""The largest error of a correct clock. Two such clocks differ by at most the default drift, so no vote waits (V7)."""
MIN_TIMELY_BANDWIDTH_PER_VALIDATOR = 250_000
"""The bytes per second that a correct node has for each validator of the committee.

It can then exchange a Noise message of the largest size, 64 KiB, with all of them within a timely delay.
"""


@dataclass(frozen=True, slots=True)
class Promises:
    """The service that a network owes under a set of faults."""

    correct: frozenset[str]
    """The nodes that must answer their clients."""
    connected: frozenset[str]
    """The nodes that must also follow the chain and get bundles decided. There are none without a quorum."""
    stopped_rollups: frozenset[str]
    """The external rollups that lack a majority of executors, although there is a quorum."""
    slow_link_ms: float = 0
    """The delay of the slowest link for which a connected validator waits, or 0 if none waits for a slow link."""
    indirect: frozenset[str] = field(default=frozenset(), compare=False)
    """The connected validators that lack timely links to a quorum. They owe the same service as the others."""

    @property
    def has_quorum(self) -> bool:
        return bool(self.connected)

    def list_exceeded_assumptions(self, ignored: Collection[str] = ()) -> list[str]:
        """Return a clause for each promise that does not apply, with the reason, except for the `ignored` rollups."""
        if not self.has_quorum:
            return ["progress was not guaranteed while no quorum of correct validators was connected"]
        exceeded = [
            f"progress was not guaranteed on {rollup} while it lacked a majority of correct executors"
            for rollup in sorted(self.stopped_rollups.difference(ignored))
        ]
        if self.slow_link_ms:
            exceeded.append(
                "the deadlines of bundles were not guaranteed while a validator's quorum needed a slow link"
            )
        return exceeded


def list_untrusted_rollups(byzantine: Set[str], executors: Mapping[str, Sequence[str]]) -> list[str]:
    """Return the external rollups that lack a majority of honest executors, so that atomicity is not guaranteed."""
    return [rollup for rollup, names in executors.items() if 2 * len(byzantine & set(names)) >= len(names)]


def has_byzantine_third(byzantine: Set[str], powers: Mapping[str, int]) -> bool:
    """Return whether Byzantine validators hold a third of a committee's power, so that no guarantee applies."""
    return 3 * sum(power for name, power in powers.items() if name in byzantine) >= sum(powers.values())


def find_promises(
    *,
    nodes: Collection[str],
    faults: Sequence[Fault],
    powers: Mapping[str, int],
    executors: Mapping[str, Sequence[str]],
) -> Promises:
    """Return what a network owes while the `faults` are active.

    Args:
        nodes: The honest nodes that are running.
        faults: The active faults.
        powers: The voting power of each validator of the current committee, by name.
        executors: The names of all executors of each external rollup, including faulty ones.
    """
    correct = set(nodes)
    for fault in faults:
        is_slow_executor = fault.kind == "cpu_cost" and any(fault.nodes[0] in names for names in executors.values())
        if _makes_faulty(fault, committee_size=len(powers)) and not is_slow_executor:
            correct.difference_update(fault.nodes)
    validators = correct & powers.keys()

    def find_neighbours(node: str) -> set[str]:
        return {other for other in validators if _compute_link_delay(node, other, faults) <= MAX_TIMELY_DELAY_MS}

    def has_quorum_of_neighbours(validator: str) -> bool:
        power = sum(powers[neighbour] for neighbour in find_neighbours(validator))
        return 3 * power > 2 * sum(powers.values())

    hubs = set(filter(has_quorum_of_neighbours, validators))
    if not hubs:
        return Promises(frozenset(correct), frozenset(), frozenset())
    reached = set(hubs)
    while further := {validator for validator in validators - reached if find_neighbours(validator) & reached}:
        reached |= further
    connected = {node for node in correct if find_neighbours(node) & reached}
    stopped = {rollup for rollup, names in executors.items() if 2 * len(connected.intersection(names)) <= len(names)}
    delays_ms = [_compute_link_delay(validator, other, faults) for validator in reached - hubs for other in reached]
    slow_link_ms = max((delay_ms for delay_ms in delays_ms if MAX_TIMELY_DELAY_MS < delay_ms < math.inf), default=0)
    return Promises(
        correct=frozenset(correct),
        connected=frozenset(connected),
        stopped_rollups=frozenset(stopped),
        slow_link_ms=slow_link_ms,
        indirect=frozenset(reached - hubs),
    )


def _makes_faulty(fault: Fault, *, committee_size: int) -> bool:
    if fault.kind == "delay":
        return fault.to is None and (fault.milliseconds or 0) > MAX_TIMELY_DELAY_MS
    if fault.kind == "loss":
        return (fault.fraction or 0) > MAX_TIMELY_LOSS
    if fault.kind == "clock_skew":
        return abs(fault.seconds or 0) > MAX_TIMELY_SKEW_SECONDS
    if fault.kind == "bandwidth":
        return (fault.bytes_per_second or 0) < committee_size * MIN_TIMELY_BANDWIDTH_PER_VALIDATOR
    return fault.kind not in ("partition", "rpc_loss")


def _compute_link_delay(first: str, second: str, faults: Sequence[Fault]) -> float:
    """Return the delay in ms of a link's slower direction. It is infinite if either direction is blocked."""
    return max(_compute_one_way_delay(first, second, faults), _compute_one_way_delay(second, first, faults))


def _compute_one_way_delay(sender: str, receiver: str, faults: Sequence[Fault]) -> float:
    if any(receiver in fault.list_unreachable(sender) for fault in faults):
        return math.inf
    delays = (fault for fault in faults if fault.kind == "delay" and sender in fault.nodes)
    return sum(delay.milliseconds or 0 for delay in delays if delay.to in (None, receiver))
