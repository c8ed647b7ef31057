"""Make an executor's execution client (geth) follow the log, and obtain from it the verdicts to sign (A37, A38).

The session has one call in flight. Its first task is to have geth build every sealed block, which also checks
the certificates of that block's bundles. After that, it simulates the open block on the branch that speculation
predicts.

For example, the log has sealed block 8, geth has built block 7, and a bundle in the open block 9 needs a verdict.
`poll` first returns `ReadAccounts` for the senders in block 8 and then `SealBlock`. Once geth has built that block, it
returns `ReadAccounts` and `SimulateBlock` for block 9. The next speculation pass finds the verdict in the cache.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.host.events import ExecutionClientResponded
from sequencer.protocol.host.execution_api import (
    RECENT_HASHES,
    ExecutionCall,
    ExecutionCallError,
    FetchBlocks,
    GethAccount,
    GethAccounts,
    GethHead,
    OpenGeth,
    ReadAccounts,
    SealBlock,
    SimulateBlock,
    SimulatedBlock,
)
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.items.wrapper import Wrapper, read_wrapper
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.state.state_tree import StateTree
from sequencer.vm.geth.blocks import Block, Cursor, Item, list_items, read_block, read_bundle, read_cursor
from sequencer.vm.geth.contents import BlockContents, find_false_yes, judge, list_senders
from sequencer.vm.geth.vm import GethVM, VerdictCache, extend_history, read_history
from sequencer.vm.interface import VM, LegFailure

MAX_RESULTS_PER_BUNDLE = 8
"""The number of histories under which a bundle's verdict is cached."""
MAX_HELD_BLOCKS = 32
"""The sealed blocks that are held for a slow geth after other executors have certified them."""


class _Question(NamedTuple):
    """A bundle whose verdict the session expects from the simulation that geth is running."""

    id: Digest
    history: bytes
    wrapper: Wrapper
    refusal: LegFailure | None
    """Why the bundle was not admitted to the simulated block, or None if it was."""


class ExecutionSession:
    """Chooses the calls to the execution client of one rollup, and tracks geth's head."""

    def __init__(self, engine: ExecutionEngine, rollup: RollupId) -> None:
        self._rollup = rollup
        self._head: GethHead | None = None
        """None until geth is open."""
        self._is_audited = False
        """Whether the head's receipts were compared with the verdicts."""
        self._hashes: dict[int, Digest] = {}
        """The hashes of geth's recent blocks by number."""
        self._accounts: dict[bytes, GethAccount] = {}
        """The accounts that have been read at geth's head."""
        self._wrappers: dict[Digest, Wrapper] = {}
        """The decoded items of the head and of the block above it."""
        self._held: dict[int, StateTree] = {}
        """For each recent block that geth lacks, a state that contains it."""
        self._call: ExecutionCall | None = None
        self._questions: list[_Question] = []
        self._statuses: Mapping[Digest, Status] = {}
        self.error: str | None = "it has not caught up since the node started"
        """The latest error, until geth has caught up."""
        self.contradiction: str | None = None
        """Why the session has frozen the rollup."""
        self.rebind(engine)

    def rebind(self, engine: ExecutionEngine) -> None:
        """Switch to the engine that was rebuilt after state sync (R2)."""
        self._engine = engine
        self._verdicts: VerdictCache = {}
        self._cursor = Cursor()
        self.on_executed()

    @property
    def _state(self) -> StateTree:
        return self._engine.get_state(self._rollup)

    @property
    def _is_active(self) -> bool:
        """Whether the rollup has started and is not frozen."""
        return self._rollup in self._engine.local_rollups and not self._engine.is_frozen(self._rollup)

    @property
    def cached_results(self) -> int:
        """The number of cached verdicts. Each undecided bundle has at most `MAX_RESULTS_PER_BUNDLE`."""
        return sum(map(len, self._verdicts.values()))

    @property
    def awaited_bundle(self) -> Digest | None:
        """The first bundle for which the latest speculation pass lacked geth's verdict."""
        return self._missing

    @property
    def sealed_number(self) -> int:
        """The number of the rollup's last block whose contents the log has fixed."""
        return self._cursor.sealed

    @property
    def final_number(self) -> int | None:
        """The number of geth's last block, or None while geth is unavailable or the rollup is frozen."""
        if self._head is None or not self._is_active:
            return None
        return self._head.number

    @property
    def is_ready(self) -> bool:
        """Whether geth works and lacks at most the block that was sealed last."""
        return self._head is not None and self._head.number + 1 >= self._cursor.sealed

    @property
    def problem(self) -> str | None:
        """Why geth cannot serve the rollup's current state. A rollup that has not started needs no geth."""
        if not self._is_active:
            return None
        if self.error:
            return self.error
        return None if self.is_ready else "it lacks blocks that the log has sealed"

    def get_block_hash(self, number: int) -> Digest | None:
        """Return the hash of a recent block of geth, or None if it is unknown or not yet compared with the log."""
        return self._hashes.get(number) if self._is_audited else None

    def on_executed(self) -> None:
        """Note the blocks that the log has sealed, and discard the verdicts on decided bundles."""
        self._missing: Digest | None = None
        if not self._is_active:
            return
        sealed = self._cursor.sealed
        self._cursor = read_cursor(self._state)
        first = max(sealed, self._cursor.certified, self._cursor.sealed - MAX_HELD_BLOCKS) + 1
        self._held |= dict.fromkeys(range(first, self._cursor.sealed + 1), self._state)
        while len(self._held) > MAX_HELD_BLOCKS:
            del self._held[min(self._held)]
        decided = [bundle_id for bundle_id in self._verdicts if self._engine.get_pending(bundle_id) is None]
        for bundle_id in decided:
            del self._verdicts[bundle_id]
        self._audit()

    def on_predicted(self, vm: VM | None, statuses: Mapping[Digest, Status]) -> None:
        """Record which outcomes speculation has predicted, and which verdict its scratch `vm` still needs from geth."""
        self._missing = None
        self._statuses = statuses
        if vm is not None:  # The engine replaces the cache when the set of rollups changes.
            assert isinstance(vm, GethVM)
            self._missing = vm.missing
            self._verdicts = vm.verdicts

    def on_response(self, response: ExecutionClientResponded) -> None:
        """Process the result of the call in flight, or an error that arrived while there was none."""
        if response.call is not self._call:
            return  # The error crossed a call, which will fail too if geth is still broken.
        self._call = None
        match result := response.result:
            case ExecutionCallError(message):
                self._head = None
                self._hashes = {}
                self.error = message
            case GethHead(number, hashes):
                self._head = result
                self._is_audited = False
                self._accounts = {}
                self._hashes.update(enumerate(hashes, number + 1 - len(hashes)))
                while len(self._hashes) > RECENT_HASHES:
                    del self._hashes[min(self._hashes)]
                self._audit()
            case GethAccounts(accounts):
                self._accounts.update(accounts)
            case SimulatedBlock():
                self._on_simulated(result)

    def _on_simulated(self, result: SimulatedBlock) -> None:
        receipts = iter(result.receipts)
        self._missing = None
        for bundle_id, history, wrapper, refusal in self._questions:
            failure = refusal or judge(wrapper, self._rollup, receipts)
            if self._engine.get_pending(bundle_id) is not None:
                verdicts = self._verdicts.setdefault(bundle_id, {})
                verdicts[history] = failure
                if len(verdicts) > MAX_RESULTS_PER_BUNDLE:
                    del verdicts[next(iter(verdicts))]
            if failure and not refusal:
                break  # The later bundles have seen its effects.
        self._questions = []

    def _audit(self) -> None:
        """Freeze the rollup if geth's blocks contradict the certified block hash or a certified YES (A12)."""
        head = self._head
        cursor = self._cursor
        if head is None or not self._is_active:
            return
        if cursor.certified and self._hashes.get(cursor.certified) not in (None, cursor.certified_hash):
            self._freeze(cursor.certified_hash, "false roots", f"block {cursor.certified} has another certified hash")
        if self._is_audited or head.number > cursor.sealed:
            return
        state = self._held.get(head.number, self._state)
        if (block := read_block(state, head.number)) is not None:
            bundles = [(item, wrapper) for item, wrapper in self._list_wrappers(state, block) if not wrapper.is_plain]
            index = find_false_yes([wrapper for _, wrapper in bundles], self._rollup, head.receipts)
            if index is not None:
                bundle_id = bundles[index][0].id
                self._freeze(bundle_id, "a false YES", f"bundle 0x{bundle_id.hex()} failed in block {head.number}")
        self._is_audited = True
        self._wrappers = {}
        self._held = {number: held for number, held in self._held.items() if number > head.number}

    def _freeze(self, subject: Digest, offence: str, problem: str) -> None:
        self.contradiction = f"the execution client contradicts the log: {problem} (A12)"
        self._engine.freeze(self._rollup, subject, offence)

    def poll(self) -> ExecutionCall | None:
        """Return the next call to geth, if one is due and none is in flight."""
        if self._call is not None or not self._is_active:
            return None
        self._call = self._choose_call()
        return self._call

    def _choose_call(self) -> ExecutionCall | None:
        if (head := self._head) is None:
            return OpenGeth()
        if head.number < self._cursor.sealed:
            state = self._held.get(head.number + 1, self._state)
            if (block := read_block(state, head.number + 1)) is None:
                return FetchBlocks(self._cursor.certified, self._cursor.certified_hash)
            return self._seal(head, block, self._list_wrappers(state, block))
        self.error = None
        # geth is ahead if this node has lost recent blocks, which it will download again.
        if self._missing is None or head.number > self._cursor.sealed:
            return None
        missing = self._missing
        block = read_block(self._state, head.number + 1)
        items = [] if block is None else self._list_wrappers(self._state, block)
        if block is None or all(item.id != missing for item, _ in items):
            self._missing = None  # It waits for a later block.
            return None
        return self._read_accounts(head, items) or self._simulate(head, block, items)

    def _list_wrappers(self, state: StateTree, block: Block) -> list[tuple[Item, Wrapper]]:
        """Return a block's items that have not aborted."""
        found = []
        for number, item in list_items(state, block):
            if item.status is Status.ABORT:
                continue
            if item.id not in self._wrappers:
                record = self._engine.get_pending(item.id)
                bundle = record.bundle if record is not None and record.bundle else read_bundle(state, number)
                self._wrappers[item.id] = read_wrapper(bundle, self._engine.genesis.item_rules, (self._rollup,))
            found.append((item, self._wrappers[item.id]))
        return found

    def _read_accounts(self, head: GethHead, items: Iterable[tuple[Item, Wrapper]]) -> ReadAccounts | None:
        senders = {sender for _, wrapper in items for sender in list_senders(wrapper, self._rollup)}
        unknown = sorted(senders - self._accounts.keys())
        return ReadAccounts(head.hash, tuple(unknown)) if unknown else None

    def _seal(self, head: GethHead, block: Block, items: list[tuple[Item, Wrapper]]) -> ExecutionCall:
        if call := self._read_accounts(head, items):
            return call
        contents = BlockContents(self._rollup, self._accounts, head.next_base_fee, block.timestamp)
        for _, wrapper in items:
            contents.add(wrapper)  # The audit finds a committed bundle that is refused.
        raws = tuple(transaction.raw for transaction in contents.transactions)
        has_bundles = not all(wrapper.is_plain for _, wrapper in items)
        return SealBlock(head.hash, block.timestamp, block.extra_data, raws, has_bundles)

    def _simulate(self, head: GethHead, block: Block, items: list[tuple[Item, Wrapper]]) -> SimulateBlock:
        """Return the call that has geth simulate the bundles without a verdict, assuming that each of them commits."""
        contents = BlockContents(self._rollup, self._accounts, head.next_base_fee, block.timestamp)
        history = read_history(self._state)
        needed = 0
        self._questions = []
        for item, wrapper in items:
            if item.status is Status.COMMIT:
                contents.add(wrapper)
                continue
            verdicts = self._verdicts.get(item.id, {})
            aborts = self._statuses.get(item.id) is Status.ABORT
            if history in verdicts and (aborts or verdicts[history]):
                continue
            refusal = contents.add(wrapper)
            if not wrapper.is_plain and history not in verdicts:
                self._questions.append(_Question(item.id, history, wrapper, refusal))
                needed = len(contents.transactions)
            if refusal is None:
                if aborts:
                    break  # It needs a verdict all the same, but the later bundles must not see its effects.
                history = extend_history(history, item.id)
        return SimulateBlock(head.hash, block.timestamp, tuple(contents.transactions[:needed]))
