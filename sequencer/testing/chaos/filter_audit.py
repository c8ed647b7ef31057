"""Keep Ethereum filters and subscriptions open through faults, and compare their events with blocks and receipts."""

import json
import random
import socket
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any, TypeAlias
from urllib.parse import urlsplit

from wsproto import ConnectionType, WSConnection, events
from wsproto.utilities import ProtocolError

from sequencer.testing.chaos.log_criteria import draw_criteria, select_logs
from sequencer.testing.chaos.node_reader import NodeReader

POLLS_PER_WATCH = 2
MAX_OPENING_ATTEMPTS = 3
LOGS = "logs"
HEADS = "newHeads"
PENDING = "newPendingTransactions"
_FILTER_METHODS = {LOGS: "eth_newFilter", HEADS: "eth_newBlockFilter", PENDING: "eth_newPendingTransactionFilter"}

_Events: TypeAlias = dict[tuple[str, str], dict[int, list[Any]]]
"""The events of blocks by rollup and kind, and then by number."""


class Filter:
    """A filter that is polled over HTTP."""

    name = "filter"

    def __init__(self, node: NodeReader, rollup: str, kind: str, criteria: dict[str, Any]) -> None:
        self._ask = partial(node.ask, rollup=rollup)
        self._id = self._ask(_FILTER_METHODS[kind], *[criteria] * (kind == LOGS))
        self._events: list[Any] = []

    def read(self, is_complete: Callable[[list[Any]], bool]) -> list[Any]:
        """Return all events so far. A single poll must bring all that are due."""
        self._events += self._ask("eth_getFilterChanges", self._id)
        return self._events

    def close(self) -> None:
        with suppress(OSError):
            self._ask("eth_uninstallFilter", self._id)


class Subscription:
    """A subscription on a WebSocket of its own. Its events wait in the connection's buffers until they are read."""

    name = "subscription"

    def __init__(self, node: NodeReader, rollup: str, kind: str, criteria: dict[str, Any]) -> None:
        address = urlsplit(node.url)
        self._socket = socket.create_connection((address.hostname, address.port or 0), node.checker.recovery_seconds)
        self._protocol = WSConnection(ConnectionType.CLIENT)
        self._text = ""
        self._events: list[Any] = []
        self._responses = 0
        try:
            self._send(events.Request(address.netloc, f"/evm/{rollup}"))
            self._receive_until(lambda: self._responses == 1)
            self._call("eth_subscribe", kind, *[criteria] * (kind == LOGS))
        except OSError:
            self.close()
            raise

    def read(self, is_complete: Callable[[list[Any]], bool]) -> list[Any]:
        """Return all events so far, after waiting until they are complete."""
        self._call("eth_chainId")  # A connection to a node that has lost its power fails only when it is used.
        with suppress(TimeoutError):
            self._receive_until(lambda: is_complete(self._events))
        return self._events

    def close(self) -> None:
        self._socket.close()

    def _call(self, method: str, *parameters: object) -> None:
        earlier = self._responses
        self._send(events.TextMessage(json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters})))
        self._receive_until(lambda: self._responses > earlier)

    def _send(self, event: events.Event) -> None:
        try:
            self._socket.sendall(self._protocol.send(event))
        except ProtocolError as error:
            raise ConnectionError(str(error)) from error

    def _receive_until(self, is_done: Callable[[], bool]) -> None:
        while not is_done():
            if not (data := self._socket.recv(1 << 16)):
                raise ConnectionError("the node has closed the WebSocket")
            self._protocol.receive_data(data)
            for event in self._protocol.events():
                self._on_event(event)

    def _on_event(self, event: events.Event) -> None:
        if isinstance(event, events.RejectConnection | events.CloseConnection):
            raise ConnectionError(f"the node has ended the WebSocket with {event}")
        if isinstance(event, events.AcceptConnection):
            self._responses += 1
        elif isinstance(event, events.TextMessage):
            self._text += event.data
            if event.message_finished:
                self._on_message(json.loads(self._text))
                self._text = ""

    def _on_message(self, message: dict[str, Any]) -> None:
        if "error" in message:
            raise ConnectionError(f"the node has sent the error {message['error']}")
        if "result" in message:
            self._responses += 1
        else:
            result = message["params"]["result"]
            is_header = isinstance(result, dict) and "hash" in result
            self._events.append(result["hash"] if is_header else result)  # A filter reports only the hash of a block.


@dataclass(slots=True)
class _Watch:
    """A filter or subscription, and the events that the blocks up to `number` call for."""

    node: NodeReader
    rollup: str
    kind: str
    criteria: dict[str, Any]
    source: Filter | Subscription
    number: int
    expected: list[Any] = field(default_factory=list)
    polls: int = 0


class FilterAudit:
    """Requires that filters and subscriptions report each later block or matching log once and in order."""

    def __init__(self, generator: random.Random) -> None:
        self.checked_events = {Filter.name: 0, Subscription.name: 0}
        self._generator = generator
        self._watches: list[_Watch] = []

    def check(self) -> None:
        """Check the open filters and subscriptions, and close the oldest."""
        blocks: _Events = {}
        for watch in list(self._watches):
            try:
                self._check(watch, blocks)
                watch.polls += 1
            except OSError:  # The node has restarted, or has pruned or skipped the blocks.
                watch.polls = POLLS_PER_WATCH
            if watch.polls == POLLS_PER_WATCH:
                self._watches.remove(watch)
                watch.source.close()

    def open(self, node: NodeReader, rollup: str) -> None:
        """Open filters and subscriptions. Only if the head has logs does it show whether they start after it."""
        everything: dict[str, Any] = {"address": None, "topics": []}
        all_criteria = self._generator.sample([everything, draw_criteria(self._generator)], 2)
        source_types: list[type[Filter | Subscription]] = [Filter, Subscription]
        for source_type, criteria in zip(source_types, all_criteria, strict=True):
            self._open(node, rollup, LOGS, criteria, source_type)
            self._open(node, rollup, HEADS, {}, source_type)

    def close(self) -> None:
        """Close the WebSockets. The filters expire by themselves."""
        for watch in self._watches:
            if isinstance(watch.source, Subscription):
                watch.source.close()

    def _open(
        self,
        node: NodeReader,
        rollup: str,
        kind: str,
        criteria: dict[str, Any],
        source_type: type[Filter | Subscription],
    ) -> None:
        """Open a watch. Its first block is known only if the head is the same before and afterwards."""
        for _ in range(MAX_OPENING_ATTEMPTS):
            head = _read_head(node, rollup)
            self._watches.append(_Watch(node, rollup, kind, criteria, source_type(node, rollup, kind, criteria), head))
            if _read_head(node, rollup) == head:
                return
            self._watches.pop().source.close()

    def _check(self, watch: _Watch, blocks: _Events) -> None:
        earlier = len(watch.expected)
        head = _read_head(watch.node, watch.rollup)
        events = _list_events(watch, range(watch.number + 1, head + 1), blocks)
        watch.expected += select_logs(events, watch.criteria) if watch.kind == LOGS else events
        watch.number = head
        count = len(watch.expected)
        subject = f"the events of a {watch.source.name} for {watch.kind} on {watch.rollup}"
        watch.node.compare(subject, watch.expected, watch.source.read(lambda events: len(events) >= count)[:count])
        self.checked_events[watch.source.name] += count - earlier


def _list_events(watch: _Watch, numbers: range, blocks: _Events) -> list[Any]:
    """Return the hashes or all logs of some blocks. Those that are not in `blocks` are read and added to it."""
    known = blocks.setdefault((watch.rollup, watch.kind), {})
    missing = [number for number in numbers if number not in known]
    method = "eth_getBlockReceipts" if watch.kind == LOGS else "eth_getBlockByNumber"
    results = watch.node.ask_all([(method, [hex(number)]) for number in missing], watch.rollup)
    for number, result in zip(missing, results, strict=True):
        if result is None:
            raise ConnectionError(f"{watch.node.name} lacks block {number}")
        known[number] = (
            [log for receipt in result for log in receipt["logs"]] if watch.kind == LOGS else [result["hash"]]
        )
    return [event for number in numbers for event in known[number]]


def _read_head(node: NodeReader, rollup: str) -> int:
    return int(node.ask("eth_blockNumber", rollup=rollup), 16)
