"""A large committee skips its dead leaders at once, but waits for those that are distant or lack a link (T5)."""

from collections.abc import Callable
from itertools import pairwise, product

import pytest

from sequencer.ordering.consensus.timeouts import PROPOSAL_TIMEOUT_FACTOR
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.testing.simulation.fault_free import GENESIS_TIME_MS, FaultFreeNetwork
from sequencer.testing.simulation.latency import get_delay_us
from sequencer.testing.simulation.runtime.node import Observer, SimulatedNode
from sequencer.testing.simulation.runtime.scheduler import MILLISECOND, SECOND, Scheduler

PROPOSAL_TIMEOUT_MS = PROPOSAL_TIMEOUT_FACTOR * Parameters().view_timeout_base_ms


class Chain(Observer):
    """A running network, and the blocks that its first validator has executed."""

    def __init__(self, size: int, parameters: Parameters, get_delay: Callable[[int, int], int]) -> None:
        self.headers: list[BlockHeader] = []
        self.scheduler = Scheduler()
        self.network = FaultFreeNetwork(self.scheduler, size, parameters, self)
        self.network.start(lambda source, target, message: get_delay(source, target))

    def on_executed(self, node: SimulatedNode, block: ExecutedBlock) -> None:
        if node.index == 0:
            self.headers.append(block.header)

    def crash_last(self, count: int) -> None:
        for node in self.network.nodes[-count:]:
            node.crash()

    def count_timeouts(self, *, after_ms: int = 0) -> int:
        """Return how many of the skipped views can have timed out, given the time between the blocks around them."""
        return sum(
            min(header.view - header.parent_view - 1, (header.time_ms - parent.time_ms) // PROPOSAL_TIMEOUT_MS)
            for parent, header in pairwise(self.headers)
            if parent.time_ms >= GENESIS_TIME_MS + after_ms
        )

    def list_skipped_views(self) -> list[int]:
        return [view for header in self.headers for view in range(header.parent_view + 1, header.view)]


def test_T5_only_leaders_of_the_next_four_views_cause_a_timeout_when_7_of_31_validators_die() -> None:
    chain = Chain(31, Parameters(), get_delay_us)
    for sequence in range(50):
        chain.scheduler.call_at(SECOND // 2 + sequence * SECOND // 5, chain.network._submit, 0, sequence)
    chain.scheduler.run_until(SECOND)
    chain.crash_last(7)
    replica = chain.network.nodes[0].replica
    assert replica is not None
    crash_view = replica.get_statistics().view
    chain.scheduler.run_until(10 * SECOND)
    # The order of the leaders follows from the genesis, so each protocol version has another one.
    early_views = [view for view in chain.list_skipped_views() if view <= crash_view + 4]
    assert chain.count_timeouts() <= len(early_views)
    assert len(chain.list_skipped_views()) >= len(early_views) + 5


@pytest.mark.parametrize(("size", "dead"), [(10, 3), pytest.param(31, 7, marks=pytest.mark.release)])
def test_T5_dead_validators_cause_no_timeout_in_later_epochs(size: int, dead: int) -> None:
    chain = Chain(size, Parameters(epoch_ms=2_000, idle_ms=200), lambda source, target: 10 * MILLISECOND)
    chain.scheduler.run_until(SECOND)
    chain.crash_last(dead)
    chain.scheduler.run_until(12 * SECOND)
    assert chain.headers[-1].epoch >= 5
    assert chain.count_timeouts() <= 2  # Two of the dead lead a view before they have been silent for four.
    assert chain.count_timeouts(after_ms=3_000) == 0


@pytest.mark.parametrize(
    ("size", "epoch_ms", "cut_ms"),
    [(10, 4_000, 1_000), (10, Parameters().epoch_ms, 2_500), pytest.param(31, 8_000, 1_000, marks=pytest.mark.release)],
)
def test_T5b_F8_leader_with_a_single_link_and_late_votes_loses_at_most_one_turn(
    size: int, epoch_ms: int, cut_ms: int
) -> None:
    leader = size - 1

    def get_delay(source: int, target: int) -> int:
        return (50 if leader in (source, target) else 10) * MILLISECOND

    chain = Chain(size, Parameters(epoch_ms=epoch_ms, idle_ms=200), get_delay)
    chain.scheduler.run_until(cut_ms * MILLISECOND)
    chain.network._network.partition(list(product(range(leader - 1), [leader])))
    chain.scheduler.run_until(16 * SECOND)
    assert len(chain.headers) > 50
    # Nobody forwards a proposal until the missing links have been reported.
    assert len(chain.list_skipped_views()) <= 1


def test_T5_distant_leader_is_not_skipped_when_a_nearby_quorum_passes_many_views() -> None:
    def get_delay(source: int, target: int) -> int:
        return (300 if 9 in (source, target) else 1) * MILLISECOND

    chain = Chain(10, Parameters(idle_ms=50), get_delay)
    chain.scheduler.run_until(4 * SECOND)
    assert len(chain.headers) > 20
    assert chain.list_skipped_views() == []
