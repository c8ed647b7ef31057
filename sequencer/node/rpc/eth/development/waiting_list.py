"""The Ethereum transactions and bundles that wait at one node of a development network until it mines them."""

from collections.abc import Callable
from heapq import heappop, heappush
from typing import NamedTuple

from sequencer.execution.atomicity.evm_bundles import EvmRunner
from sequencer.execution.extensions.development.settings import read_settings
from sequencer.execution.extensions.development.undo_log import UndoLog
from sequencer.ordering.mempool.evm_index import EvmIndex
from sequencer.ordering.mempool.replacement import check_price_bump
from sequencer.protocol.ethereum.state import read_account
from sequencer.protocol.items.extensions.control import MAX_MINED_ITEMS
from sequencer.protocol.items.extensions.evm_bundle import EvmBundle, split_evm_account
from sequencer.protocol.items.outcome import Reason, Rejection
from sequencer.protocol.primitives import Digest, Nonce

MAX_WAITING_BYTES = 16 << 20


class _Arrival(NamedTuple):
    """The state of the controls when an item arrived, which tells whether a later revert has undone that arrival."""

    snapshot_id: int
    revert_count: int
    reset_count: int


class WaitingList:
    """Holds the transactions and bundles that a devnet node has accepted but not yet mined.

    It has room for `MAX_MINED_ITEMS` items of `MAX_WAITING_BYTES` in total. A `runner` that is passed to a method must
    be on the latest state.
    """

    def __init__(self) -> None:
        self.bundles: dict[Digest, EvmBundle] = {}
        """The waiting items by id, in order of arrival."""
        self.by_nonce: dict[Nonce, EvmBundle] = {}
        self.index = EvmIndex()
        self._arrivals: dict[Digest, _Arrival] = {}
        self._size = 0

    def get_queue_sizes(self) -> dict[str, int]:
        """Return the counts that are zero while the node owes nothing, by name."""
        return {"miner_miscount": self._size - sum(len(bundle.item_bytes) for bundle in self.bundles.values())}

    def add(self, bundle: EvmBundle, runner: EvmRunner) -> Rejection | None:
        """Add a new item in place of those that use its nonces, or return why it is refused."""
        replaced = {}
        for index, nonce in enumerate(bundle.nonces):
            if (old := self.by_nonce.get(nonce)) is not None:
                if rejection := check_price_bump(bundle.transactions[index], old.get_transaction(nonce), index):
                    return rejection
                replaced[old.id] = old
        size = self._size + len(bundle.item_bytes) - sum(len(old.item_bytes) for old in replaced.values())
        if len(self.bundles) - len(replaced) >= MAX_MINED_ITEMS or size > MAX_WAITING_BYTES:
            return Rejection(Reason.QUEUE_FULL, "item", "call evm_mine or anvil_dropAllTransactions")
        for old in replaced.values():
            self._remove(old)
        settings = read_settings(runner.system.get)
        log = UndoLog(runner.system)
        self._arrivals[bundle.id] = _Arrival(log.newest_id, settings.revert_count, settings.reset_count)
        self.bundles[bundle.id] = bundle
        self._size = size
        self.by_nonce.update(dict.fromkeys(bundle.nonces, bundle))
        self.index.add(bundle)
        return None

    def find(self, digest: Digest) -> EvmBundle | None:
        """Return the item that has this id or contains a transaction with this hash, if any."""
        return self.bundles.get(digest) or self.index.bundles.get(digest)

    def drop(self, is_unwanted: Callable[[EvmBundle], bool]) -> int:
        """Remove the matching items, and return their number."""
        unwanted = list(filter(is_unwanted, self.bundles.values()))
        for bundle in unwanted:
            self._remove(bundle)
        return len(unwanted)

    def _remove(self, bundle: EvmBundle) -> None:
        del self.bundles[bundle.id], self._arrivals[bundle.id]
        for nonce in bundle.nonces:
            del self.by_nonce[nonce]
        self._size -= len(bundle.item_bytes)
        self.index.remove(bundle)

    def prune(self, runner: EvmRunner) -> None:
        """Remove the items that are mined or invalid, or that arrived after a snapshot that has been restored."""
        settings = read_settings(runner.system.get)
        log = UndoLog(runner.system)

        def is_obsolete(bundle: EvmBundle) -> bool:
            snapshot_id, revert_count, reset_count = self._arrivals[bundle.id]
            is_undone = revert_count != settings.revert_count and snapshot_id > 0 and not log.has_snapshot(snapshot_id)
            return is_undone or reset_count != settings.reset_count or runner.check(bundle, reserved={}) is not None

        self.drop(is_obsolete)

    def list_ready(self, runner: EvmRunner) -> list[EvmBundle]:
        """Return the items that can run, by descending priority fee and then by arrival, as far as nonces allow."""
        positions = {item_id: position for position, item_id in enumerate(self.bundles)}
        next_nonces = {key: _read_nonce(runner, key[0]) for key in {key for key, _ in self.by_nonce}}
        heap = list[tuple[int, int, EvmBundle]]()
        ready = []

        def offer(bundle: EvmBundle | None) -> None:
            if bundle is not None and bundle.id in positions and (tip := compute_tip(bundle, runner)) >= 0:
                first_nonces = dict(reversed(bundle.nonces))
                if first_nonces.items() <= next_nonces.items():
                    heappush(heap, (-tip, positions.pop(bundle.id), bundle))

        for nonce in next_nonces.items():
            offer(self.by_nonce.get(nonce))
        while heap:
            _, _, bundle = heappop(heap)
            ready.append(bundle)
            next_nonces.update(following := {key: number + 1 for key, number in bundle.nonces})
            for nonce in following.items():
                offer(self.by_nonce.get(nonce))
        return ready


def compute_tip(bundle: EvmBundle, runner: EvmRunner) -> int:
    """Return the lowest priority fee of an item's legs in wei per gas, which is negative below the base fee."""
    return min(
        min(demand.max_priority_fee, demand.max_fee - runner.vms[demand.budget].base_fee) for demand in bundle.demands
    )


def _read_nonce(runner: EvmRunner, account: bytes) -> int:
    rollup, address = split_evm_account(account)
    return read_account(runner.vms[rollup].state, address).nonce
