"""Decide when the Ethereum transactions that reach one node of a development network run.

With automatic mining, a transaction that can run at once goes to the mempool, as on any network. Every other one stays
in the node's waiting list until a `MineItems` control names it, so no limit of the mempool affects its block (A44e).
"""

import logging
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from sequencer.api.errors import RpcError
from sequencer.execution.atomicity.evm_bundles import EvmRunner
from sequencer.execution.extensions.development.settings import Settings, read_settings
from sequencer.node.rpc.backend import RpcBackend, UnavailableError
from sequencer.node.rpc.earlier_runs import find_used_nonce
from sequencer.node.rpc.eth.backend import EvmBackend
from sequencer.node.rpc.eth.development.control_sender import send_control
from sequencer.node.rpc.eth.development.waiting_list import WaitingList, compute_tip
from sequencer.node.rpc.eth.prefetch import prefetch
from sequencer.node.rpc.eth.scheduling import run_sliced
from sequencer.node.rpc.eth.submission import Accepted
from sequencer.protocol.items.extensions.control import Control, MineItems, Trigger, check_mined_item
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.parameters import MAX_ITEM_BYTES
from sequencer.vm.extensions.ethereum.upstream import NotLoadedError

MAX_SEND_SECONDS = 10
"""After this time, a send returns its hash although the transaction is still pending, as on any network."""
INTERVAL_LEAD_MS = 250
"""A node mines this long before a block is due, so that its control arrives before the validators seal an empty one."""
POLL_SECONDS = 0.05
IDLE_POLL_SECONDS = 1
"""How often a node without waiting transactions looks for a new mining interval."""
RETRY_SECONDS = 5
_LOG = logging.getLogger(__name__)


class Miner:
    """Decides when the transactions that a devnet node has accepted are mined, and orders test controls after them."""

    def __init__(self, node: RpcBackend, backend: EvmBackend) -> None:
        self._node = node
        self._backend = backend
        self._waiting = WaitingList()
        self._has_arrivals = trio.Event()
        self._lock = trio.Lock()
        self._pending_lock = trio.Lock()
        self._pruned_at: object = None
        self._pending: tuple[object, list[EvmBundle], EvmRunner] | None = None
        """The state and time from which the pending blocks were last built, their items and their runner."""

    def get_queue_sizes(self) -> dict[str, int]:
        """Return the counts that are zero while the node owes nothing, by name."""
        return self._waiting.get_queue_sizes()

    @property
    def settings(self) -> Settings:
        return read_settings(self._node.get_executed_state().system.get)

    @property
    def waiting(self) -> WaitingList:
        """The waiting list, without the items that the latest state has made obsolete."""
        if self._waiting.bundles and self._pruned_at != (version := self._get_version()):
            self._pruned_at = version
            self._waiting.prune(self._backend.make_runner())
        return self._waiting

    def _get_version(self) -> object:
        rollups = self._node.amended_genesis.item_rules.embedded_evm_rollups
        return self.settings, [self._backend.get_latest_state(rollup).root for rollup in rollups]

    async def submit(self, item: bytes) -> Accepted | Rejection:
        """Accept an item, or return why it is refused.

        Wait up to `MAX_SEND_SECONDS` for a new item if it is mined automatically. Hardhat's tests rely on that wait.
        """
        bundle = check_mined_item(item, self._node.amended_genesis.item_rules)
        if isinstance(bundle, Rejection):
            return await find_used_nonce(self._node, item, bundle) or bundle
        if self._backend.upstreams:
            await prefetch(self._backend, bundle)
        runner = self._backend.make_runner()
        if bundle.id in self.waiting.bundles:
            return Accepted(bundle.id, is_known=True)
        if self._backend.is_undecided(bundle.id):
            await self._node.submit_items((item,))  # The first submission may not be on disk yet.
            return Accepted(bundle.id, is_known=True)
        if rejection := runner.check(bundle, reserved={}) or runner.check_fees(bundle):
            return await find_used_nonce(self._node, item, rejection) or rejection
        is_in_mempool = False
        if self._suits_mempool(bundle, runner):
            (result,) = await self._node.submit_items((item,))
            if result.rejection and result.rejection.reason not in (Reason.QUEUE_FULL, Reason.UNFUNDED):
                return result.rejection
            is_in_mempool = result.rejection is None
        if not is_in_mempool and bundle.id not in self.waiting.bundles:
            if rejection := self.waiting.add(bundle, runner):
                return rejection
            self._has_arrivals.set()
        with trio.move_on_after(MAX_SEND_SECONDS):
            if is_in_mempool:
                await self._backend.wait_until_executed({bundle.id})
            if self.settings.is_automatic and self.waiting.bundles:
                await self.catch_up()
        return Accepted(bundle.id, is_known=False)

    def _suits_mempool(self, bundle: EvmBundle, runner: EvmRunner) -> bool:
        """Return whether the item goes to the mempool at once, instead of waiting to be mined.

        An item with a used or pending nonce always does, so that the mempool refuses it or replaces its rival. Any
        other needs its senders' next nonces, no waiting rival, and room in a batch and in the next block. Even then it
        waits if automatic mining is off, or if another call has the turn.
        """
        offsets = [first - self._backend.get_pending_sequence(*key) for key, first in dict(bundle.nonces[::-1]).items()]
        if min(offsets) < 0:
            return True
        if any(offsets) or len(bundle.item_bytes) > MAX_ITEM_BYTES or self._waiting.by_nonce.keys() & bundle.nonces:
            return False
        gas = bundle.gas + sum(bundle.gas for bundle in self._backend.list_pending_bundles())
        has_room = all(gas <= runner.vms[rollup].gas_limit for rollup in bundle.rollups)
        return has_room and self.settings.is_automatic and not self._lock.locked()

    @asynccontextmanager
    async def take_turn(self) -> AsyncIterator[None]:
        """Keep out other controls and transactions for the duration of the context, which is called a *turn*.

        The turn begins once the transactions that are mined automatically have run.
        """
        async with self._lock:
            await self._wait_for_mempool()
            while self.settings.is_automatic and (ready := self.list_ready()):
                await self.mine(Trigger.AUTOMATIC)
                if all(bundle.id in self._waiting.bundles for bundle in ready):
                    break  # They wait for their gas budget.
            yield

    async def catch_up(self) -> None:
        """Wait until the transactions that are mined automatically have run."""
        async with self.take_turn():
            pass

    async def _wait_for_mempool(self) -> None:
        bundles = self._backend.list_pending_bundles()
        updates = 0
        while bundles:
            updates = await self._node.wait_for_update(updates)
            runner = self._backend.make_runner()
            bundles = [bundle for bundle in bundles if self._backend.is_undecided(bundle.id)]
            if not any(runner.check(bundle) is None and compute_tip(bundle, runner) >= 0 for bundle in bundles):
                break
        await self._backend.wait_until_stored()

    def list_ready(self) -> list[EvmBundle]:
        """Return the waiting items that can run now, in the order in which they would be mined."""
        if self._waiting.bundles:
            return self.waiting.list_ready(self._backend.make_runner())
        return []

    async def apply(self, control: Control) -> bool:
        """Send a test control, and return whether it was applied. Call this within `take_turn`."""
        is_applied = await send_control(self._node, self._backend, control)
        if self._waiting.bundles:
            self._waiting.prune(self._backend.make_runner())
        return is_applied

    async def mine(self, trigger: Trigger) -> None:
        """Mine the waiting items that can run and fit into a block. Call this within `take_turn`."""
        await self.apply(MineItems(tuple(bundle.item_bytes for bundle in self.list_ready()), trigger))

    async def open_pending(self) -> EvmRunner:
        """Return a runner with the state of the `pending` block, in which the ready waiting items have run.

        The runner is flushed, and is valid until the caller's next `await`.
        """
        if not self.waiting.bundles:
            self._pending = None
            return self._backend.make_runner()
        async with self._pending_lock:
            runner = self._backend.make_runner()
            ready = self.list_ready()
            done = list[EvmBundle]()
            origin = self._get_version(), runner.evm_block.time_ms // 1_000
            # A client estimates the gas of each transaction that it adds, so the earlier ones must not run again.
            cached = self._pending
            self._pending = None
            if cached is not None and cached[0] == origin and ready[: len(cached[1])] == cached[1]:
                _, done, runner = cached
            for bundle in ready[len(done) :]:
                if not (runner.check(bundle) or runner.check_capacity(bundle)):
                    await run_sliced(runner.apply(bundle))
            for vm in runner.vms.values():
                vm.journal.flush()
            self._pending = origin, ready, runner
            return runner

    async def run(self) -> None:
        """Mine in the background until cancelled.

        This mines at the configured interval, and when another node's transactions or controls make waiting items
        ready.
        """
        while True:
            while not self._waiting.bundles and not self._has_short_interval():
                self._has_arrivals = trio.Event()
                with trio.move_on_after(IDLE_POLL_SECONDS):
                    await self._has_arrivals.wait()
            await trio.sleep(POLL_SECONDS)
            try:
                await self._mine_if_due()
            except (RpcError, UnavailableError, NotLoadedError) as error:
                _LOG.warning("cannot mine the waiting transactions: %s", error)
                await trio.sleep(RETRY_SECONDS)

    async def _mine_if_due(self) -> None:
        if (self.settings.is_automatic or self._is_interval_ending()) and self.list_ready():
            async with self.take_turn():
                if self._is_interval_ending():
                    await self.mine(Trigger.INTERVAL)
        elif self._has_short_interval() and self._is_block_due():
            async with self.take_turn():
                if self._is_block_due():
                    # This only causes a height, so there is no additional block if other nodes do the same.
                    await self.apply(MineItems((), Trigger.AUTOMATIC))

    def _has_short_interval(self) -> bool:
        """Return whether the heights of an idle network are too far apart for the mining interval."""
        return 0 < self.settings.interval_ms < 2 * self._node.amended_genesis.parameters.idle_ms

    def _is_interval_ending(self) -> bool:
        return self._is_block_due(lead_ms=min(INTERVAL_LEAD_MS, self.settings.interval_ms))

    def _is_block_due(self, lead_ms: int = 0) -> bool:
        settings = self.settings
        return settings.interval_ms > 0 and self._backend.make_runner().block.time_ms >= settings.due_ms - lead_ms
