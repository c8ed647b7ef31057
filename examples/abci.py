"""Drive an ABCI 0.38 application with the entries of a data rollup, in the place of CometBFT.

Each height of the sequencer is one ABCI height, so the application's own height says where to resume. ABCI sends
length-prefixed protobuf messages over a socket. The numbers below are the fields of `tendermint/abci/types.proto`.
"""

from __future__ import annotations

import enum
import io
from typing import Any

from sequencer.sdk import LocalError, SyncClient

_VARINT = 0
_LENGTH_DELIMITED = 2
_ACCEPT = 1


class Method(enum.IntEnum):
    """The fields of `Request`. Each answer is in the field of `Response` with the next number."""

    FLUSH = 2
    INFO = 3
    INIT_CHAIN = 5
    QUERY = 6
    COMMIT = 11
    PROCESS_PROPOSAL = 17
    FINALIZE_BLOCK = 20


class Application:
    """A connection to an application. Its methods raise `LocalError` or `OSError` if the application fails."""

    def __init__(self, stream: io.BufferedIOBase) -> None:
        self._stream = stream

    def get_height(self) -> int:
        """Return the last height that the application has committed."""
        return int(self._call(Method.INFO).get(4, 0))

    def get_hash(self) -> bytes:
        """Return the application's hash after that height."""
        return bytes(self._call(Method.INFO).get(5, b""))

    def query(self, key: bytes) -> bytes | None:
        """Return the value of a key, if it has one."""
        return self._call(Method.QUERY, _encode_field(1, key)).get(7)

    def follow(self, client: SyncClient, rollup: str, publisher: bytes, last_height: int) -> None:
        """Execute the verified entries of one publisher, from the application's own height up to `last_height`."""
        height = self.get_height()
        if height >= last_height:
            return
        if height == 0:
            chain_id = _encode_field(2, rollup.encode())
            initial_height = _encode_field(6, 1)
            self._call(Method.INIT_CHAIN, chain_id + initial_height)
        for block in client.follow_data(rollup, height + 1):
            header = _encode_header(block.commitment, block.height, block.time_ms)
            accepted = b""
            for publication in block.publications:
                transactions = b"".join(_encode_field(1, entry) for entry in publication.entries)
                # An application may crash on a block that it has not accepted as a proposal.
                if publication.signer == publisher and self._accepts(accepted + transactions + header):
                    accepted += transactions
            self._call(Method.FINALIZE_BLOCK, accepted + header)
            self._call(Method.COMMIT)
            if block.height == last_height:
                return

    def _accepts(self, proposal: bytes) -> bool:
        return self._call(Method.PROCESS_PROPOSAL, proposal).get(1) == _ACCEPT

    def _call(self, method: Method, request: bytes = b"") -> dict[int, Any]:
        for message in (_encode_field(method, request), _encode_field(Method.FLUSH, b"")):
            self._stream.write(_encode_varint(len(message)) + message)
        self._stream.flush()
        response = _decode_fields(_read_delimited(self._stream))
        if method + 1 not in response:
            raise LocalError(f"the application answered {method.name} with {response}")
        _read_delimited(self._stream)  # This is the answer to FLUSH.
        return _decode_fields(response[method + 1])


def _encode_header(block_hash: bytes, height: int, time_ms: int) -> bytes:
    """Return the fields that describe the block in both `ProcessProposal` and `FinalizeBlock`."""
    seconds, milliseconds = divmod(time_ms, 1_000)
    timestamp = _encode_field(1, seconds) + _encode_field(2, milliseconds * 10**6)
    return _encode_field(4, block_hash) + _encode_field(5, height) + _encode_field(6, timestamp)


def _encode_field(number: int, value: int | bytes) -> bytes:
    if isinstance(value, int):
        return _encode_varint(number << 3 | _VARINT) + _encode_varint(value)
    return _encode_varint(number << 3 | _LENGTH_DELIMITED) + _encode_varint(len(value)) + value


def _encode_varint(number: int) -> bytes:
    rest, low_bits = divmod(number, 128)
    return bytes([128 + low_bits]) + _encode_varint(rest) if rest else bytes([low_bits])


def _decode_fields(message: bytes) -> dict[int, Any]:
    """Return the last value of each field. ABCI's responses have only integers and length-delimited fields."""
    stream = io.BytesIO(message)
    fields: dict[int, Any] = {}
    while stream.tell() < len(message):
        number, wire_type = divmod(_read_varint(stream), 8)
        fields[number] = _read_varint(stream) if wire_type == _VARINT else _read_delimited(stream)
    return fields


def _read_delimited(stream: io.BufferedIOBase) -> bytes:
    return _read_exactly(stream, _read_varint(stream))


def _read_varint(stream: io.BufferedIOBase) -> int:
    (byte,) = _read_exactly(stream, 1)
    return byte if byte < 128 else byte - 128 + 128 * _read_varint(stream)


def _read_exactly(stream: io.BufferedIOBase, size: int) -> bytes:
    data = stream.read(size)
    if len(data) < size:
        raise LocalError("the application has closed the connection")
    return data
