"""Give the concurrent calls of one payer their nonce keys and sequence numbers.

A call holds its nonce key from before it reads the account until a node has acknowledged its transaction. The next call
therefore never signs behind a transaction that may still be rejected, which would leave it behind a gap.

A call that times out releases its key earlier, so that a stuck request does not block the key. Automatic calls then
prefer other keys, and a call that gets this one first waits for the node's answer, for as long as its own time limit.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import TypeAlias

import anyio
from msgspec import structs

from sequencer.api.results.state import AccountResponse
from sequencer.protocol.items.fees import NONCE_KEY_BYTES
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.pricing import Resource
from sequencer.protocol.primitives import SYSTEM_NAME

AUTOMATIC_NONCE_KEYS = range(8)
"""The nonce keys of the calls that name none. The others are left to programs that choose their own."""
MIN_BALANCE_IN_KEY_FEES = 100
"""A client starts a further nonce key by itself only if the payer could pay for that this many times."""


TurnTaker: TypeAlias = Callable[[bytes, ExitStack], Awaitable[None]]
"""Waits for the turn of the sender with an address, which lasts until the stack is closed."""


async def take_no_turn(address: bytes, turn: ExitStack) -> None:
    """Return at once, for a client that shares its senders with no other process."""


def can_afford_key(account: AccountResponse, nonce_key: int, parameters: Parameters) -> bool:
    """Return whether a nonce key adds little or nothing to a payer's fees. Its first bundle pays for new state."""
    if nonce_key == 0 or account.pending_sequences[nonce_key] > 0:
        return True
    if Resource.STATE in account.prices.get(SYSTEM_NAME, {}):
        return False
    return account.fee_balance >= MIN_BALANCE_IN_KEY_FEES * NONCE_KEY_BYTES * parameters.fee_per_state_byte


@dataclass(slots=True)
class _NonceKey:
    turn: anyio.Semaphore = field(default_factory=lambda: anyio.Semaphore(1, fast_acquire=True))
    """Unlike a lock, this can be released by the task that continues for a cancelled call."""
    open_sequences: set[int] = field(default_factory=set)
    """The numbers of the transactions that await their outcomes."""
    unanswered: set[anyio.Event] = field(default_factory=set)
    """An event for each of those transactions that no node has acknowledged. It is set once that has changed."""
    min_sequence: int = 0
    """The number after those that have become final during the current turn, which its account may not show yet."""


class PayerKeys:
    """The nonce keys of one payer, for as long as a client has open calls for that payer."""

    def __init__(self) -> None:
        self.keys: defaultdict[int, _NonceKey] = defaultdict(_NonceKey)
        self.automatic_turns = anyio.Semaphore(len(AUTOMATIC_NONCE_KEYS), fast_acquire=True)
        """Calls without a key queue here, so that each takes whichever key becomes free first."""

    async def reserve(self, nonce_key: int | None) -> SequenceReservation:
        """Wait until a nonce key is free and hold it. With None, take the lowest free one of the automatic keys."""
        if nonce_key is not None:
            await self.keys[nonce_key].turn.acquire()
            return SequenceReservation(self, nonce_key, is_automatic=False)
        await self.automatic_turns.acquire()
        try:
            free_keys = (candidate for candidate in AUTOMATIC_NONCE_KEYS if self.keys[candidate].turn.value > 0)
            # Calls that have named their keys may hold all the others.
            nonce_key = min(free_keys, key=lambda candidate: bool(self.keys[candidate].unanswered), default=0)
            await self.keys[nonce_key].turn.acquire()
        except BaseException:
            self.automatic_turns.release()
            raise
        return SequenceReservation(self, nonce_key, is_automatic=True)


class SequenceReservation:
    """One call's turn on a nonce key, and afterwards its sequence number. It must be closed."""

    def __init__(self, payer_keys: PayerKeys, nonce_key: int, *, is_automatic: bool) -> None:
        self.nonce_key = nonce_key
        self.sequence: int | None = None
        self._payer_keys = payer_keys
        self._key = payer_keys.keys[nonce_key]
        self._key.min_sequence = 0
        self._is_automatic = is_automatic
        self._holds_key = True
        self._answered = anyio.Event()

    async def wait_for_predecessors(self, seconds: float) -> None:
        """Wait at most `seconds` until the transactions of calls that have timed out are acknowledged or given up."""
        with anyio.move_on_after(seconds):
            for answered in list(self._key.unanswered):
                await answered.wait()

    def choose_sequence(self, account: AccountResponse) -> AccountResponse:
        """Take the next sequence number, and return the account with that number as the pending one."""
        sequence = max(account.pending_sequences[self.nonce_key], self._key.min_sequence)
        # The node does not know the transactions that concurrent calls have given to another node.
        while sequence in self._key.open_sequences:
            sequence += 1
        self._key.open_sequences.add(sequence)
        self._key.unanswered.add(self._answered)
        self.sequence = sequence
        sequences = list(account.pending_sequences)
        sequences[self.nonce_key] = sequence
        return structs.replace(account, pending_sequences=tuple(sequences))

    def on_acknowledged(self) -> None:
        """Record that a node has the transaction, and release the key."""
        self._stop_awaiting_answer()
        self.release_key()

    def _stop_awaiting_answer(self) -> None:
        self._key.unanswered.discard(self._answered)
        self._answered.set()

    def release_key(self) -> None:
        """Let the next call use the nonce key, unless this has happened already."""
        if self._holds_key:
            self._holds_key = False
            self._key.turn.release()
            if self._is_automatic:
                self._payer_keys.automatic_turns.release()

    def close(self, *, is_used: bool = False) -> None:
        """Release the key and the sequence number. `is_used` says that a receipt has proven the number's use."""
        if self.sequence is not None:
            self._key.open_sequences.remove(self.sequence)
            if is_used:
                self._key.min_sequence = max(self._key.min_sequence, self.sequence + 1)
        self._stop_awaiting_answer()
        self.release_key()
