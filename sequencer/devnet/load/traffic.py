"""Make the signed transactions of a load run, each in the next sequence of its lane.

A lane is one channel of one account, pinned to one RPC end, so sequences do not depend on
each other across nodes. Every leg of a bundle leaves a mark that nothing else
writes: an amount at an address of its own, or a key of its own. So whether a leg took effect can
be read from the state of its rollup, without believing anybody's outcome.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from sequencer.devnet.load.schedule import ScheduledTx, TxKind
from sequencer.errors import LocalError
from sequencer.execution.vm.builtin.interpreter import get_operations
from sequencer.execution.vm.builtin.transfer import make_balance_key
from sequencer.sdk.builder import Account, BundleBuilder, operation, sign_bundle
from sequencer.types.bundle import MAX_CHANNEL, AtLeast, Operation
from sequencer.types.genesis import Genesis, Rollup
from sequencer.types.item import SignedBundle
from sequencer.types.primitives import Height

ASSET = "gold"
OTHER_ASSET = "silver"
SWAP_AMOUNT = 1_000
MAX_ROLLUPS_PER_BUNDLE = 3
VALID_HEIGHTS = 10_000


@dataclass(slots=True)
class SenderChannel:
    """One channel of one account."""

    account: Account
    channel: int
    sequence: int
    """Of its next transaction."""
    endpoint: int
    """Index of the RPC end that its transactions go to."""


@dataclass(frozen=True, slots=True)
class LegMarker:
    """What one leg of a bundle leaves behind if it takes effect, and nothing else does."""

    rollup: str
    key: str
    operation: Operation


@dataclass(frozen=True, slots=True)
class LoadTx:
    """One transaction, ready to be sent."""

    scheduled: ScheduledTx
    signed: SignedBundle
    endpoint: int
    markers: tuple[LegMarker, ...]
    """One per leg of a bundle; none for a plain transaction."""


class TrafficGenerator:
    """Turns a schedule into transactions."""

    def __init__(
        self, genesis: Genesis, accounts: Mapping[str, Account], sequences: Mapping[str, Sequence[int]], ends: int
    ) -> None:
        """`accounts` are the devnet's by name; `sequences` the next ones per channel of each `load…` account."""
        self._genesis = genesis
        self._hot = accounts.get("hot")
        payers = [account for name, account in sorted(accounts.items()) if name.startswith("load")]
        if not payers or self._hot is None:
            raise LocalError("this network has no accounts for load; `sequencer devnet` makes them")
        channels = range(MAX_CHANNEL + 1)
        pairs = [(account, channel) for channel in channels for account in payers]
        self.senders = [
            SenderChannel(account, channel, sequences[account.name][channel], number % ends)
            for number, (account, channel) in enumerate(pairs)
        ]
        self._payers = payers
        self._run = hashlib.sha256(
            b"".join(s.to_bytes(8, "big") for n in sorted(sequences) for s in sequences[n])
        ).digest()

    def make(self, due: ScheduledTx, height: Height) -> LoadTx:
        """Return the transaction, valid from `height` on, and take the sequence of its lane."""
        lane = self.senders[due.sender]
        builder = BundleBuilder(self._genesis)
        marks = self._add_bundle(builder, due, lane) if due.kind.is_bundle else self._add_plain(builder, due, lane)
        bundle = builder.build(
            lane.account, lane.sequence, height, channel=lane.channel, valid_until=height + VALID_HEIGHTS
        )
        lane.sequence += 1
        signers = [lane.account, self._hot] if due.kind is TxKind.HOT and self._hot is not None else [lane.account]
        return LoadTx(due, sign_bundle(bundle, signers), lane.endpoint, marks)

    def _add_plain(self, builder: BundleBuilder, due: ScheduledTx, lane: SenderChannel) -> tuple[LegMarker, ...]:
        rollup = self._genesis.rollups[due.number % len(self._genesis.rollups)]
        operations = get_operations(rollup.vm)
        if "swap" in operations:
            pair = (ASSET, OTHER_ASSET) if due.number // len(self._genesis.rollups) % 2 else (OTHER_ASSET, ASSET)
            done = operation("swap", *pair, SWAP_AMOUNT, 1)
        elif "transfer" in operations:
            done = operation("transfer", ASSET, self._payers[due.number % len(self._payers)].address, 1)
        else:
            done = operation("set", f"kv/load/{due.sender}", due.number + 1)
        builder.add_leg(rollup.name, lane.account, [done])
        return ()

    def _add_bundle(self, builder: BundleBuilder, due: ScheduledTx, lane: SenderChannel) -> tuple[LegMarker, ...]:
        marks = tuple(self._make_mark(rollup, due) for rollup in self._choose_rollups(due))
        is_hot_placed = False
        for position, mark in enumerate(marks):
            signer = lane.account
            if due.kind is TxKind.HOT and not is_hot_placed and self._hot is not None:
                signer, is_hot_placed = self._hot, True
            is_false = due.kind is TxKind.ABORTING and position == len(marks) - 1
            conditions = [AtLeast(mark.key, 1)] if is_false else []  # the mark is absent, so it holds 0
            builder.add_leg(mark.rollup, signer, [mark.operation], conditions)
        return marks

    def _choose_rollups(self, due: ScheduledTx) -> list[Rollup]:
        """Return two or three neighbours, those with balances first: the hot account draws on the first."""
        rollups = self._genesis.rollups
        spread = self._derive(due)[0]
        count = min(len(rollups), 2 + spread % (MAX_ROLLUPS_PER_BUNDLE - 1))
        chosen = [rollups[(spread // 2 + step) % len(rollups)] for step in range(max(2, count))]
        return sorted(chosen, key=lambda rollup: "transfer" not in get_operations(rollup.vm))

    def _make_mark(self, rollup: Rollup, due: ScheduledTx) -> LegMarker:
        address = self._derive(due)
        if "transfer" in get_operations(rollup.vm):
            return LegMarker(rollup.name, make_balance_key(ASSET, address), operation("transfer", ASSET, address, 1))
        key = f"kv/load/{address.hex()}"
        return LegMarker(rollup.name, key, operation("set", key, 1))

    def _derive(self, due: ScheduledTx) -> bytes:
        """Return 32 bytes that belong to this transaction of this run."""
        return hashlib.sha256(self._run + due.number.to_bytes(8, "big")).digest()
