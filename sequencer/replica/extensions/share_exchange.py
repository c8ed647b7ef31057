"""Release this validator's decryption shares, and collect those of its peers for the engine (H7, H10).

A block with encrypted bundles pauses until its decryption round has a threshold of shares. Each member broadcasts its
own when it reaches that point. A node that is not a member, or that missed the broadcasts, gets them by block sync.
A member with missing links is also sent the shares with which its peers have executed the block.
Shares carry their own proofs, but these can be verified only in the block's round, so earlier arrivals are buffered.
"""

from collections import Counter, deque
from collections.abc import Sequence
from dataclasses import dataclass

from sequencer.execution.engine.decryption import DecryptionRound
from sequencer.protocol.bounds import QueueBound, TableBounds, measure_miscount
from sequencer.protocol.committee import Committee
from sequencer.protocol.crypto.pvss import derive_public_key
from sequencer.protocol.errors import PeerError
from sequencer.protocol.host.effects import BanPeer, Broadcast, Effect, OutputQueue, Send
from sequencer.protocol.host.peer_messages import MAX_SYNC_BLOCKS, BlockShares, DecryptionShares, SyncResponse
from sequencer.protocol.primitives import Height, Instant, ValidatorId, ValidatorIndex
from sequencer.protocol.share_allocation import MAX_BLOCK_SHARE_BYTES, ValidatorShares

MAX_EARLY_MESSAGES = 64
"""The limit on one validator's buffered messages. A node that is further behind uses block sync."""
MAX_EARLY_BYTES = 256 << 10
"""The limit on the total size of one validator's buffered messages."""
MAX_SYNCED_HEIGHTS = 2 * MAX_SYNC_BLOCKS
"""Forwarded shares and those from block sync are buffered for this many heights above the executed one."""
MAX_RESENT_MESSAGES = 8


@dataclass(slots=True)
class ShareCounters:
    """Diagnostic counters."""

    decryption_rounds: int = 0
    decryption_wait_ms: int = 0
    """The total time for which execution has waited for shares in completed rounds."""
    decryption_shares_released: int = 0
    """The rounds for which this validator broadcast its shares."""
    decryption_shares_invalid: int = 0
    decryption_shares_dropped: int = 0
    """Early messages that exceeded their sender's buffer."""
    decryption_key_missing: int = 0
    """The rounds in which this validator lacked the secret key of its registered encryption key."""


class ShareExchange:
    """Sends this validator's decryption shares and collects those of its peers during one epoch."""

    def __init__(
        self, committee: Committee, own_index: ValidatorIndex | None, decryption_key: bytes | None, executed: Height
    ) -> None:
        self._committee = committee
        self._own_index = own_index
        registered = None if own_index is None else committee.validators[own_index].encryption_key
        # Another key would give invalid shares, which this node would decrypt with, store and be banned for.
        self._key = decryption_key if decryption_key and derive_public_key(decryption_key) == registered else None
        self._executed = executed
        self._round: DecryptionRound | None = None
        """The round of the block above `_executed`, once it has begun."""
        self._faulty: set[ValidatorId] = set()
        """The peers that sent invalid shares in this round. Nothing else from them is verified."""
        self._early: dict[Height, dict[ValidatorIndex, bytes]] = {}
        self._early_counts: Counter[ValidatorIndex] = Counter()
        self._early_bytes: Counter[ValidatorIndex] = Counter()
        self._synced: dict[Height, tuple[ValidatorId, Sequence[ValidatorShares]]] = {}
        self._released: deque[DecryptionShares] = deque(maxlen=MAX_RESENT_MESSAGES)
        self.waiting_since_ms: int | None = None
        """When the current round began, if it is incomplete."""
        self.effects: OutputQueue[Effect] = OutputQueue()
        """The effects to perform. They name peers by id, because block sync also uses peers outside the committee."""
        self.counters = ShareCounters()

    def get_bounds(self) -> TableBounds:
        """Return the size and bound of every table (I11)."""
        synced = sum(len(share.shares) for _, shares in self._synced.values() for share in shares)
        early = [shares for by_sender in self._early.values() for shares in by_sender.values()]
        return {
            "early_shares": (max(self._early_counts.values(), default=0), MAX_EARLY_MESSAGES),
            "early_share_bytes": (max(self._early_bytes.values(), default=0), MAX_EARLY_BYTES),
            "early_share_miscount": measure_miscount(
                self._early_counts.total() - len(early), self._early_bytes.total() - sum(map(len, early))
            ),
            "synced_shares": QueueBound(len(self._synced), MAX_SYNCED_HEIGHTS),
            "synced_share_bytes": QueueBound(synced, MAX_SYNCED_HEIGHTS * MAX_BLOCK_SHARE_BYTES),
        }

    def on_round(self, pending: DecryptionRound, may_release: bool, now: Instant) -> None:
        """Start decrypting the next block: broadcast this validator's shares, and add those that arrived early.

        A second call for the same round does nothing.
        """
        if pending is self._round:
            return
        self._round = pending
        self.waiting_since_ms = now.mono_ms
        height = self._executed + 1
        self.counters.decryption_rounds += 1
        if may_release and self._own_index is not None:
            self._release(pending, self._own_index)
        for index, shares in self._pop_early(height).items():
            self._add(self._committee.validators[index].id, (ValidatorShares(index, shares),), now)
        if height in self._synced:
            self._add(*self._synced.pop(height), now)
        self._stop_waiting_if_complete(now)

    def on_executed(self, height: Height) -> None:
        """Discard the shares of the block at `height`, which has just been executed."""
        self._executed = height
        self._round = None
        self._faulty.clear()
        self._pop_early(height)
        self._synced.pop(height, None)

    def on_shares(self, peer: ValidatorIndex, message: DecryptionShares, now: Instant) -> bool:
        """Verify or buffer a member's own shares. Return whether the step loop needs to run.

        Shares are dropped if their block is executed, if they are already buffered, or if the member's buffer is full.
        """
        height = message.height
        size = len(message.shares)
        if self._is_current(height):
            self._add(self._committee.validators[peer].id, (ValidatorShares(peer, message.shares),), now)
            return self.waiting_since_ms is None or bool(self.effects)
        if height <= self._executed or peer in self._early.get(height, ()):
            return False
        if self._early_counts[peer] == MAX_EARLY_MESSAGES or self._early_bytes[peer] + size > MAX_EARLY_BYTES:
            self.counters.decryption_shares_dropped += 1
            return False
        self._early.setdefault(height, {})[peer] = message.shares
        self._early_counts[peer] += 1
        self._early_bytes[peer] += size
        return False

    def on_sync_response(self, peer: ValidatorId, response: SyncResponse, now: Instant) -> None:
        """Pass the shares of each block in a response to `on_block_shares`."""
        for block in response.blocks:
            self.on_block_shares(peer, BlockShares(block.header.height, block.shares), now)
        if response.first_shares is not None:
            self.on_block_shares(peer, response.first_shares, now)

    def on_block_shares(self, peer: ValidatorId, message: BlockShares, now: Instant) -> None:
        """Verify or buffer the shares with which a peer has executed a block.

        Raises:
            PeerError: There are more shares than any block can need.
        """
        height = message.height
        shares = message.shares
        if sum(len(share.shares) for share in shares) > MAX_BLOCK_SHARE_BYTES:
            raise PeerError(f"block {height} has too many decryption shares", check="sync.shares")
        if self._is_current(height):
            self._add(peer, shares, now)
        elif shares and self._executed < height <= self._executed + MAX_SYNCED_HEIGHTS:
            # A set that is at least as large as a sufficient one either suffices too or gets its sender banned.
            _, buffered = self._synced.get(height, (peer, ()))
            if _measure(shares) >= _measure(buffered):
                self._synced[height] = peer, shares

    def send_recent(self, peer: ValidatorId) -> None:
        """Send this validator's latest shares to a member that may have missed them (F5)."""
        for message in self._released:
            self.effects.append(Send(peer, message))

    def _is_current(self, height: Height) -> bool:
        return self._round is not None and height == self._executed + 1

    def _release(self, pending: DecryptionRound, own_index: ValidatorIndex) -> None:
        if self._key is None:
            self.counters.decryption_key_missing += 1
        elif (own := pending.release(own_index, self._key)) is not None:
            self.counters.decryption_shares_released += 1
            self._released.append(DecryptionShares(self._committee.epoch, self._executed + 1, own.shares))
            self.effects.append(Broadcast(self._released[-1]))

    def _add(self, source: ValidatorId, shares: Sequence[ValidatorShares], now: Instant) -> None:
        assert self._round is not None
        if source not in self._faulty and not all(map(self._round.add, shares)):
            self._faulty.add(source)
            self._synced = {height: entry for height, entry in self._synced.items() if entry[0] != source}
            self.counters.decryption_shares_invalid += 1
            self.effects.append(BanPeer(source, f"invalid decryption shares for height {self._executed + 1}"))
        self._stop_waiting_if_complete(now)

    def _stop_waiting_if_complete(self, now: Instant) -> None:
        if self.waiting_since_ms is not None and self._round is not None and self._round.is_complete:
            self.counters.decryption_wait_ms += now.mono_ms - self.waiting_since_ms
            self.waiting_since_ms = None

    def _pop_early(self, height: Height) -> dict[ValidatorIndex, bytes]:
        early = self._early.pop(height, {})
        for index, shares in early.items():
            self._early_counts[index] -= 1
            self._early_bytes[index] -= len(shares)
        return early


def _measure(shares: Sequence[ValidatorShares]) -> int:
    """Return the size of a block's decryption shares in bytes, counting each validator once."""
    return sum({share.validator: len(share.shares) for share in shares}.values())
