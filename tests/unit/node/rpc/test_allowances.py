"""A fee buys a little CPU time for the calls around its transaction, and nothing for any other call."""

from collections import Counter
from types import SimpleNamespace

import pytest
import trio
from prometheus_client import CollectorRegistry
from trio.testing import MockClock, assert_no_checkpoints

from sequencer.node.http import cpu_budget
from sequencer.node.http.allowances import HALF_LIFE_SECONDS, MAX_PAYERS, PAID_SECONDS, Allowances
from sequencer.node.http.cpu_budget import CURRENT_METER, CpuBudget, Meter
from sequencer.node.http.metrics import RpcMetrics

SHARE = 0.25
SECONDS = 6
CONNECTIONS = 10
CHEAP = PAID_SECONDS / 4
EXPENSIVE = 0.05


@pytest.fixture(autouse=True)
def busy_node(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the node's own work fill two cores, so that clients get only their share."""
    monkeypatch.setattr(cpu_budget, "time", SimpleNamespace(process_time=lambda: 2 * trio.current_time()))
    monkeypatch.setattr(cpu_budget, "TICK_SECONDS", cpu_budget.SLICE_SECONDS)  # Shorter ticks only slow the tests down.


def make_budget() -> CpuBudget:
    return CpuBudget(SHARE, RpcMetrics(CollectorRegistry()))


async def call(budget: CpuBudget, client: str, method: str, seconds: float) -> None:
    """Make a small request, as the server runs it."""
    CURRENT_METER.set(Meter(budget, client, is_covered=True))
    await cpu_budget.wait_for_cpu()
    cpu_budget.start_work(method)
    await cpu_budget.wait_for_cpu()
    cpu_budget.charge_cpu(seconds)


async def pay(budget: CpuBudget, client: str) -> None:
    await call(budget, client, "seq_sendTransaction", CHEAP)
    cpu_budget.credit_payments(1)


async def count_expensive_calls(autojump_clock: MockClock, method: str, addresses: int, *, pays: bool) -> int:
    """Flood a busy node from several connections, and return how many of the expensive calls have started."""
    budget = make_budget()
    started = 0

    async def flood(client: str) -> None:
        nonlocal started
        while True:
            if pays:
                await pay(budget, client)
            await trio.sleep(0.02)
            await call(budget, client, method, EXPENSIVE)
            started += 1

    with trio.move_on_after(SECONDS):
        async with trio.open_nursery() as nursery:
            for connection in range(CONNECTIONS):
                nursery.start_soon(flood, str(connection % addresses))
    return started


@pytest.mark.parametrize("addresses", [1, CONNECTIONS])
@pytest.mark.parametrize("method", ["eth_call", "seq_getOutcomes", "seq_sendTransactions"])
async def test_flooder_who_pays_before_each_expensive_call_gets_only_what_the_fees_buy(
    autojump_clock: MockClock, method: str, addresses: int
) -> None:
    unpaid = await count_expensive_calls(autojump_clock, method, addresses, pays=False)
    paid = await count_expensive_calls(autojump_clock, method, addresses, pays=True)
    assert SHARE * SECONDS <= unpaid * EXPENSIVE <= 2 * SHARE * SECONDS
    bought = (paid + CONNECTIONS) * (cpu_budget.BONUS_SECONDS + (0 if method == "eth_call" else PAID_SECONDS))
    assert paid * EXPENSIVE <= (unpaid + 3) * EXPENSIVE + bought


@pytest.mark.parametrize("addresses", [1, 200])
async def test_paying_callers_get_more_than_the_share(autojump_clock: MockClock, addresses: int) -> None:
    budget = make_budget()
    commits = Counter[int]()

    async def transact(caller: int) -> None:
        client = str(caller % addresses)
        while True:
            await call(budget, client, "seq_getAccounts", CHEAP)
            await pay(budget, client)
            await trio.sleep(0.2)
            await call(budget, client, "seq_getOutcomes", CHEAP)
            commits[caller] += 1

    with trio.move_on_after(4.1):
        async with trio.open_nursery() as nursery:
            for caller in range(200):
                nursery.start_soon(transact, caller)
    assert commits.total() * 3 * CHEAP > 6 * SHARE * 4.1
    assert len(commits) == 200


async def test_allowance_serves_only_its_own_address_and_no_call_after_another_method(
    autojump_clock: MockClock,
) -> None:
    budget = make_budget()
    for client in ("payer", "other"):
        await call(budget, client, "seq_getOutcomes", 1)
    await pay(budget, "payer")
    with assert_no_checkpoints():
        await call(budget, "payer", "seq_getOutcomes", 0)
    cpu_budget.start_work("eth_call")
    cpu_budget.start_work("seq_getOutcomes")
    with trio.move_on_after(0.1) as rest_of_batch:
        await cpu_budget.wait_for_cpu()
    with trio.move_on_after(0.1) as other_address:
        await call(budget, "other", "seq_getOutcomes", 0)
    assert rest_of_batch.cancelled_caught
    assert other_address.cancelled_caught


def test_allowance_cannot_be_saved_up() -> None:
    allowances = Allowances(0)
    for _ in range(1_024):
        allowances.add_payment("saver")
    allowances.expire(10 * HALF_LIFE_SECONDS, lambda client: False)
    assert allowances.spend("saver", 1) == pytest.approx(1 - PAID_SECONDS)


@pytest.mark.parametrize("has_debt", [False, True])
def test_overdraft_lasts_as_long_as_the_debt(has_debt: bool) -> None:
    allowances = Allowances(0)
    allowances.add_payment("client")
    allowances.spend("client", 10 * PAID_SECONDS)
    allowances.expire(100, lambda client: has_debt)
    allowances.add_payment("client")
    assert allowances.has_left("client") is not has_debt


def test_table_forgets_the_address_that_has_paid_least_recently() -> None:
    allowances = Allowances(0)
    for client in (*range(MAX_PAYERS), 0, MAX_PAYERS):
        allowances.add_payment(str(client))
    assert (len(allowances), allowances.has_left("0"), allowances.has_left("1")) == (MAX_PAYERS, True, False)
