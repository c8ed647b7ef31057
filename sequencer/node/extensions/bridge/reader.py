"""Read the inbox of the settlement contract from finalized L1 blocks, and pass it to the replica (B4, B7).

The reader keeps no cursor of its own. It delivers each page of entries at once, and each poll starts from the prefix
that the replica has executed or holds. A failure, a restart or a snapshot therefore needs no special handling.
"""

import random
from collections.abc import Callable, Iterator
from typing import Literal, NamedTuple, TypeAlias

import trio
from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector
from structlog.typing import FilteringBoundLogger

from sequencer.api.results.bridge import L1ReaderStatus
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.host.events import L1EntriesFinalized, L1FinalityViolated
from sequencer.replica.extensions.inbox_relay import InboxPosition, InboxRelay
from sequencer.sdk.bridge.contract import SettlementContract
from sequencer.sdk.bridge.l1 import L1Block

MAX_RETRY_SECONDS = 15.0
ROOM_POLL_SECONDS = 0.2
SWITCH_AFTER_SECONDS = 60.0
"""An endpoint that reports no newer finalized block for this long may be stuck, so the next one gets a turn."""
LOG_INTERVAL_SECONDS = 60.0
VIOLATION_CHECKS = 3
"""How often a violation of finality must be seen before it is believed.

A violation of finality stops the node's part in the bridge, so one server's wrong answer must not suffice.
"""

Deliver: TypeAlias = Callable[[L1EntriesFinalized | L1FinalityViolated], None]


class FinalizedState(NamedTuple):
    """The state of the settlement contract in a finalized L1 block."""

    block: L1Block
    seen_at: float
    """The trio time at which the block was first reported as finalized."""
    inbox_count: int
    anchored_epochs: int
    freezable_at: int | None
    """The Unix time from which the contract can be frozen, or None if no entry waits or it is already frozen."""


class FinalityViolationError(Exception):
    """The L1 endpoint contradicts what it, or a quorum of validators, has reported as final."""


class L1Reader(Collector):
    """Polls the L1 for new inbox entries and passes them to the replica. No response can stop the node."""

    def __init__(self, contract: SettlementContract, inbox: InboxRelay, log: FilteringBoundLogger) -> None:
        self._contract = contract
        self._inbox = inbox
        self._log = log
        self._deployment_block: int | None = None
        """The L1 block that deployed the contract, or None until the contract's code has been checked."""
        self.freeze_delay: int | None = None
        """The contract's freeze delay in seconds."""
        self.finalized: FinalizedState | None = None
        """The state in the highest finalized block that an endpoint has reported."""
        self.error: str | None = "the L1 has not answered yet"
        """Why the latest poll failed, if it did. It names no more of a URL than the host and the port."""
        self._confirmed: InboxPosition | None = None
        """The end of a prefix of the inbox that the contract has confirmed."""
        self._switched_at = trio.current_time()
        self._logged_at: float | None = None
        self._failures = 0

    @property
    def freezable_in_seconds(self) -> int | None:
        """The time until the contract can be frozen, unless a checkpoint above the finalized block prevents that."""
        if (state := self.finalized) is None or state.freezable_at is None:
            return None
        return max(0, state.freezable_at - state.block.timestamp - int(trio.current_time() - state.seen_at))

    def get_status(self) -> L1ReaderStatus:
        """Return the state of the connection to the L1, and the latest finalized block that it has reported."""
        state = self.finalized
        status: Literal["connected", "unavailable", "halted"]
        if self._inbox.halt_reason is not None:
            status = "halted"
        elif self.error is not None:
            status = "unavailable"
        else:
            status = "connected"
        return L1ReaderStatus(
            status,
            None if state is None else state.block.number,
            None if state is None else state.inbox_count,
            self.error,
            self.freezable_in_seconds,
        )

    def collect(self) -> Iterator[Metric]:
        status = self.get_status()
        for name, description, value in (
            ("connected", "1 if the latest poll of the L1 succeeded.", status.state == "connected"),
            ("finalized_block", "Highest finalized L1 block seen.", status.finalized_block or 0),
            ("finalized_entries", "Inbox entries in finalized L1 blocks.", status.finalized_count or 0),
            ("freezable_in_seconds", "Time until anyone can freeze the contract.", status.freezable_in_seconds),
        ):
            yield GaugeMetricFamily(f"sequencer_l1_{name}", description, float("inf") if value is None else value)
        yield CounterMetricFamily("sequencer_l1_failures", "Failed polls of the L1.", self._failures)

    async def run(self, poll_seconds: float, deliver: Deliver) -> None:
        """Poll the L1 until cancelled, or until the replica has stopped signing ranges of inbox entries."""
        delay = poll_seconds
        while self._inbox.halt_reason is None:
            if not await self.poll_once(deliver):
                delay = max(poll_seconds, min(2 * delay, MAX_RETRY_SECONDS))
                await trio.sleep(random.uniform(delay / 2, delay))
                continue
            delay = poll_seconds
            with trio.move_on_after(poll_seconds):
                while True:  # Read further entries as soon as the replica has room. Checking that costs no call.
                    await trio.sleep(ROOM_POLL_SECONDS)
                    if self._inbox.room and self._has_unread():
                        break
        self._log.error("l1_finality_violated", reason=self._inbox.halt_reason)

    def _has_unread(self) -> bool:
        return self.finalized is not None and self.finalized.inbox_count > self._inbox.position.entry_count

    async def poll_once(self, deliver: Deliver) -> bool:
        """Deliver the entries that the replica needs next, and return whether the L1 answered."""
        try:
            await self._poll_and_confirm(deliver)
        except FinalityViolationError as violation:
            deliver(L1FinalityViolated(str(violation)))
        except SequencerError as error:
            now = trio.current_time()
            previous = self.error
            self.error = str(error)
            if self._logged_at is None or (self.error != previous and now - self._logged_at >= LOG_INTERVAL_SECONDS):
                self._log.warning("l1_unavailable", reason=self.error)
                self._logged_at = now
            self._failures += 1
            return False
        if self.error is not None:
            self._log.info("l1_connected", finalized_count=self.get_status().finalized_count)
        self.error = None
        self._logged_at = None
        return True

    async def _poll_and_confirm(self, deliver: Deliver) -> None:
        for _ in range(VIOLATION_CHECKS - 1):
            try:
                return await self._poll(deliver)
            except FinalityViolationError:
                self._contract.l1.require_chain(self._contract.config.chain_id)
                self._contract.l1.switch_endpoint()
        return await self._poll(deliver)

    async def _poll(self, deliver: Deliver) -> None:
        contract = self._contract
        if self._deployment_block is None:
            await contract.check_code()
            self.freeze_delay = await contract.read("freezeDelay()(uint64)")
            self._deployment_block = int(await contract.read("deploymentBlock()(uint64)"))
        head = await contract.l1.get_block("finalized")
        known = self.finalized
        now = trio.current_time()
        if known is not None and head.number <= known.block.number:
            if now - max(known.seen_at, self._switched_at) >= SWITCH_AFTER_SECONDS:
                self._switched_at = now
                contract.l1.switch_endpoint()
            if head.number == known.block.number:
                _check_unchanged(known.block, head)
            state = known
        else:
            if known is not None:
                _check_unchanged(known.block, await contract.l1.get_block(known.block.number))
            state = await self._read_state(head, head.number >= self._deployment_block)
            self.finalized = state
        await self._read_entries(state, deliver)

    async def _read_state(self, block: L1Block, is_deployed: bool) -> FinalizedState:
        read = self._contract.read
        now = trio.current_time()
        if not is_deployed or not (count := await read("inboxCount()(uint64)", block=block.number)):
            return FinalizedState(block, now, 0, 0, None)
        if self.finalized is not None and self.finalized.inbox_count == count:  # Each change appends an entry.
            return self.finalized._replace(block=block, seen_at=now)
        epochs = await self._contract.count_anchored(block.number)
        deadline = await read("freezableAt()(uint256)", block=block.number)
        has_deadline = deadline < 2**255 and not await read("isFrozen()(bool)", block=block.number)
        return FinalizedState(block, now, count, epochs, deadline if has_deadline else None)

    async def _read_entries(self, state: FinalizedState, deliver: Deliver) -> None:
        position = self._inbox.position
        room = self._inbox.room
        block = state.block.number
        if 0 < position.entry_count <= state.inbox_count and position != self._confirmed:
            found, _ = await self._contract.read("inboxAt(uint64)(bytes32,uint64)", position.entry_count, block=block)
            if found != position.inbox_hash:
                problem = f"the first {position.entry_count} inbox entries differ in finalized L1 block {block}"
                raise FinalityViolationError(problem)
            self._confirmed = position
        while room > 0 and position.entry_count < state.inbox_count:
            page = await self._contract.scanner.read_page(*position, state.inbox_count, block)
            _check_unchanged(state.block, await self._contract.l1.get_block(block))
            for inbox_range in page[:room]:
                deliver(L1EntriesFinalized(inbox_range))
                position = InboxPosition(inbox_range.end_index, inbox_range.inbox_hash)
                self._confirmed = position
            room -= len(page)


def _check_unchanged(known: L1Block, found: L1Block) -> None:
    if found.hash != known.hash:
        change = f"from 0x{known.hash[:32].hex()} to 0x{found.hash[:32].hex()}"
        raise FinalityViolationError(f"finalized L1 block {known.number} changed {change}")
