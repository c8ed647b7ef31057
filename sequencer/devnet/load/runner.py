"""Run a load test against one or more RPC endpoints.

The runner submits transactions on schedule and follows verified final blocks to learn their outcomes. It then checks
atomicity by reading each bundle's markers: state keys that are written by exactly one leg.

A bundle is an atomic group of legs, each a transaction on one rollup.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass

import trio

from sequencer.api.errors import ErrorCode
from sequencer.devnet.load.schedule import LoadSchedule
from sequencer.devnet.load.tracker import LoadReport, TrackedTx, TxTracker
from sequencer.devnet.load.traffic import LegMarker, TrafficGenerator
from sequencer.errors import LocalError
from sequencer.sdk.builder import Account
from sequencer.sdk.client import Client
from sequencer.sdk.errors import ResponseError, UnreachableError
from sequencer.types.genesis import Genesis
from sequencer.types.outcome import Status

TICK_SECONDS = 0.01
"""Interval between checks for due transactions."""
PROBE_SECONDS = 1.0
"""Interval between health checks of an endpoint."""
SENDERS_PER_ENDPOINT = 3
"""Concurrent submission requests per endpoint."""
MAX_TRANSACTIONS_PER_CALL = 100
MAX_QUEUED_TRANSACTIONS = 100_000
"""Queue capacity per endpoint. Overflow counts as a rejection, so that the schedule never blocks."""
DRAIN_TIMEOUT_SECONDS = 10.0
"""Time to wait for outstanding transactions after the schedule ends."""
CONCURRENT_CHECKS = 8
"""Number of bundles whose markers are read concurrently."""


@dataclass(slots=True)
class LoadTest:
    """Sends `rate` transactions per second for `seconds`, of which the fraction `bundle_share` have several legs."""

    urls: Sequence[str]
    rate: float
    seconds: float
    bundle_share: float
    on_second: Callable[[int, LoadReport], None]
    """Progress callback, which receives the elapsed seconds and the current counts."""

    async def run(self) -> LoadReport:
        """Send the transactions, wait for their outcomes and check each bundle for partial effects."""
        async with Client(self.urls) as client:
            genesis = await client.fetch_genesis()
            await require_one_network(self.urls, genesis)
            traffic = await make_traffic(client, genesis, len(self.urls))
            schedule = LoadSchedule(self.rate, self.seconds, self.bundle_share, len(traffic.senders))
            height = (await client.get_status()).height
            tracker = TxTracker(len(self.urls))
            run = _LoadRun(self, schedule, traffic, tracker, genesis, height)
            await run.run()
            tracker.close()
        await check_markers(self.urls, tracker)
        return tracker.report


async def require_one_network(urls: Sequence[str], genesis: Genesis) -> None:
    """Raise `LocalError` if a reachable endpoint has a different chain id."""
    for url in urls:
        try:
            async with Client((url,)) as client:
                status = await client.get_status()
        except UnreachableError:
            continue
        if status.chain_id != genesis.chain_id:
            raise LocalError(f"{url} belongs to a different network (chain id 0x{status.chain_id.hex()})")


async def make_traffic(client: Client, genesis: Genesis, endpoint_count: int) -> TrafficGenerator:
    """Create a generator that continues from the load accounts' current sequence numbers."""
    try:
        dev_accounts = await client.get_dev_accounts()
    except ResponseError:
        dev_accounts = []
    accounts = {entry.name: Account(entry.seed, entry.name) for entry in dev_accounts}
    sequences = {
        name: (await client.get_account(account.address)).sequences
        for name, account in accounts.items()
        if name.startswith("load")
    }
    return TrafficGenerator(genesis, accounts, sequences, endpoint_count)


class _LoadRun:
    """The concurrent tasks of a load test: scheduling, submitting, health checks and following finality."""

    def __init__(
        self,
        load: LoadTest,
        schedule: LoadSchedule,
        traffic: TrafficGenerator,
        tracker: TxTracker,
        genesis: Genesis,
        height: int,
    ) -> None:
        self._load, self._schedule, self._traffic, self._tracker = load, schedule, traffic, tracker
        self._genesis, self._height = genesis, height
        self._started_at = trio.current_time()
        self._queues = [trio.open_memory_channel[TrackedTx](MAX_QUEUED_TRANSACTIONS) for _ in load.urls]

    async def run(self) -> None:
        """Run until every transaction is final or rejected, or the drain timeout expires."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._follow)
            for endpoint, (_, receive) in enumerate(self._queues):
                nursery.start_soon(self._probe, endpoint)
                for _ in range(SENDERS_PER_ENDPOINT):
                    nursery.start_soon(self._send, endpoint, receive)
            await self._run_schedule()
            with trio.move_on_after(DRAIN_TIMEOUT_SECONDS):
                while not self._tracker.is_done:
                    self._resend()
                    await trio.sleep(TICK_SECONDS)
            nursery.cancel_scope.cancel()

    def _now(self) -> float:
        return trio.current_time() - self._started_at

    async def _run_schedule(self) -> None:
        """Queue each transaction when it is due, without waiting for earlier ones."""
        number = second = 0
        self._started_at = trio.current_time()
        while number < self._schedule.count:
            now = self._now()
            while number < self._schedule.count and number / self._schedule.rate <= now:
                tx = self._traffic.make(self._schedule.get(number), self._height)
                self._enqueue(self._tracker.add(tx))
                number += 1
            if now >= second + 1:
                second = math.floor(now)
                self._resend()
                self._load.on_second(second, self._tracker.report)
            await trio.sleep(TICK_SECONDS)

    def _enqueue(self, tracked: TrackedTx) -> None:
        self._tracker.on_sent(tracked, self._now())
        try:
            self._queues[tracked.endpoint][0].send_nowait(tracked)
        except trio.WouldBlock:
            self._tracker.on_rejected(tracked, "NOT_SENT")

    def _resend(self) -> None:
        for tracked in self._tracker.reassign_overdue(self._now()):
            self._enqueue(tracked)

    async def _send(self, endpoint: int, receive: trio.MemoryReceiveChannel[TrackedTx]) -> None:
        """Submit one endpoint's queued transactions in batches."""
        async with Client(self._load.urls[endpoint]) as client:
            async for tracked in receive:
                batch = [tracked]
                while len(batch) < MAX_TRANSACTIONS_PER_CALL:
                    try:
                        batch.append(receive.receive_nowait())
                    except trio.WouldBlock:
                        break
                await self._send_batch(client, batch)

    async def _send_batch(self, client: Client, batch: Sequence[TrackedTx]) -> None:
        try:
            responses = await client.send_many([tracked.tx.signed for tracked in batch])
        except (UnreachableError, ResponseError):
            return  # `_resend` retries the batch on another endpoint.
        for tracked, response in zip(batch, responses, strict=True):
            if response.status == "rejected":
                self._tracker.on_rejected(tracked, response.reason)
            else:
                self._tracker.on_accepted(tracked)

    async def _probe(self, endpoint: int) -> None:
        """Periodically record whether the endpoint is reachable."""
        async with Client(self._load.urls[endpoint]) as client:
            while True:
                try:
                    await client.get_status()
                    self._tracker.on_probe(endpoint, is_reachable=True)
                except (UnreachableError, ResponseError):
                    self._tracker.on_probe(endpoint, is_reachable=False)
                await trio.sleep(PROBE_SECONDS)

    async def _follow(self) -> None:
        """Feed verified final blocks to the tracker. New transactions are valid from the latest such block."""
        async with (
            Client(self._load.urls, self._genesis) as client,
            aclosing(client.follow_final(self._height + 1)) as final,
        ):
            async for block in final:
                self._height = block.height
                self._tracker.on_final_block(block, self._now())


async def check_markers(urls: Sequence[str], tracker: TxTracker) -> None:
    """Check every bundle's markers and record atomicity violations in the tracker's report."""
    queue = iter(tracker.get_bundles())

    async def check() -> None:
        async with Client(urls) as client:
            for tracked in queue:
                await check_bundle(client, tracked, tracker.report)

    async with trio.open_nursery() as nursery:
        for _ in range(CONCURRENT_CHECKS):
            nursery.start_soon(check)


async def check_bundle(client: Client, tracked: TrackedTx, report: LoadReport) -> None:
    """Check one bundle's markers. A failure to read them counts as a mismatch."""
    try:
        present = await read_markers(client, tracked.tx.markers, tracked.height)
    except (UnreachableError, ResponseError) as error:
        report.mismatches.append(f"cannot read the markers of {tracked.tx.signed.id.hex()[:12]}: {error}")
        return
    report.bundles_partial += is_partial(present, tracked.status)


async def read_markers(client: Client, markers: Sequence[LegMarker], min_height: int) -> list[bool]:
    """Return whether each marker exists, reading all of them at one height of at least `min_height`.

    Markers on rollups that the node does not execute are omitted.

    Raises:
        ResponseError: The node rejected a request.
        UnreachableError: The node is unreachable or does not reach `min_height` in time.
    """
    present: list[bool] = []
    parameters: dict[str, object] = {}
    await wait_for_height(client, min_height)
    for marker in markers:
        try:
            response = await client.call("seq_getState", {"rollup": marker.rollup, "key": marker.key, **parameters})
        except ResponseError as error:
            if error.code == ErrorCode.NOT_EXECUTED:
                continue
            raise
        parameters = {"height": response["height"]}
        present.append(response["value"] is not None)
    return present


async def wait_for_height(client: Client, height: int) -> None:
    """Wait until the node has executed `height`. It may lag behind the node that proved finality."""
    with trio.move_on_after(DRAIN_TIMEOUT_SECONDS):
        while (await client.get_status()).height < height:  # noqa: ASYNC110 # Polls a remote node.
            await trio.sleep(TICK_SECONDS * 10)
        return
    raise UnreachableError(f"timed out waiting for the node to reach height {height}")


def is_partial(present: Sequence[bool], status: Status | None) -> bool:
    """Return whether a bundle's markers disagree with each other or with its outcome."""
    if any(present) != all(present):
        return True
    return bool(present) and status is not None and any(present) != (status is Status.COMMIT)
