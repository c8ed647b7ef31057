"""When a node counts as behind, in virtual time."""

from types import SimpleNamespace
from typing import Any

import pytest
import trio
from trio.testing import MockClock

from sequencer.node.monitoring.lag import LagTracker
from sequencer.protocol.chain.epoch_change import Membership
from sequencer.testing.devnet.network import DevnetConfig, generate_network
from tests.support.waiting import pass_virtual_time

COMMITTEE = generate_network(DevnetConfig(4, "alpha", 7)).genesis.committee
WINDOW_SECONDS = 10


class Node:
    """One of four validators, or a full node, which has started at height 100 and reaches all of them."""

    def __init__(self, role: str = "full") -> None:
        self.state: Any = SimpleNamespace(
            role=role, peers=(1, 2, 3), level_peers=(), is_behind=False, has_stopped=False
        )
        self.block_age = 0.0
        self.has_successor = False
        self.store(100)
        membership = Membership(COMMITTEE, 0 if role == "validator" else None, COMMITTEE.validators)
        self.tracker = LagTracker(
            window_seconds=WINDOW_SECONDS,
            observe=lambda: (self.state, self.stored),
            get_membership=lambda: membership,
            get_block_age_seconds=lambda: self.block_age,
            has_successor=lambda: self.has_successor,
            list_stopped_peers=tuple,
        )

    def store(self, height: int, *, final: int = 0, executed_elsewhere: int = 0) -> None:
        self.stored = height
        self.state.finalized_height = max(height, final)
        self.state.peer_height = max(height, executed_elsewhere)
        self.state.proven_height = max(height, final, executed_elsewhere)

    async def serves_after(self, seconds: int = 1) -> bool:
        for _ in range(seconds):
            await pass_virtual_time(1)
            self.tracker.update()
        return self.tracker.find_lag() is None


async def start_serving(role: str = "full") -> Node:
    node = Node(role)
    node.store(101)
    assert await node.serves_after()
    return node


async def test_restarted_node_does_not_take_silence_for_a_halt(autojump_clock: MockClock) -> None:
    assert not await Node().serves_after(60)


@pytest.mark.parametrize(("role", "enough"), [("full", (1, 2)), ("validator", (1,))])
async def test_restarted_node_serves_a_halted_chain_once_a_weak_quorum_has_no_further_block(
    autojump_clock: MockClock, role: str, enough: tuple[int, ...]
) -> None:
    node = Node(role)
    node.state.level_peers = (*enough[1:], 7)  # The last one is no validator.
    assert not await node.serves_after()
    node.state.level_peers = enough
    assert node.tracker.find_lag() is None
    assert await node.serves_after(60)


async def test_slow_node_serves_once_it_has_the_blocks_that_it_knew_to_be_final(autojump_clock: MockClock) -> None:
    node = Node()
    node.store(110, executed_elsewhere=116)
    assert not await node.serves_after(2)
    node.store(116, executed_elsewhere=122)
    assert await node.serves_after()


async def test_old_blocks_of_a_peer_that_is_behind_itself_are_not_enough(autojump_clock: MockClock) -> None:
    node = Node()
    node.block_age = 5
    node.store(110)
    assert not await node.serves_after(3)
    node.store(111)  # The chain is alive, so the node's clock was wrong.
    assert await node.serves_after()


@pytest.mark.parametrize("role", ["full", "validator"])
async def test_node_that_loses_its_peers_is_behind_until_it_has_caught_up_again(
    autojump_clock: MockClock, role: str
) -> None:
    node = await start_serving(role)
    node.state.peers = ()
    assert not await node.serves_after()
    node.state.peers = (1, 2, 3)
    assert not await node.serves_after()
    node.store(133, executed_elsewhere=200)
    assert not await node.serves_after()
    node.store(200)
    assert await node.serves_after()


@pytest.mark.parametrize(("peers", "is_halt"), [((1,), False), ((1, 2), True)])
async def test_stalled_node_serves_only_if_the_others_are_no_quorum(
    autojump_clock: MockClock, peers: tuple[int, ...], is_halt: bool
) -> None:
    node = await start_serving()
    node.state.peers = peers
    assert await node.serves_after(WINDOW_SECONDS - 1)
    assert await node.serves_after(2) == is_halt


@pytest.mark.parametrize("blocks_per_second", [0, 5])
async def test_node_keeps_serving_while_all_nodes_execute_late(
    autojump_clock: MockClock, blocks_per_second: int
) -> None:
    node = await start_serving("validator")
    node.state.is_behind = True
    for second in range(60):
        node.block_age = second
        stored = 101 + blocks_per_second * second
        node.store(stored, final=110 + 10 * second, executed_elsewhere=stored + blocks_per_second)
        assert await node.serves_after()


@pytest.mark.parametrize(("lag_seconds", "serves"), [(8, True), (12, False)])
async def test_node_may_trail_the_others_by_the_window(
    autojump_clock: MockClock, lag_seconds: int, serves: bool
) -> None:
    node = await start_serving()
    node.block_age = 0  # Its clock is too slow to show the lag.
    answers = []
    for second in range(40):
        node.store(101 + 10 * second, executed_elsewhere=101 + 10 * (second + lag_seconds))
        answers.append(await node.serves_after())
    assert all(answers) == answers[-1] == serves


@pytest.mark.parametrize("is_proven", [False, True], ids=["pruned blocks", "stored blocks"])
async def test_node_with_an_old_block_is_behind_as_soon_as_it_hears_of_many_more(
    autojump_clock: MockClock, is_proven: bool
) -> None:
    node = await start_serving()
    node.block_age = 60
    node.state.is_behind = not is_proven
    node.store(101, executed_elsewhere=220 if is_proven else 0)
    assert not await node.serves_after()


async def test_node_that_was_suspended_is_behind_before_it_has_noticed_anything_else(autojump_clock: MockClock) -> None:
    node = await start_serving()
    await trio.sleep(60)
    node.store(105)  # These blocks have waited in its sockets.
    assert node.tracker.find_lag() is not None
    assert not await node.serves_after(2)
    node.store(220)
    assert await node.serves_after()


async def test_node_at_the_halt_of_an_upgrade_serves_without_peers_until_the_network_has_gone_on(
    autojump_clock: MockClock,
) -> None:
    running = await start_serving()
    restarted = Node()
    for node in (running, restarted):
        node.state.has_stopped = True
        node.state.peers = ()
    assert not await restarted.serves_after()
    assert await running.serves_after()
    assert await restarted.serves_after(WINDOW_SECONDS + 2)
    restarted.has_successor = True
    assert not await restarted.serves_after()
