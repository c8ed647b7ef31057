"""Keep Ethereum filters and subscriptions open through faults, and compare their events with blocks and receipts."""

from __future__ import annotations

import json
import socket
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any
from urllib.parse import urlsplit

from wsproto import ConnectionType, WSConnection, events
from wsproto.utilities import ProtocolError

from sequencer.testing.chaos.node_reader import NodeReader

POLLS_PER_WATCH = 2
MAX_OPENING_ATTEMPTS = 3
MAX_LOG_WAIT_SECONDS = 2.0
LOG_POLL_SECONDS = 0.1
_KINDS = ("logs", "newHeads")


class _Filter:
    """A filter that is polled over HTTP."""

    def __init__(self, node: NodeReader, rollup: str, kind: str) -> None:
        self._ask = partial(node.ask, rollup=rollup)
        self._id = self._ask("eth_newFilter", {}) if kind == "logs" else self._ask("eth_newBlockFilter")
        self._events: list[Any] = []

    def read(self, count: int) -> list[Any]:
        """Return all events so far. A single poll must bring all `count` that are due."""
        self._events += self._ask("eth_getFilterChanges", self._id)
        return self._events

    def close(self) -> None:
        with suppress(OSError):
            self._ask("eth_uninstallFilter", self._id)


class _Subscription:
    """A subscription on a WebSocket of its own. Its events wait in the connection's buffers until they are read."""

    def __init__(self, node: NodeReader, rollup: str, kind: str) -> None:
        address = urlsplit(node.url)
        self._socket = socket.create_connection((address.hostname, address.port or 0), node.checker.recovery_seconds)
        self._protocol = WSConnection(ConnectionType.CLIENT)
        self._text = ""
        self._events: list[Any] = []
        self._responses = 0
        try:
            self._send(events.Request(address.netloc, f"/evm/{rollup}"))
            self._receive_until(lambda: self._responses == 1)
            self._call("eth_subscribe", kind)
        except OSError:
            self.close()
            raise

    def read(self, count: int) -> list[Any]:
        """Return all events so far, after waiting for `count` of them."""
        self._call("eth_chainId")  # A connection to a node that has lost its power fails only when it is used.
        with suppress(TimeoutError):
            self._receive_until(lambda: len(self._events) >= count)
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
            self._events.append(result.get("hash", result))  # A filter reports only the hash of a block.


@dataclass(slots=True)
class _Watch:
    """A filter or subscription, and the events that the blocks up to `number` call for."""

    node: NodeReader
    kind: str
    source: _Filter | _Subscription
    number: int
    expected: list[Any] = field(default_factory=list)
    polls: int = 0


class FilterAudit:
    """Requires that filters and subscriptions report each later block or log of a rollup once and in order."""

    def __init__(self, rollup: str) -> None:
        self.checked_events = {"filter": 0, "subscription": 0}
        self._rollup = rollup
        self._watches: list[_Watch] = []

    def run(self, node: NodeReader) -> None:
        """Check the open filters and subscriptions, and open new ones on `node`."""
        blocks: dict[tuple[str, int], list[Any]] = {}
        for watch in list(self._watches):
            try:
                self._check(watch, blocks)
                watch.polls += 1
            except OSError:  # The node has restarted, or has pruned or skipped the blocks.
                watch.polls = POLLS_PER_WATCH
            if watch.polls == POLLS_PER_WATCH:
                self._watches.remove(watch)
                watch.source.close()
        self._wait_for_logs(node)
        for kind in _KINDS:
            self._open(node, kind, _Filter)
            self._open(node, kind, _Subscription)

    def close(self) -> None:
        """Close the WebSockets. The filters expire by themselves."""
        for watch in self._watches:
            if isinstance(watch.source, _Subscription):
                watch.source.close()

    def _wait_for_logs(self, node: NodeReader) -> None:
        """Wait briefly for a head block with logs. Only then does it show whether a watch starts at the right block."""
        deadline = time.monotonic() + MAX_LOG_WAIT_SECONDS
        with suppress(OSError):  # A node lacks the head block of a snapshot that it has installed.
            while not node.ask("eth_getLogs", {}, rollup=self._rollup) and time.monotonic() < deadline:
                time.sleep(LOG_POLL_SECONDS)

    def _open(self, node: NodeReader, kind: str, source_type: type[_Filter | _Subscription]) -> None:
        """Open a watch. Its first block is known only if the head is the same before and afterwards."""
        for _ in range(MAX_OPENING_ATTEMPTS):
            head = self._read_head(node)
            watch = _Watch(node, kind, source_type(node, self._rollup, kind), head)
            self._watches.append(watch)
            if self._read_head(node) == head:
                return
            self._watches.pop().source.close()

    def _check(self, watch: _Watch, blocks: dict[tuple[str, int], list[Any]]) -> None:
        earlier = len(watch.expected)
        head = self._read_head(watch.node)
        for number in range(watch.number + 1, head + 1):
            if (watch.kind, number) not in blocks:
                blocks[watch.kind, number] = self._list_events(watch.node, watch.kind, number)
            watch.expected += blocks[watch.kind, number]
        watch.number = head
        count = len(watch.expected)
        name = "filter" if isinstance(watch.source, _Filter) else "subscription"
        subject = f"the events of a {name} for {watch.kind} on {self._rollup}"
        watch.node.compare(subject, watch.expected, watch.source.read(count)[:count])
        self.checked_events[name] += count - earlier

    def _list_events(self, node: NodeReader, kind: str, number: int) -> list[Any]:
        if kind == "logs":
            if (receipts := node.ask("eth_getBlockReceipts", hex(number), rollup=self._rollup)) is not None:
                return [log for receipt in receipts for log in receipt["logs"]]
        elif (block := node.ask("eth_getBlockByNumber", hex(number), False, rollup=self._rollup)) is not None:
            return [block["hash"]]
        raise ConnectionError(f"{node.name} lacks block {number}")

    def _read_head(self, node: NodeReader) -> int:
        return int(node.ask("eth_blockNumber", rollup=self._rollup), 16)
