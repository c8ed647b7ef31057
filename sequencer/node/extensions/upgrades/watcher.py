"""Make a running node follow the plan in its home: stop at the halt, write the export, and ask for the switch (U1).

For example, the operator adds a plan whose last epoch is 12. The watcher tells the replica, which stops after the
closing block of epoch 12. Once that block and the proof of the epoch's end are on disk, the watcher saves the unordered
transactions and exports the state. `wait_for_restart` then returns, and the node switches to the new genesis. If the
plan needs another release, the node instead keeps running and reports what the operator must install.

A successor that peers have proven takes the place of the plan, unless the operator has pinned the genesis (U7).
"""

from collections.abc import Awaitable, Callable, Iterator

import trio
from structlog.typing import FilteringBoundLogger

from sequencer.api.health import Problem
from sequencer.api.results.status import UpgradeStatus
from sequencer.node.extensions.upgrades.exports import export_at_halt
from sequencer.node.extensions.upgrades.plan_file import PlanError, PlanFile, compute_plan_id, read_plan_bytes
from sequencer.node.extensions.upgrades.preparation import discard_export, find_missing_release, parse_pending_plan
from sequencer.node.extensions.upgrades.successor import Successor
from sequencer.node.extensions.upgrades.successor_fetcher import SuccessorFetcher
from sequencer.node.extensions.upgrades.switch import begin_switch
from sequencer.node.home.home import Home, HomeError
from sequencer.node.home.upgrades import PLAN_FILE, has_export
from sequencer.node.store.node_store import NodeStore
from sequencer.protocol.host.events import LastEpochChanged
from sequencer.protocol.light.trust import TrustedEpoch
from sequencer.protocol.primitives import Epoch, Height
from sequencer.replica.replica import Replica

POLL_SECONDS = 1.0
LAST_EPOCH_POLL_SECONDS = 0.1
"""The interval during the last epoch, when it adds to the network's downtime."""
STRANDED_SECONDS = 5.0
"""How long a node waits for a peer with its next block, before it gives up the blocks up to a proven upgrade."""


class UpgradeWatcher:
    """Polls a home's plan, and compares it with the progress of the replica."""

    def __init__(self, home: Home, store: NodeStore, log: FilteringBoundLogger) -> None:
        """Create the watcher and read the plan at once, because the replica needs its last epoch before it starts."""
        self._home = home
        self._store = store
        self._log = log
        self._file_contents: bytes | None = b""
        self._plan: PlanFile | None = None
        self._file_error: str | None = None
        self._halt_error: str | None = None
        self._stranded_error: str | None = None
        self._missing_release: str | None = None
        self.status: UpgradeStatus | None = None
        """The pending upgrade, for `seq_status`."""
        self.fetcher = SuccessorFetcher(home, store, log)
        self._successor: Successor | None = None
        """The proven successor, if the node follows it."""
        self._progress = ((0, 0), trio.current_time())
        """The replica's height and the end of its epoch changes, and since when it has had them."""
        self._read_plan()
        self._adopt_successor()

    @property
    def last_epoch(self) -> Epoch | None:
        """The epoch after which the node stops, or None if it knows of no upgrade."""
        if self.fetcher.successor is not None:
            return self.fetcher.successor.halt.epoch
        return None if self._plan is None else self._plan.last_epoch

    def limit_trust(self, trust: TrustedEpoch | None) -> TrustedEpoch | None:
        """Return the replica's trusted epoch, which is the proven halt if `trust` belongs to a later genesis (U7)."""
        successor = self.fetcher.successor
        if trust is None or successor is None or trust.epoch <= successor.halt.epoch:
            return trust
        return TrustedEpoch(successor.halt.epoch, successor.halt.digest)

    def find_problems(self) -> Iterator[tuple[Problem, str]]:
        """Yield the health problems that concern the upgrade."""
        if (successor := self.fetcher.successor) is not None:
            remedy = self._halt_error or self._missing_release or self._stranded_error or "this node is following it"
            if self._home.config.sync.pin_genesis:
                remedy = "schedule its plan, or set sync.pin_genesis to false and restart the node"
            yield Problem.OUTDATED, f"the network has upgraded to the genesis 0x{successor.hash.hex()}; {remedy}"
            return
        if self.fetcher.problem is not None:
            yield Problem.OUTDATED, self.fetcher.problem
        if error := self._file_error or self._halt_error:
            yield Problem.UPGRADE_BLOCKED, error
        if self._missing_release is not None:
            yield (
                Problem.LAST_EPOCH_ENDED,
                f"epoch {self.last_epoch} has ended and is exported; {self._missing_release}",
            )

    async def wait_for_restart(
        self,
        replica: Replica,
        *,
        deliver: Callable[[LastEpochChanged], None],
        get_stored_height: Callable[[], Height],
        save_transactions: Callable[[], Awaitable[None]],
    ) -> None:
        """Follow the plan, and return once the node must restart its services in order to go on with it.

        Args:
            replica: The node's replica, which was started with `last_epoch`.
            deliver: Passes a change of the last epoch to the replica.
            get_stored_height: Returns the height of the newest block on disk.
            save_transactions: Durably saves the accepted transactions that no block has ordered.
        """
        last_epoch = replica.config.last_epoch
        while True:
            is_near = replica.committee.epoch == last_epoch or self.fetcher.has_notice
            await trio.sleep(LAST_EPOCH_POLL_SECONDS if is_near else POLL_SECONDS)
            self._read_plan()
            self._adopt_successor()
            self.fetcher.on_height(replica.engine.state.height)
            if self.limit_trust(replica.config.trust) != replica.config.trust:
                await save_transactions()
                return  # A replica compares its stored history with the trusted epoch when it starts.
            if self.last_epoch != last_epoch:
                last_epoch = self.last_epoch
                # The export permits the switch, so it must be gone before the validator can vote again.
                await trio.to_thread.run_sync(discard_export, self._home.path)
                deliver(LastEpochChanged(last_epoch))
            if last_epoch is None or replica.config.last_epoch != last_epoch:
                continue  # There is no upgrade, or the replica has not handled the change yet.
            if await self._prepare_restart(replica, last_epoch, get_stored_height(), save_transactions):
                return

    async def _prepare_restart(
        self,
        replica: Replica,
        last_epoch: Epoch,
        stored_height: Height,
        save_transactions: Callable[[], Awaitable[None]],
    ) -> bool:
        """Take the step towards the switch that the replica's progress allows, and return whether to restart now."""
        if self._halt_error or self._missing_release:
            return False
        if replica.engine.state.header.epoch > last_epoch:
            self._halt_error = f"the chain has continued after epoch {last_epoch}; choose a later last epoch"
            return False
        if replica.committee.epoch > last_epoch:
            return await self._leave_next_epoch(replica, stored_height, save_transactions)
        if replica.has_stopped and self._is_halt_stored(replica, stored_height):
            await save_transactions()
            return await self._export(replica)
        if self._successor is not None and self._is_stranded(replica, self._successor):
            await save_transactions()
            return await self._skip_to(self._successor, replica)
        return False

    async def _leave_next_epoch(
        self, replica: Replica, stored_height: Height, save_transactions: Callable[[], Awaitable[None]]
    ) -> bool:
        """Prepare the restart of a node that has learned of the upgrade late, and return whether it is ready.

        The node has entered the epoch after the last one. A validator may still vote there, so it exports only after a
        first restart, in which it does not enter that epoch again.
        """
        if self._successor is not None and not self._home.keys.is_validator:
            if not self._is_halt_stored(replica, stored_height):
                return False
            await self._export(replica)
        await save_transactions()
        return True

    def _adopt_successor(self) -> None:
        if self.fetcher.successor is not self._successor and not self._home.config.sync.pin_genesis:
            self._successor = self.fetcher.successor
            self._halt_error = None
            self._missing_release = None

    def _is_stranded(self, replica: Replica, successor: Successor) -> bool:
        """Return whether the node has stopped short of the halt, because its peers have pruned its next block."""
        height = replica.engine.state.height
        position = (height, self._store.reader.epoch_changes.end)
        if position != self._progress[0] or height >= successor.halt.height or not self.fetcher.is_pruned(height + 1):
            self._progress = (position, trio.current_time())
        return trio.current_time() - self._progress[1] >= STRANDED_SECONDS

    async def _skip_to(self, successor: Successor, replica: Replica) -> bool:
        """Begin a switch without an export, after which the node needs state sync. Return whether it has begun."""
        home = self._home
        has_own_state = home.rollup is not None and replica.engine.state.height > 0
        if has_own_state or home.config.storage.archive or replica.get_alarm() or successor.find_obstacle(home):
            remedy = "stop it, and pass another node's export of that upgrade to `sequencer node upgrade --export`"
            self._stranded_error = f"its peers have pruned the blocks that this node lacks; {remedy}"
            return False
        await trio.to_thread.run_sync(begin_switch, home, home.genesis, successor.genesis)
        return True

    def _read_plan(self) -> None:
        """Adopt the file's plan if it has changed. An unusable file leaves the previous plan in force."""
        try:
            contents = read_plan_bytes(self._home.path / PLAN_FILE)
        except PlanError as error:
            self._file_contents = None
            self._file_error = str(error)
            return
        if contents == self._file_contents:
            return
        self._file_contents = contents
        try:
            plan = parse_pending_plan(contents, self._home.genesis, PLAN_FILE)
        except PlanError as error:
            self._file_error = str(error)
            return
        self._file_error = None
        self._halt_error = None
        self._missing_release = None
        if plan is not None:
            self.status = UpgradeStatus(compute_plan_id(contents), plan.last_epoch, plan.protocol_version)
            self._log.info("upgrade_scheduled", plan_id=self.status.plan_id, last_epoch=plan.last_epoch)
        elif self._plan is not None:
            self.status = None
            self._log.info("upgrade_cancelled")
        self._plan = plan

    def _is_halt_stored(self, replica: Replica, stored_height: Height) -> bool:
        """Return whether the replica's last block and the proof of its epoch's end are both on disk."""
        has_proof = self._store.reader.epoch_changes.end > replica.engine.state.header.epoch
        return stored_height >= replica.engine.state.height and has_proof

    async def _export(self, replica: Replica) -> bool:
        """Write the export unless it exists, and return whether this program can perform the switch."""
        if self._successor is not None:
            missing_release = self._successor.find_obstacle(self._home)
        elif self._plan is not None and self._plan.last_epoch == replica.committee.epoch:
            missing_release = find_missing_release(self._home, self._plan)
        else:
            return False  # The genesis is pinned.
        if not has_export(self._home.path):
            try:
                await trio.to_thread.run_sync(
                    export_at_halt, self._home, self._store, replica.engine, replica.get_alarm()
                )
            except HomeError as error:
                self._halt_error = str(error)
                return False
            self._log.info("upgrade_exported", height=replica.engine.state.height)
        self._missing_release = missing_release
        return self._missing_release is None
