"""Build and sign the transactions of a load test.

An account has several channels, each with its own sequence numbers. Each channel is pinned to one RPC endpoint, so that
its transactions arrive in order. Every leg of a bundle writes a marker, a state key that no other leg writes. The
runner reads the markers to check atomicity independently of the reported outcome.

A bundle is an atomic group of legs, each a transaction on one rollup.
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
    """Sequence number of the next transaction."""
    endpoint: int
    """Index of the RPC endpoint that receives this channel's transactions."""


@dataclass(frozen=True, slots=True)
class LegMarker:
    """A state key that exists only if a particular leg took effect, and the operation that writes it."""

    rollup: str
    key: str
    operation: Operation


@dataclass(frozen=True, slots=True)
class LoadTx:
    """A signed transaction and the index of the endpoint to send it to."""

    scheduled: ScheduledTx
    signed: SignedBundle
    endpoint: int
    markers: tuple[LegMarker, ...]
    """One marker per leg of a bundle. Single-leg transactions have none."""


class TrafficGenerator:
    """Turns a schedule into transactions."""

    def __init__(
        self,
        genesis: Genesis,
        accounts: Mapping[str, Account],
        sequences: Mapping[str, Sequence[int]],
        endpoint_count: int,
    ) -> None:
        """Take the devnet accounts and each load account's next sequence number per channel, both keyed by name."""
        self._genesis = genesis
        self._hot = accounts.get("hot")
        payers = [account for name, account in sorted(accounts.items()) if name.startswith("load")]
        if not payers or self._hot is None:
            raise LocalError("the node does not serve load test accounts; start a network with `sequencer devnet`")
        channels = range(MAX_CHANNEL + 1)
        pairs = [(account, channel) for channel in channels for account in payers]
        self.senders = [
            SenderChannel(account, channel, sequences[account.name][channel], number % endpoint_count)
            for number, (account, channel) in enumerate(pairs)
        ]
        self._payers = payers
        # Starting sequences differ between runs, so a later run does not reuse markers.
        self._run_id = hashlib.sha256(
            b"".join(s.to_bytes(8, "big") for n in sorted(sequences) for s in sequences[n])
        ).digest()

    def make(self, scheduled: ScheduledTx, height: Height) -> LoadTx:
        """Sign a transaction that is valid from `height`, and advance its sender's sequence number."""
        sender = self.senders[scheduled.sender]
        builder = BundleBuilder(self._genesis)
        markers = (
            self._add_bundle(builder, scheduled, sender)
            if scheduled.kind.is_bundle
            else self._add_plain(builder, scheduled, sender)
        )
        bundle = builder.build(
            sender.account, sender.sequence, height, channel=sender.channel, valid_until=height + VALID_HEIGHTS
        )
        sender.sequence += 1
        signers = (
            [sender.account, self._hot] if scheduled.kind is TxKind.HOT and self._hot is not None else [sender.account]
        )
        return LoadTx(scheduled, sign_bundle(bundle, signers), sender.endpoint, markers)

    def _add_plain(
        self, builder: BundleBuilder, scheduled: ScheduledTx, sender: SenderChannel
    ) -> tuple[LegMarker, ...]:
        rollup = self._genesis.rollups[scheduled.number % len(self._genesis.rollups)]
        operations = get_operations(rollup.vm)
        if "swap" in operations:
            pair = (ASSET, OTHER_ASSET) if scheduled.number // len(self._genesis.rollups) % 2 else (OTHER_ASSET, ASSET)
            leg_operation = operation("swap", *pair, SWAP_AMOUNT, 1)
        elif "transfer" in operations:
            leg_operation = operation("transfer", ASSET, self._payers[scheduled.number % len(self._payers)].address, 1)
        else:
            leg_operation = operation("set", f"kv/load/{scheduled.sender}", scheduled.number + 1)
        builder.add_leg(rollup.name, sender.account, [leg_operation])
        return ()

    def _add_bundle(
        self, builder: BundleBuilder, scheduled: ScheduledTx, sender: SenderChannel
    ) -> tuple[LegMarker, ...]:
        markers = tuple(self._make_marker(rollup, scheduled) for rollup in self._choose_rollups(scheduled))
        is_hot_placed = False
        for position, marker in enumerate(markers):
            signer = sender.account
            if scheduled.kind is TxKind.HOT and not is_hot_placed and self._hot is not None:
                signer, is_hot_placed = self._hot, True
            must_fail = scheduled.kind is TxKind.ABORTING and position == len(markers) - 1
            conditions = [AtLeast(marker.key, 1)] if must_fail else []  # An unwritten marker reads as 0.
            builder.add_leg(marker.rollup, signer, [marker.operation], conditions)
        return markers

    def _choose_rollups(self, scheduled: ScheduledTx) -> list[Rollup]:
        """Choose a rollup for each of two or three legs. Those with balances come first, for the hot account's leg."""
        rollups = self._genesis.rollups
        spread = self._derive(scheduled)[0]
        count = min(len(rollups), 2 + spread % (MAX_ROLLUPS_PER_BUNDLE - 1))
        chosen = [rollups[(spread // 2 + step) % len(rollups)] for step in range(max(2, count))]
        return sorted(chosen, key=lambda rollup: "transfer" not in get_operations(rollup.vm))

    def _make_marker(self, rollup: Rollup, scheduled: ScheduledTx) -> LegMarker:
        address = self._derive(scheduled)
        if "transfer" in get_operations(rollup.vm):
            return LegMarker(rollup.name, make_balance_key(ASSET, address), operation("transfer", ASSET, address, 1))
        key = f"kv/load/{address.hex()}"
        return LegMarker(rollup.name, key, operation("set", key, 1))

    def _derive(self, scheduled: ScheduledTx) -> bytes:
        """Return 32 pseudorandom bytes that are unique to this transaction and run."""
        return hashlib.sha256(self._run_id + scheduled.number.to_bytes(8, "big")).digest()
