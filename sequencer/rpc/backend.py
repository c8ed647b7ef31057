"""Name what the RPC server asks of a node.

The server calls from its own tasks in the node's trio thread. Every method may be
cancelled at any await (request deadline 10 s) and must then leave nothing behind.
What is not there is None; a node that cannot answer now raises `UnavailableError`.
Nothing here changes state but `submit_items`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from sequencer.api.results import AccountResponse, DevAccount, StatusResponse
from sequencer.errors import LocalError
from sequencer.execution.atomicity.dry_run import DryRunResult
from sequencer.execution.engine.history import StateListing, StateReading
from sequencer.execution.vm.interface import LegFailure
from sequencer.rpc.bundle_trace import BundleTrace
from sequencer.types.commitment import CommitmentCertificate
from sequencer.types.cross_rollup import MessageDelivery
from sequencer.types.effects import SubmissionResult
from sequencer.types.evidence import Evidence
from sequencer.types.executed import ExecutedBlock
from sequencer.types.genesis import Genesis, Rollup
from sequencer.types.outcome import ItemResult
from sequencer.types.primitives import Address, Digest, Height, RollupId


class UnavailableError(LocalError):
    """The node cannot answer now (it stops, catches up, or has too much waiting); asking later may help."""


class HeightNotRetainedError(LocalError):
    """State of the height asked for is no longer (or not yet) held; the message says which heights are."""


class NotExecutedError(LocalError):
    """The node does not execute a split rollup, or has no state of it that it may show: ask one of its executors."""

    def __init__(self, rollup: Rollup) -> None:
        self.executors = tuple(executor.name for executor in rollup.executors)
        who = ", ".join(self.executors)
        super().__init__(f"this node has no state of the split rollup {rollup.name}: ask an executor of it ({who})")
        self.rollup = rollup.name


@dataclass(frozen=True, slots=True)
class TransactionRecord:
    """What the node knows of a bundle id (or of the id of an item that is no bundle).

    If the id was ordered more than once, this is the occurrence that COMMITted or ABORTed;
    without one, the first inadmissible one.
    """

    item_id: Digest
    height: Height | None
    """Height at which it was ordered; None while this node only holds it (mempool or lane)."""
    result: ItemResult | None
    """What it came to; None exactly while `height` is."""


@dataclass(frozen=True, slots=True)
class BlockRecord:
    """An executed block, with the certificate of its own commitment if validators signed that height."""

    block: ExecutedBlock
    certificate: CommitmentCertificate | None


class RpcBackend(Protocol):
    """What a node answers. Digests, keys and addresses have 32 bytes; heights start at 1."""

    @property
    def genesis(self) -> Genesis:
        """The network; never changes."""

    async def submit_items(self, items: Sequence[bytes]) -> tuple[SubmissionResult, ...]:
        """Hand in 1..1,000 items (each ≤ 64 KB); one submission per item, in order.

        Returns when every item is accepted (durable and pushed), held or rejected. When the
        caller cancels, items may still become final: the same bytes may be sent again.
        Raises `UnavailableError` when too many requests wait already.
        """

    async def simulate_bundle(self, item: bytes, is_signed: bool) -> tuple[Height, DryRunResult]:
        """Return (newest executed height, what the item would come to as the only one of the next block).

        Signatures are checked only if it `is_signed`. Raises `UnavailableError` while that would take long.
        """

    async def get_status(self) -> StatusResponse: ...

    async def get_transaction(self, item_id: Digest) -> TransactionRecord | None:
        """Return the record, or None if the id was never seen here or is pruned."""

    async def get_bundle_trace(self, bundle_id: Digest) -> BundleTrace:
        """Return all that is known of the bundle; an empty story if that is nothing."""

    def get_failures(self, bundle_id: Digest) -> tuple[LegFailure, ...]:
        """Return what rollups expected and found when the bundle aborted; only the newest are known, unproven."""

    async def get_receipt(self, bundle_id: Digest) -> bytes | None:
        """Return the canonical receipt, or None until a certificate covers the height that decided."""

    async def get_blocks(self, from_height: Height, until_height: Height) -> tuple[BlockRecord, ...]:
        """Return the executed blocks of from ≤ height < until that are kept, consecutive, ascending.

        At most 100; stops (perhaps at once) where a height is not executed yet or pruned.
        """

    async def get_items(self, height: Height) -> tuple[bytes, ...] | None:
        """Return the bytes of every item of the block, by index; None if pruned or not executed."""

    async def get_certificate(self, from_height: Height) -> CommitmentCertificate | None:
        """Return the certificate of the lowest certified height ≥ `from_height`."""

    async def get_state(self, rollup: RollupId, key: str, height: Height | None) -> StateReading:
        """Return what the key held after `height`, or after the newest executed height if it is None.

        Raises `HeightNotRetainedError` outside the newest 256 heights, `NotExecutedError` for a rollup
        that this node does not execute.
        """

    async def list_state(self, rollup: RollupId, height: Height | None, prefix: str) -> StateListing:
        """Return every key of a rollup (0: the system) below a prefix; bounds and errors as `get_state`.

        Visits the whole state: for devnets.
        """

    async def get_account(self, address: Address) -> AccountResponse:
        """Return deposit and sequences after the newest executed height; zeros for a stranger."""

    async def prove_state(self, height: Height, rollup: RollupId, key: str) -> bytes:
        """Return the claim of value or absence at `height`, as `Executor.prove_state` does; bound as `get_state`."""

    async def prove_message(self, source: RollupId, message_id: Digest, max_height: Height) -> MessageDelivery | None:
        """Return a message with its path to the outbox root of the newest height up to `max_height` that proves it.

        None if none of the newest 256 does. Raises as `prove_state` if the source is not executed here.
        """

    async def prove_sequence(self, height: Height, payer: Address, channel: int) -> bytes: ...

    async def prove_fee_balance(self, height: Height, payer: Address) -> bytes: ...

    def get_evidence(self) -> tuple[Evidence, ...]:
        """Return all evidence that the node holds, verified, oldest first; a piece never changes its place."""

    def get_dev_accounts(self) -> tuple[DevAccount, ...] | None:
        """Return the accounts of a devnet; None on any other network, where `dev_*` does not exist."""

    async def wait_for_update(self, seen: int) -> int:
        """Return the number of blocks executed and certificates stored since start, once it is above `seen`.

        So a stream reads the store at its own pace: nothing is queued for a slow reader.
        """
