"""Make an executor's execution client follow the log, and obtain from it the verdicts to sign (A37, A38).

The session has one call in flight. Its first task is to have the client commit every sealed block, which also checks
the verdicts on that block's bundles. After that, it tries the open block on the branch that speculation predicts.

For example, the log has sealed block 8, the client has block 7, and a bundle in the open block 9 needs a verdict.
`poll` first returns `CommitBlock` for block 8, and then `TryBlock` for block 9. The next speculation pass finds the
verdict in the cache.
"""

import math
from collections import OrderedDict, deque
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from sequencer.execution.engine.executed_state import ExecutedState
from sequencer.protocol.host.events import ExecutionClientResponded
from sequencer.protocol.host.execution_api import (
    RECENT_HASHES,
    ClientBlock,
    ClientHead,
    CommitBlock,
    ExecutionCall,
    ExecutionCallError,
    FetchBlocks,
    OpenClient,
    Trial,
    TryBlock,
)
from sequencer.protocol.items.bundle import Bundle
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.extensions.execution_clients.blocks import (
    Block,
    Cursor,
    Item,
    get_block_capacity,
    list_items,
    read_block,
    read_bundle,
    read_cursor,
)
from sequencer.vm.extensions.execution_clients.vm import ClientVM, VerdictCache, extend_history, read_history
from sequencer.vm.interface import VM, LegFailure

MAX_RESULTS_PER_BUNDLE = 8
"""The number of histories under which a bundle's verdict is cached."""
MAX_HELD_BLOCKS = 4_096
MAX_HELD_FULL_BLOCKS = 32
"""The sealed blocks that are held for a slow client after other executors have certified them, by count and by gas.

A busy client rollup has dozens of small blocks per second. A client that restarts should not have to download them.
"""
TRIAL_GROWTH = 4
"""The declared gas that a trial may ask about, as a multiple of what the client has answered since it last ended early.

Such a client has run the later bundles in vain, so this bounds the wasted work by a multiple of the useful work.
"""


class _HeldBlock(NamedTuple):
    block: Block
    state: StateTree
    """A state that has the block's items."""


class _PlannedTrial(NamedTuple):
    call: TryBlock
    history: bytes
    """The history before the first bundle whose result is needed."""


class ExecutionSession:
    """Chooses the calls to the execution client of one rollup, and tracks the client's head."""

    def __init__(self, executed: ExecutedState, rollup: RollupId) -> None:
        self._rollup = rollup
        self._head: ClientHead | None = None
        """None until the client is open."""
        self._is_audited = False
        """Whether the log has sealed the head, so that a bundle that has failed in it would have frozen the rollup."""
        self._hashes: dict[int, Digest] = {}
        """The hashes of the client's recent blocks by number."""
        self._certified_hashes: deque[tuple[int, Digest]] = deque(maxlen=MAX_HELD_BLOCKS)
        """The number and the hash of each certified block that has yet to be compared with the client's."""
        self._bundles: dict[Digest, Bundle] = {}
        """The decoded items of the block above the head."""
        self._held: OrderedDict[int, _HeldBlock] = OrderedDict()
        """The recent blocks that the client lacks."""
        self._held_gas = 0
        self._call: ExecutionCall | None = None
        self._trial: _PlannedTrial | None = None
        """The trial that is in flight."""
        self._trial_gas = math.inf
        """The declared gas that the next trial may ask about."""
        self._statuses: Mapping[Digest, Status] = {}
        self.error: str | None = "it has not caught up since the node started"
        """The latest error, until the client has caught up and has answered a trial if one is due."""
        self.contradiction: str | None = None
        """Why the session has frozen the rollup."""
        self.rebind(executed)

    def count_miscounted_gas(self) -> int:
        """Return by how much the running total of the held blocks' gas differs from those blocks."""
        return self._held_gas - sum(held.block.gas for held in self._held.values())

    def rebind(self, executed: ExecutedState) -> None:
        """Switch to the executed state that was rebuilt after state sync (R2)."""
        self._executed = executed
        self._verdicts: VerdictCache = {}
        self._cursor = Cursor()
        self.on_executed()

    @property
    def _state(self) -> StateTree:
        return self._executed.latest.get_state(self._rollup)

    @property
    def _is_active(self) -> bool:
        """Whether the rollup has started and is not frozen."""
        return self._rollup in self._executed.latest.local_rollups and not self._executed.is_frozen(self._rollup)

    @property
    def cached_results(self) -> int:
        """The number of cached verdicts. Each undecided bundle has at most `MAX_RESULTS_PER_BUNDLE`."""
        return sum(map(len, self._verdicts.values()))

    @property
    def awaited_bundle(self) -> Digest | None:
        """The first bundle for which the latest speculation pass lacked the client's verdict, if any."""
        return self._missing

    @property
    def sealed_number(self) -> int:
        """The number of the rollup's last block whose contents the log has fixed."""
        return self._cursor.sealed

    @property
    def final_number(self) -> int | None:
        """The number of the client's last block, or None while the client is unavailable or the rollup is frozen."""
        if self._head is None or not self._is_active:
            return None
        return self._head.number

    @property
    def is_ready(self) -> bool:
        """Whether the client works and lacks at most the block that was sealed last."""
        return self._head is not None and self._head.number + 1 >= self._cursor.sealed

    @property
    def problem(self) -> str | None:
        """Why the client cannot serve the rollup's current state, or None if it can.

        A rollup that has not started needs no client.
        """
        if not self._is_active:
            return None
        if self.error:
            return self.error
        return None if self.is_ready else "it lacks blocks that the log has sealed"

    def get_block_hash(self, number: int) -> Digest | None:
        """Return the hash of a recent block, or None if it is unknown or not yet compared with the log."""
        return self._hashes.get(number) if self._is_audited else None

    def on_executed(self) -> None:
        """Note the blocks that the log has sealed, and discard the verdicts on decided bundles."""
        self._missing: Digest | None = None
        decided = [bundle_id for bundle_id in self._verdicts if self._executed.items.get_pending(bundle_id) is None]
        for bundle_id in decided:
            del self._verdicts[bundle_id]
        if not self._is_active:
            return
        sealed = self._cursor.sealed
        self._cursor = read_cursor(self._state)
        first = max(sealed, self._cursor.certified, self._cursor.sealed - MAX_HELD_BLOCKS) + 1
        for number in range(first, self._cursor.sealed + 1):
            self._hold(number)
        self._note_certified_hash()
        self._audit()

    def _note_certified_hash(self) -> None:
        """Remember the block hash in the latest commitment, which later roots may replace before the client is ready.

        It can differ from the cursor's, because roots that certify no further block leave the cursor as it is.
        """
        if not self._executed.system.get_certified_height(self._rollup):
            return
        certified = self._cursor.certified, self._executed.latest.get_committed_entry(self._rollup).receipt_root
        if not self._certified_hashes or self._certified_hashes[-1] != certified:
            self._certified_hashes.append(certified)

    def _hold(self, number: int) -> None:
        block = read_block(self._state, number)
        if block is None or number in self._held:
            return
        self._held[number] = _HeldBlock(block, self._state)
        self._held_gas += block.gas
        max_gas = MAX_HELD_FULL_BLOCKS * get_block_capacity(self._executed.amended_genesis.get_rollup(self._rollup))
        while len(self._held) > MAX_HELD_BLOCKS or self._held_gas > max_gas:
            self._release_oldest()

    def _release_oldest(self) -> None:
        _, released = self._held.popitem(last=False)
        self._held_gas -= released.block.gas

    def on_predicted(self, vm: VM | None, statuses: Mapping[Digest, Status]) -> None:
        """Record which outcomes speculation has predicted, and which verdict its scratch `vm` still needs."""
        self._missing = None
        self._statuses = statuses
        if vm is not None:  # The engine replaces the cache when the set of rollups changes.
            assert isinstance(vm, ClientVM)
            self._missing = vm.missing
            self._verdicts = vm.verdicts

    def on_response(self, response: ExecutionClientResponded) -> bool:
        """Process the result of the call in flight, or an error that arrived while there was none.

        Returns:
            Whether the executor should vote now. It should not while further trials are due, since each revision of
            its verdicts counts against a limit (A14d).
        """
        if response.call is not self._call:
            return False  # The error crossed a call, which will fail too if the client is still broken.
        self._call = None
        match result := response.result:
            case ExecutionCallError(message):
                self._head = None
                self._hashes = {}
                self.error = message
            case ClientHead(number, hashes):
                self._head = result
                self._is_audited = False
                self._bundles = {}
                self._trial_gas = math.inf
                self._hashes.update(enumerate(hashes, number + 1 - len(hashes)))
                while len(self._hashes) > RECENT_HASHES:
                    del self._hashes[min(self._hashes)]
                self._audit()
            case Trial():
                self.error = None
                self._record(result)
                if self._is_active and self._plan_trial() is not None:
                    return False
                self._missing = None
        return True

    def _record(self, trial: Trial) -> None:
        """Put the results of a trial into the cache of verdicts."""
        assert self._trial is not None
        call, history = self._trial
        bundles = call.block.bundles[call.first :]
        if len(trial.results) < len(bundles):
            self._trial_gas = 0
        for bundle, failure in zip(bundles, trial.results, strict=False):
            self._trial_gas += TRIAL_GROWTH * bundle.declared_gas[self._rollup]
            if not bundle.no_verdict and self._executed.items.get_pending(bundle.id) is not None:
                verdicts = self._verdicts.setdefault(bundle.id, {})
                verdicts[history] = None if failure is None else LegFailure(self._rollup, *failure)
                if len(verdicts) > MAX_RESULTS_PER_BUNDLE:
                    del verdicts[next(iter(verdicts))]
            if failure is None:
                history = extend_history(history, bundle.id)

    def _audit(self) -> None:
        """Freeze the rollup if the client's blocks contradict the certified block hash or a certified YES (A12)."""
        head = self._head
        cursor = self._cursor
        if head is None or not self._is_active:
            return
        comparable = [(cursor.certified, cursor.certified_hash)] if cursor.certified else []
        while self._certified_hashes and self._certified_hashes[0][0] <= head.number:
            comparable.append(self._certified_hashes.popleft())
        for number, certified_hash in comparable:
            if self._hashes.get(number) not in (None, certified_hash):
                self._freeze(certified_hash, "false roots", f"block {number} has another certified hash")
                break
        if self._is_audited or head.number > cursor.sealed:
            return
        if head.failed is not None:
            self._freeze(head.failed, "a false YES", f"bundle 0x{head.failed.hex()} failed in block {head.number}")
        self._is_audited = True
        while self._held and next(iter(self._held)) <= head.number:
            self._release_oldest()

    def _freeze(self, subject: Digest, offence: str, problem: str) -> None:
        remedy = "compare its version and genesis with those of the other executors"
        self.contradiction = f"the execution client contradicts the log: {problem} (A12); {remedy}"
        self._executed.audits.freeze(self._rollup, subject, offence)

    def poll(self) -> ExecutionCall | None:
        """Return the next call to the client, if one is due and none is in flight."""
        if self._call is not None or not self._is_active:
            return None
        self._call = self._choose_call()
        return self._call

    def _choose_call(self) -> ExecutionCall | None:
        if (head := self._head) is None:
            return OpenClient()
        if head.number < self._cursor.sealed:
            held = self._held.get(head.number + 1)
            state = self._state if held is None else held.state
            if (block := read_block(state, head.number + 1)) is None:
                return FetchBlocks(self._cursor.certified, self._cursor.certified_hash)
            return CommitBlock(_make_block(head, block, [bundle for _, bundle in self._list_bundles(state, block)]))
        self._trial = self._plan_trial()
        if self._trial is not None:
            return self._trial.call
        self.error = None
        if head.number == self._cursor.sealed:
            self._missing = None  # It waits for a later block.
        return None

    def _list_bundles(self, state: StateTree, block: Block) -> Iterator[tuple[Item, Bundle]]:
        """Yield a block's items that have not aborted."""
        for number, item in list_items(state, block):
            if item.status is Status.ABORT:
                continue
            if item.id not in self._bundles:
                record = self._executed.items.get_pending(item.id)
                self._bundles[item.id] = record.bundle if record and record.bundle else read_bundle(state, number)
            yield item, self._bundles[item.id]

    def _plan_trial(self) -> _PlannedTrial | None:
        """Return a trial of the open block's first bundles without a verdict, or None if there are none."""
        head = self._head
        # The client is ahead if this node has lost recent blocks, which it will download again.
        if self._missing is None or head is None or head.number != self._cursor.sealed:
            return None
        block = read_block(self._state, head.number + 1)
        if block is None:
            return None
        history = read_history(self._state)
        known: list[Bundle] = []
        remaining = self._list_bundles(self._state, block)
        for item, bundle in remaining:
            if item.status is Status.PENDING:
                verdicts = self._verdicts.get(item.id, {})
                if not bundle.no_verdict and history not in verdicts:
                    unknown = self._select_for_trial(bundle, (later for _, later in remaining))
                    return _PlannedTrial(TryBlock(_make_block(head, block, known + unknown), len(known)), history)
                if verdicts.get(history) or self._is_expected_to_abort(bundle):
                    continue
                history = extend_history(history, item.id)
            known.append(bundle)
        return None

    def _select_for_trial(self, first: Bundle, later: Iterable[Bundle]) -> list[Bundle]:
        """Return a bundle that needs a verdict, and those after it that can get theirs in the same trial."""
        selected = [first]
        gas = first.declared_gas[self._rollup]
        for bundle in later:
            gas += bundle.declared_gas[self._rollup]
            # A bundle that another rollup refuses needs a verdict all the same, but nothing may see its effects.
            if gas > self._trial_gas or self._is_expected_to_abort(selected[-1]):
                break
            selected.append(bundle)
        while selected[-1].no_verdict:
            selected.pop()
        return selected

    def _is_expected_to_abort(self, bundle: Bundle) -> bool:
        return self._statuses.get(bundle.id) is Status.ABORT


def _make_block(head: ClientHead, block: Block, bundles: Iterable[Bundle]) -> ClientBlock:
    return ClientBlock(
        number=head.number + 1,
        parent=head.hash,
        timestamp=block.timestamp,
        position=block.position,
        bundles=tuple(bundles),
    )
