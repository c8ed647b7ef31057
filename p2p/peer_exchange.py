"""Exchange peer records between public hosts, and tell a refused peer the reason.

One side opens a yamux stream and sends a `Greeting`, and the other answers with its own. The protocol id names the
network and not the genesis, so the exchange also works between nodes on different sides of an upgrade. Nodes of
different networks fall back to an id without a network, on which they only tell each other their genesis.
"""

import random
import time
from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Annotated, Final, Literal, TypeAlias

import msgspec
import trio
from msgspec import Meta

from p2p.address_book import MAX_SHARED_OTHERS, MAX_SHARED_PINNED
from p2p.addresses import HostPort, Scope
from p2p.connection import PeerConnection
from p2p.errors import ConnectionLost, ProtocolViolation
from p2p.host import Host
from p2p.network import NetworkConfig, RemoteHost
from p2p.protocols import OTHER_NETWORK_PROTOCOL_ID, get_exchange_protocol_id
from p2p.py_libp2p.records import sign_record, verify_record
from p2p.session import LENGTH
from p2p.work_budget import Quota, WorkBudget
from p2p.yamux import Stream

MAX_RECORD_BYTES: Final = 512
MAX_RECORDS: Final = 1 + MAX_SHARED_PINNED + MAX_SHARED_OTHERS
MAX_GREETING_BYTES: Final = 80 << 10
EXCHANGE_SECONDS: Final = 10.0
REFRESH_SECONDS: Final = 60.0
SEARCH_SECONDS: Final = 5.0
"""Replaces `REFRESH_SECONDS` while a validator or seed peer is not connected."""
FIRST_SEARCH_SECONDS: Final = 0.25
"""The first interval after a start, which doubles up to `SEARCH_SECONDS`. A new seed may itself know nobody yet."""
PROBE_SECONDS: Final = 1.0
CPU_SHARE: Final = 0.02
"""The fraction of a core for the greetings of all peers. One address may use half of it."""
GREETING_SECONDS: Final = 0.002
"""The estimated CPU time for decoding a greeting and composing the answer."""
RECORD_SECONDS: Final = 0.0005
"""The estimated CPU time for verifying and storing a new record."""

Admission: TypeAlias = Literal["validator", "follower", "full", "banned"]
"""The role in which a host has admitted a peer, or its reason for refusing it."""


class Greeting(msgspec.Struct, array_like=True, frozen=True, forbid_unknown_fields=True):
    """The only message of the exchange."""

    genesis_hash: Annotated[bytes, Meta(max_length=32)]
    admission: Admission
    records: Annotated[list[Annotated[bytes, Meta(max_length=MAX_RECORD_BYTES)]], Meta(max_length=MAX_RECORDS)]

    def describe_refusal(self, genesis_hash: bytes, *, needs_mesh: bool) -> str | None:
        """Return why the sender does not serve a node with this genesis, or None if it does."""
        if self.genesis_hash != genesis_hash:
            return f"the peer has the genesis 0x{self.genesis_hash.hex()}, but this node has 0x{genesis_hash.hex()}"
        if self.admission == "full":
            return "the peer is full; its operator can reserve a slot in p2p.allowed_peer_ids"
        if self.admission == "banned":
            return "the peer has temporarily banned this node for invalid messages"
        if self.admission == "follower" and needs_mesh:
            return "the peer does not count this node among the validators; one of the two may be epochs behind"
        return None


class PeerExchange:
    """Fills the address book from the peers of the public host, and probes its entries."""

    def __init__(
        self,
        config: NetworkConfig,
        host: Host,
        *,
        get_admission: Callable[[PeerConnection], Admission],
        on_greeting: Callable[[PeerConnection, Greeting], None],
        report_misbehaviour: Callable[[str, str], None],
        counters: Counter[str],
    ) -> None:
        self._genesis_hash = config.genesis_hash
        self._seed = config.open.seed
        self._advertised_address = config.advertised_address
        self._book = config.address_book
        self._host = host
        self._get_admission = get_admission
        self._on_greeting = on_greeting
        self._report_misbehaviour = report_misbehaviour
        self._counters = counters
        self._budget = WorkBudget(CPU_SHARE, CPU_SHARE / 2, CPU_SHARE / 2)
        self._protocol_id = get_exchange_protocol_id(config.network_id or config.genesis_hash)
        self._own_envelopes: list[bytes] = []
        self._own_scope = Scope.PUBLIC
        if config.advertised_address:
            # The sequence number must grow even if the clock was set back.
            previous = 0 if self._book.own is None else self._book.own.sequence
            self._sign_own_record(max(time.time_ns(), previous + 1))
            self._own_scope = HostPort.from_multiaddress(config.advertised_address).scope
        host.set_handler(self._protocol_id, partial(self._answer, is_same_network=True))
        host.set_handler(OTHER_NETWORK_PROTOCOL_ID, partial(self._answer, is_same_network=False))

    def _sign_own_record(self, sequence: int) -> None:
        record = sign_record(self._seed, self._advertised_address, sequence)
        self._book.set_own(record)
        self._own_envelopes = [record.envelope]

    async def refresh(self) -> None:
        """Greet a random peer at intervals, until cancelled."""
        greeted_at = trio.current_time()
        interval = FIRST_SEARCH_SECONDS
        async with trio.open_nursery() as nursery:
            while True:
                await trio.sleep(interval)
                interval = min(2 * interval, SEARCH_SECONDS)
                connections = self._host.connections
                pinned = [connection for connection in connections if connection.peer_id in self._book.pinned]
                is_due = len(pinned) < len(self._book.pinned) or trio.current_time() >= greeted_at + REFRESH_SECONDS
                if connections and is_due:
                    greeted_at = trio.current_time()
                    # Strangers can outnumber the peers that this node has chosen, so they get only half of the turns.
                    chosen = [other for other in connections if other.is_outbound or other in pinned]
                    group = chosen if chosen and random.getrandbits(1) else connections
                    nursery.start_soon(self.greet, random.choice(group))

    async def probe(self) -> None:
        """Probe the entries of the book as they become due, until cancelled."""
        while True:
            await trio.sleep(PROBE_SECONDS)
            # A node without connections may be offline itself, and must not lose its book for that.
            if self._host.connections and (entry := self._book.select_probe(trio.current_time())):
                is_reached = await self._host.probe(RemoteHost(entry.record.peer_id, entry.record.address, entry.scope))
                self._book.record_probe(entry, is_reached, trio.current_time())

    async def greet(self, connection: PeerConnection) -> Greeting | None:
        """Exchange greetings, and return the peer's if it sends a valid one in time."""
        sent_record = self._book.own
        greeting = await self._exchange_greetings(connection)
        if self._book.own is not sent_record:  # The peer has ignored that record, and needs its replacement.
            await self._exchange_greetings(connection)
        return greeting

    async def _exchange_greetings(self, connection: PeerConnection) -> Greeting | None:
        with suppress(ConnectionLost), trio.move_on_after(EXCHANGE_SECONDS):
            stream = await connection.open_stream(self._protocol_id, OTHER_NETWORK_PROTOCOL_ID)
            is_same_network = stream.protocol == self._protocol_id
            try:
                await self._send(connection, stream, is_same_network=is_same_network)
                return await self._receive(connection, stream, is_same_network=is_same_network)
            finally:
                stream.close()
        return None

    async def _answer(self, connection: PeerConnection, stream: Stream, *, is_same_network: bool) -> None:
        with suppress(ConnectionLost), trio.move_on_after(EXCHANGE_SECONDS):
            if await self._receive(connection, stream, is_same_network=is_same_network) is not None:
                await self._send(connection, stream, is_same_network=is_same_network)

    async def _send(self, connection: PeerConnection, stream: Stream, *, is_same_network: bool) -> None:
        records = self._select_records(connection.peer_id) if is_same_network else []
        data = msgspec.msgpack.encode(Greeting(self._genesis_hash, self._get_admission(connection), records))
        await stream.write(LENGTH.pack(len(data)) + data)

    def _select_records(self, peer_id: str) -> list[bytes]:
        """Return the envelopes for a peer. They include its own, whose sequence number it must exceed."""
        records = self._own_envelopes + self._book.select_shared()
        known = self._book.entries.get(peer_id)
        if known is not None and known.record.envelope not in records:
            records = [*records[: MAX_RECORDS - 1], known.record.envelope]
        return records

    async def _receive(self, connection: PeerConnection, stream: Stream, *, is_same_network: bool) -> Greeting | None:
        """Read a greeting, store its records and return it.

        Return None if the stream closes or the greeting is invalid, which earns a strike. The records of a banned peer
        or of another network are not stored.
        """
        quota = Quota(self._budget, connection.address, connection.peer_id)
        await stream.wait_for_bytes(LENGTH.size)
        (size,) = LENGTH.unpack(stream.consume(LENGTH.size))
        if size > MAX_GREETING_BYTES:
            connection.abort(f"the peer's greeting of {size} bytes exceeds {MAX_GREETING_BYTES}", "violation")
        await stream.wait_for_bytes(size)
        await quota.wait()
        if stream.is_closed:
            return None
        quota.charge(GREETING_SECONDS)
        try:
            greeting = msgspec.msgpack.decode(stream.consume(size), type=Greeting)
            if is_same_network and self._get_admission(connection) != "banned":
                await self._store(connection, greeting.records, quota)
        except msgspec.DecodeError, UnicodeDecodeError, ProtocolViolation:
            self._counters["greetings_invalid"] += 1
            self._report_misbehaviour(connection.peer_id, "invalid greeting")
            return None
        self._on_greeting(connection, greeting)
        return greeting

    async def _store(self, connection: PeerConnection, envelopes: list[bytes], quota: Quota) -> None:
        """Verify and store records one at a time, so that a large greeting does not delay votes."""
        sender = HostPort(connection.ip, 0)
        sender_scope = sender.scope
        known = {entry.record.envelope: entry for entry in self._book.entries.values()}
        envelopes = [envelope for envelope in envelopes if envelope not in self._own_envelopes]
        # The charge comes first, because other greetings could otherwise start on the same credit.
        quota.charge(RECORD_SECONDS * sum(envelope not in known for envelope in envelopes))
        for envelope in envelopes:
            if envelope not in known:
                await trio.lowlevel.checkpoint()
                record = verify_record(envelope)
            elif sender_scope < known[envelope].scope:
                record = known[envelope].record
            else:
                continue
            scope = sender_scope
            if not connection.is_outbound and record.peer_id not in self._book.pinned:
                scope = max(scope, self._own_scope)  # Behind a TCP proxy, a stranger seems to be local.
            if record.peer_id != self._host.peer_id:
                self._book.add(record, sender.subnet, scope)
            elif self._advertised_address and self._book.own is not None and record.sequence > self._book.own.sequence:
                # This node has signed that record with a fast clock, and has lost its book since.
                self._sign_own_record(record.sequence + 1)
