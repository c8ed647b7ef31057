"""Ordinary loads at ordinary distances reach no protective limit, apart from those that their row expects.

The nodes have the limits of a public network. Processors take no time, so only limits and distance can cause a delay.
"""

import random
import statistics
from collections import Counter
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

import pytest
import trio

from sequencer import sdk
from sequencer.protocol.items.bundle import AtLeast
from sequencer.protocol.parameters import Parameters
from sequencer.testing import Devnet
from tests.support.waiting import pass_virtual_time

EXECUTOR = "gamma-0"
VALIDATORS = ("val0", "val1", "val2", "val3")
TIMERS = "view_timeout_base_ms max_view_timeout_ms pace_ms batch_interval_ms have_interval_ms fetch_retry_ms"
TIMING_OF_INIT = [f"--param={name}={getattr(Parameters(), name)}" for name in TIMERS.split()]
HOP_MS = 3
"""What the virtual socket and disk add to each message."""
NONCE_KEYS = 16
ENTRY = bytes(60_000)
START = ("executor_pace", "early_certificates")
"""An idle network knows neither how fast the executors are (O12) nor whether early verdicts will count (A14q)."""
WINDOW = ("admission_window",)
"""The window starts small, and slows a sender down until it has grown (O6)."""
BURSTS = (*WINDOW, "follower_response_rate")
"""A follower asks for the batches of several large blocks at once, and a server spreads those over some 50 ms."""


class Users:
    """The accounts of a devnet, which take turns."""

    def __init__(self, devnet, client, accounts):
        self.devnet = devnet
        self.client = client
        self.accounts = accounts
        self.sent = 0
        self.rng = random.Random(1)

    def sign(self, add_legs):
        turn, index = divmod(self.sent, len(self.accounts))
        sequence, nonce_key = divmod(turn, NONCE_KEYS)
        self.sent += 1
        user = self.accounts[index]
        builder = sdk.BundleBuilder(self.client.genesis)
        add_legs(builder, user)
        return sdk.sign_bundle(builder.build(user, sequence, 0, nonce_key=nonce_key), [user])

    async def swap(self, key=None, fails=False):
        """Write one key on an embedded and on an external rollup, and return the seconds until the receipt."""
        add = [sdk.operation("add", key or f"kv/{self.sent}", 1)]
        conditions = [AtLeast("kv/never", 1)] if fails else []
        signed = self.sign(lambda legs, user: legs.add_leg("alpha", user, add, conditions).add_leg("gamma", user, add))
        started = trio.current_time()
        receipt = await self.client.send_and_wait(signed)
        assert receipt.status is (sdk.Status.ABORT if fails else sdk.Status.COMMIT)
        return trio.current_time() - started

    async def swap_at_rate(self, per_second, seconds, **options):
        """Start swaps at random times, and return the seconds that those of the last third have taken."""
        times = []

        async def swap(is_counted):
            taken = await self.swap(**options)
            times.extend([taken] * is_counted)

        count = round(per_second * seconds)
        async with trio.open_nursery() as nursery:
            for number in range(count):
                nursery.start_soon(swap, 3 * number >= 2 * count)
                await pass_virtual_time(self.rng.expovariate(per_second))
        return times


async def steady(per_second, seconds, users):
    return await users.swap_at_rate(per_second, seconds)


async def burst(count, options, users):
    await users.swap_at_rate(200, count / 200, **options)
    # A lane is throttled only once the burst is `max_delivery_lag` blocks old.
    await pass_virtual_time(30)
    return await users.swap_at_rate(5, 3)


async def interrupt(disturb, users):
    """Let a steady load go on through a disturbance."""

    async def disturb_later():
        await pass_virtual_time(2)
        await disturb(users)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(disturb_later)
        return await users.swap_at_rate(20, 18)


async def conflict(users):
    await users.swap_at_rate(20, 3, key="kv/pool")


async def pause_executor(users):
    await trio.to_thread.run_sync(users.devnet.pause, EXECUTOR)
    await pass_virtual_time(2)
    await trio.to_thread.run_sync(users.devnet.resume, EXECUTOR)


async def publish(megabytes_per_second, seconds, nodes, users):
    """Publish data through validators, and then time a swap, for which the executor must have kept up."""
    per_second = megabytes_per_second * 10**6 / len(ENTRY) / len(nodes)

    async def send(node, payer):
        async with sdk.Client(users.devnet.get_url(node), users.client.genesis) as client:
            builder = sdk.BundleBuilder(client.genesis).add_data("feed", payer, [ENTRY])
            async with sdk.open_sender(client, lambda _: None) as sender:
                started = trio.current_time()
                for sequence in range(10**6):
                    await pass_virtual_time(max(0, started + sequence / per_second - trio.current_time()))
                    if trio.current_time() > started + seconds:
                        break
                    await sender.send(sdk.sign_bundle(builder.build(payer, sequence, 0), [payer]))

    async with trio.open_nursery() as nursery:
        for node in nodes:
            nursery.start_soon(send, node, users.accounts.pop())
    return [await users.swap()]


class Row(NamedTuple):
    load: Callable
    delay_ms: int
    """The delay between any two nodes."""
    max_ms: float
    """The highest median time of the swaps that the load counts."""
    expected: tuple[str, ...] = ()
    """The limits that the load may reach."""


def delays(count, delay_ms):
    return count * (delay_ms + HOP_MS)


ROWS = {
    "5 swaps per second at 100 ms": Row(partial(steady, 5, 3), 100, delays(8.5, 100)),
    "40 swaps per second at 100 ms": Row(partial(steady, 40, 8), 100, delays(8.5, 100), START),
    "20 swaps per second at 200 ms": Row(partial(steady, 20, 15), 200, delays(8.5, 200), START),
    "20 swaps per second at 300 ms": Row(partial(steady, 20, 24), 300, delays(8.5, 300), START),
    "32 swaps on one pool": Row(partial(burst, 32, {"key": "kv/pool"}), 200, delays(8.5, 200), ("executor_pace",)),
    "32 swaps that abort": Row(partial(burst, 32, {"fails": True}), 200, delays(8.5, 200), ("executor_pace",)),
    "a steady load that suddenly conflicts": Row(partial(interrupt, conflict), 100, delays(8.5, 100), START),
    "a steady load whose executor pauses": Row(partial(interrupt, pause_executor), 100, delays(8.5, 100), START),
    "24 MB per second nearby": Row(partial(publish, 24, 3, VALIDATORS[:1]), 0, 500),
    "24 MB per second at 100 ms": Row(partial(publish, 24, 6, VALIDATORS), 100, delays(20, 100), BURSTS),
    "6 MB per second at 300 ms": Row(partial(publish, 6, 20, VALIDATORS), 300, delays(20, 300), BURSTS),
}


async def run_load(devnet, load):
    async with sdk.Client(devnet.get_url(EXECUTOR)) as client:
        await client.fetch_genesis()
        users = Users(devnet, client, [sdk.Account(entry.seed) for entry in await client.get_dev_accounts()])
        await users.swap()  # Validators learn from its first vote that a peer is an executor.
        return await load(users)


def count_limit_hits(devnet):
    hits = Counter()
    for node in devnet.nodes:
        for series, count in devnet.get_metrics(node).items():
            if series.startswith("sequencer_limit_hits_total"):
                hits[series.split('"')[1]] += int(count)
    assert "lane_throttle" in hits
    return +hits


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.release] if number else []) for number, name in enumerate(ROWS)]
)
def test_ordinary_load_reaches_only_the_expected_limits(name):
    row = ROWS[name]
    rollups = "alpha,feed:data,gamma:transfer:executors=1"
    with Devnet(4, rollups, time="virtual", seed=1, strict=False, options=TIMING_OF_INIT) as devnet:
        for node in devnet.nodes if row.delay_ms else ():
            devnet.delay(node, row.delay_ms)
        median_ms = 1_000 * statistics.median(trio.run(run_load, devnet, row.load))
        hits = count_limit_hits(devnet)
    assert {limit: count for limit, count in hits.items() if limit not in row.expected} == {}
    assert median_ms <= row.max_ms
