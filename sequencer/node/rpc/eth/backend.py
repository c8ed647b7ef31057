"""The interface between the Ethereum methods and a node. `sequencer.node.rpc.evm_backend` implements it."""

from __future__ import annotations

from collections.abc import Callable, Set
from typing import Protocol

from sequencer.execution.atomicity.evm_bundles import EvmRunner
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.ethereum.block import EvmBlock, Header
from sequencer.protocol.ethereum.block_inputs import BlockInputs
from sequencer.protocol.ethereum.console import ConsoleOutput
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.protocol.items.evm_bundle import EvmBundle
from sequencer.protocol.primitives import Address, Digest, Height, RollupId
from sequencer.protocol.state.state_tree import StateTree


class EvmBackend(Protocol):
    """The queries about the EVM rollups that the node executes. Any of them may raise `UnavailableError`."""

    def get_head(self, rollup: RollupId) -> Header:
        """Return the latest block that is on disk. The other queries can be ahead of it."""

    def report_console(self, rollup: Rollup, method: str, output: ConsoleOutput) -> None:
        """Pass a call's output to `console.log` to the devnet that runs this node, if there is one."""

    def get_recent_header(self, rollup: RollupId, number: int) -> Header | None:
        """Return the header of a block whose state is in memory, or else None."""

    async def read_state(self, rollup: RollupId, number: int) -> StateTree | None:
        """Return the state after a block, or None if it is not retained. An archived one supports only `get`."""

    def get_durable_height(self) -> Height:
        """Return the sequencer's height at which every rollup has the block that `get_head` returns."""

    async def find_height(self, rollup: RollupId, number: int) -> Height | None:
        """Return the sequencer's height that produced a block's state, or None if that state is not retained."""

    async def read_state_at(self, rollup: RollupId, height: Height) -> StateTree | None:
        """Like `read_state`, for the state after one of the sequencer's heights."""

    async def read_inputs(self, rollup: RollupId, number: int) -> BlockInputs | None:
        """Return what a replay of a block needs, or None if its parent's state is not retained."""

    async def count_blocks_with_logs(self, rollup: RollupId, numbers: range, limit: int) -> int:
        """Return how many of these blocks are stored and have logs, up to `limit`."""

    async def read_blocks(
        self, rollup: RollupId, numbers: range, is_wanted: Callable[[int], bool]
    ) -> tuple[list[EvmBlock], int]:
        """Return the blocks in a prefix of `numbers` whose Bloom filter is wanted, and the end of that prefix.

        The prefix is empty only if the first block is missing.
        """

    async def find_block(self, rollup: RollupId, digest: Digest, may_be_discarded: bool = False) -> EvmBlock | None:
        """Return the stored block that has this hash or contains a transaction with this hash.

        A block that a test control has replaced counts only if it `may_be_discarded`.
        """

    async def wait_until_stored(self) -> None:
        """Wait until the blocks that have been executed so far are on disk."""

    async def wait_until_executed(self, item_ids: Set[Digest]) -> None:
        """Wait until these items have left the mempool, and the blocks executed by then are on disk."""

    def list_pending_bundles(self) -> list[EvmBundle]:
        """Return the mempool's items of Ethereum transactions."""

    def count_reverts(self) -> int:
        """Return how often test controls have discarded blocks, up to the durable height (A44)."""

    async def find_first_sealed(self, rollup: RollupId, after: Height) -> int | None:
        """Return the lowest number of the blocks that a rollup has sealed after a height, if there are any."""

    def get_pending_sequence(self, payer: Address, nonce_key: int = 0) -> int:
        """Return the sequence number for the next item on a payer's nonce key."""

    def is_undecided(self, item_id: Digest) -> bool:
        """Return whether an item is in the mempool, or is ordered and pending."""

    def get_latest_state(self, rollup: RollupId) -> StateTree:
        """Return the state after the latest executed block, which may not be on disk yet."""

    def get_pending_nonce(self, rollup: RollupId, address: bytes) -> int:
        """Return the account's lowest nonce that is neither executed nor in the mempool."""

    def get_pending_transaction(self, digest: Digest) -> Transaction | None:
        """Return a transaction in the mempool, which may be a leg of a bundle."""

    def list_pending_transactions(self, rollup: RollupId) -> list[Transaction]:
        """Return a rollup's transactions in the mempool, including the legs of bundles."""

    def list_arrivals(self, rollup: RollupId, seen: int | None) -> tuple[list[Digest], int]:
        """Return the transactions that entered the mempool since a position, and the current position."""

    def make_runner(self) -> EvmRunner:
        """Return a runner on the block of all rollups that would be sealed at the node's current time."""

    def is_syncing(self) -> bool:
        """Return whether the node's peers are well ahead of it."""
