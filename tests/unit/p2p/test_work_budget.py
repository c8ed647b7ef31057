"""Fair sharing of a work budget among peers and addresses."""

from collections.abc import Callable

import pytest
import trio

from p2p.work_budget import HARD_LIMIT_FACTOR, WorkBudget, measure_cpu

TOTAL = 0.05
PER_ADDRESS = 0.04
PER_PEER = 0.03
SECONDS = 100
STEPS_PER_SECOND = 50
COST = 0.005


def flood(get_sender: Callable[[int], tuple[str, str]], honest_address: str = "honest") -> tuple[float, int]:
    """Return the rate of work that a flood achieves, and how often a light peer has to wait once it is steady."""
    budget = WorkBudget(TOTAL, PER_ADDRESS, PER_PEER)
    work = 0.0
    waits = 0
    for step in range(SECONDS * STEPS_PER_SECOND):
        now = step / STEPS_PER_SECOND
        if not budget.get_delay(*get_sender(step), now):
            budget.charge(*get_sender(step), COST, now)
            work += COST
        if step % STEPS_PER_SECOND == 0 and now > 10:
            waits += budget.get_delay(honest_address, "honest", now) > 0
            budget.charge(honest_address, "honest", 0.001, now)
    return work / SECONDS, waits


@pytest.mark.parametrize(("addresses", "peers", "rate"), [(1, 1, PER_PEER), (1, 16, PER_ADDRESS), (8, 16, TOTAL)])
def test_flood_gets_its_rate_and_does_not_delay_a_light_peer_at_its_address(
    addresses: int, peers: int, rate: float
) -> None:
    achieved, waits = flood(lambda step: (str(step % addresses), str(step % peers)), "0")
    assert achieved == pytest.approx(rate, rel=0.1)
    assert waits == 0


def test_fresh_identities_of_one_address_are_limited_and_do_not_delay_other_addresses() -> None:
    achieved, waits = flood(lambda step: ("0", str(step)))
    assert achieved == pytest.approx(HARD_LIMIT_FACTOR * PER_ADDRESS, rel=0.1)
    assert waits == 0


def test_fresh_addresses_are_limited() -> None:
    assert flood(lambda step: (str(step), ""))[0] == pytest.approx(HARD_LIMIT_FACTOR * TOTAL, rel=0.1)


async def test_cpu_time_of_other_tasks_is_not_measured(monkeypatch: pytest.MonkeyPatch) -> None:
    spent = [0]
    monkeypatch.setattr("time.thread_time", lambda: sum(spent))

    async def work(seconds: int) -> str:
        for _ in range(3):
            spent.append(seconds)
            await trio.lowlevel.checkpoint()
        return "done"

    async with trio.open_nursery() as nursery:
        nursery.start_soon(work, 100)
        assert await measure_cpu(work(1)) == ("done", 3)


def test_refund_cancels_debt_but_cannot_be_saved_for_later() -> None:
    budget = WorkBudget(TOTAL, PER_ADDRESS, PER_PEER)
    budget.charge("address", "peer", -10, now=0)
    budget.charge("address", "peer", 1, now=0)
    assert budget.get_delay("address", "peer", now=0) > 0
    budget.charge("address", "peer", -1, now=0)
    assert budget.get_delay("address", "peer", now=0) == 0
