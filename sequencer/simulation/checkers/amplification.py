"""Guard traffic: an answer is no longer than its request, and nobody asks for one thing without end. # I14 L6 R2 C4"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from sequencer.simulation.checkers.ledger import Ledger
from sequencer.simulation.runtime.node import Observer
from sequencer.types.effects import Broadcast, Effect, Send
from sequencer.types.peer_messages import (
    MAX_SYNC_BLOCKS,
    MAX_SYNC_HEADERS,
    Batches,
    BlockHeaders,
    GetBatches,
    GetBlockHeaders,
    GetSnapshot,
    GetSnapshotChunk,
    PeerMessage,
    SnapshotChunk,
    SnapshotOffer,
    SyncRequest,
    SyncResponse,
)

if TYPE_CHECKING:
    from sequencer.simulation.runtime.node import SimulatedNode

MAX_REQUESTS = 80
"""Requests for one batch, header or height within `TRIES` times T_FETCH: two peers at a time. # L6"""
TRIES = 40
MAX_OPEN_REQUESTS = 64
"""Requests of one peer that a validator could still answer; older ones are forgotten by it, and here."""

_ANSWERS: dict[type, type] = {
    Batches: GetBatches,
    BlockHeaders: GetBlockHeaders,
    SyncResponse: SyncRequest,
    SnapshotOffer: GetSnapshot,
    SnapshotChunk: GetSnapshotChunk,
}


_BARE_BLOCKS = (MAX_SYNC_HEADERS + 1) // MAX_SYNC_BLOCKS + 1
"""Blocks without batches that an answer may hold in place of one with them."""


class AmplificationChecker(Observer):
    """Every answer has a request of its own that asked for as much; one thing is asked for at a bounded rate.

    The rate is that of decisions, in milliseconds of the clock that who asks goes by: a slow disk bunches what was
    decided apart, and a clock that runs fast, or shows no part of a millisecond, lets T_FETCH pass a little sooner.
    """

    sent_types = tuple(_ANSWERS)
    received_types = tuple(_ANSWERS.values())
    effect_types = (Send, Broadcast)

    def __init__(self, ledger: Ledger, validators: int) -> None:
        self._ledger = ledger
        self._open: list[dict[tuple[int, type], list[int]]] = [{} for _ in range(validators)]
        """Per node: by peer and type of request, how much each unanswered one asked for."""
        self._asked: list[dict[bytes, deque[int]]] = [{} for _ in range(validators)]
        """Per node: when it asked for each batch, header or height, by its own clock; by name, the newest times."""
        self._window_ms = TRIES * ledger.genesis.parameters.fetch_retry_ms

    def on_boot(self, node: SimulatedNode) -> None:
        self._open[node.index] = {}
        self._asked[node.index] = {}

    def on_effect(self, node: SimulatedNode, effect: Effect) -> None:
        if isinstance(effect, (Send, Broadcast)) and isinstance(
            effect.message, (GetBatches, GetBlockHeaders, SyncRequest)
        ):
            self._count_request(node, effect.message)

    def on_received(self, node: SimulatedNode, peer: int, message: PeerMessage) -> None:
        waiting = self._open[node.index].setdefault((peer, type(message)), [])
        waiting.append(_get_size_asked(message))
        del waiting[:-MAX_OPEN_REQUESTS]

    def on_sent(self, node: SimulatedNode, peer: int | None, message: PeerMessage) -> None:
        self._check_answer(node.index, peer, message)

    def _count_request(self, node: SimulatedNode, message: GetBatches | GetBlockHeaders | SyncRequest) -> None:
        name, now_ms = _get_name(message), node.get_instant().mono_ms
        times = self._asked[node.index].setdefault(name, deque(maxlen=MAX_REQUESTS))
        if len(times) == MAX_REQUESTS and now_ms - times[0] < self._window_ms:
            detail = f"asked {MAX_REQUESTS} times for {name.hex()[:16]} in {self._window_ms} ms"
            self._ledger.report("I14", 0, node.index, detail)
        times.append(now_ms)

    def _check_answer(self, node: int, peer: int | None, message: PeerMessage) -> None:
        """Match the answer with the smallest request that it fits. # I14"""
        name = type(message).__name__
        waiting = [] if peer is None else self._open[node].get((peer, _ANSWERS[type(message)]), [])
        size = _get_size(message)
        fitting = [asked for asked in waiting if asked >= size]
        if not waiting:
            self._ledger.report("I14", 0, node, f"sent {name} to {peer}, who did not ask")
        elif not fitting:
            self._ledger.report(
                "I14", 0, node, f"sent {size} elements in {name} to {peer}, who asked for {waiting[-1]}"
            )
        else:
            waiting.remove(min(fitting))


def _get_name(request: GetBatches | GetBlockHeaders | SyncRequest) -> bytes:
    """Return what a request is about: a digest, or the first height asked for."""
    match request:
        case GetBatches():
            return request.tip_digest
        case GetBlockHeaders():
            return request.digest
        case SyncRequest():
            return request.from_height.to_bytes(8, "big")


def _get_size_asked(message: PeerMessage) -> int:
    """Return how many batches, headers, blocks or chunks a request allows."""
    match message:
        case GetBatches():
            return message.high - message.low + 1
        case GetBlockHeaders():
            return message.count
        case SyncRequest():
            return message.count * _BARE_BLOCKS
        case _:
            return 1


def _get_size(message: PeerMessage) -> int:
    match message:
        case Batches():
            return len(message.batches)
        case BlockHeaders():
            return len(message.headers)
        case SyncResponse():  # without batches they are small, and as many as prove the first of them # R2
            is_bare = len(message.blocks) > MAX_SYNC_BLOCKS and not any(block.batches for block in message.blocks)
            return len(message.blocks) * (1 if is_bare else _BARE_BLOCKS)
        case _:
            return 1
