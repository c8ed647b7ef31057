"""The requests for silent rollups give way to the others when the server is full."""

from __future__ import annotations

from contextlib import ExitStack
from unittest.mock import Mock

import pytest

from sequencer.node.http.guard import HttpError
from sequencer.node.http.limits import FairPool, RpcLimits
from sequencer.node.rpc.request_slots import RequestSlots, add_needed_rollups, limit_wait


def test_largest_group_gives_way_when_the_pool_is_full() -> None:
    pool = FairPool(8, group_limit=4)
    waiting = [Mock(client=str(index)) for index in range(8)]
    for holder, group in zip(waiting, "aaaabbcc", strict=True):
        assert pool.try_hold(holder, group=group)
    assert pool.try_hold(Mock(client="user"))
    assert [holder for holder in waiting if holder.abort.called] == [waiting[3]]
    assert not pool.try_hold(Mock(client="wallet"), group="a")
    assert (pool.used, pool.miscount) == (8, 0)


def test_address_cannot_take_the_pool_by_using_many_groups() -> None:
    pool = FairPool(16, group_limit=4)
    for group in range(16):
        assert pool.try_hold(Mock(client="attacker"), group=group)
    for _ in range(4):
        assert pool.try_hold(Mock(client="user"))
    assert not pool.try_hold(Mock(client="attacker"), group=16)


def test_large_bodies_that_wait_for_a_rollup_give_way_to_another_body() -> None:
    slots = RequestSlots(RpcLimits(max_body_bytes=100, body_budget_bytes=400))
    with ExitStack() as stack:
        for wallet in range(4):
            stack.enter_context(slots.open(Mock(client=str(wallet)), frozenset())).hold_body(100)
            add_needed_rollups(["right"])
        with slots.open(Mock(client="wallet"), frozenset(["right"])) as reservation, pytest.raises(HttpError):
            reservation.hold_body(100)
        with slots.open(Mock(client="user"), frozenset()) as reservation:
            reservation.hold_body(100)
    assert slots.bodies.used == 0


async def test_full_pool_ends_a_wait_of_the_address_with_the_most_and_closes_no_connection() -> None:
    slots = RequestSlots(RpcLimits(max_connections=16))
    connections = [Mock(client=client) for client in ["attacker"] * 3 + list("abcdef")]
    scopes = []
    with ExitStack() as stack:
        for connection in connections:
            rollups = frozenset(["right"] if connection.client == "attacker" else [])
            stack.enter_context(slots.open(connection, rollups))
            scopes.append(limit_wait(60))
        assert [index for index, scope in enumerate(scopes) if scope.cancel_called] == [2]
    assert not any(connection.abort.called for connection in connections)
    assert slots.waiting.used == 0
