"""Record parsing and message reassembly."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2p.errors import ProtocolViolation
from p2p.framing import (
    HEADER_BYTES,
    MAX_BODY_BYTES,
    MessageAssembler,
    RecordReader,
    RecordType,
    decode_acknowledgement,
    encode_acknowledgement,
    encode_record,
    split_message,
)
from p2p.protocols import MAX_RECORD_BYTES


def read_messages(chunks: list[bytes], max_message_bytes: int = 1 << 20) -> list[bytes]:
    reader, assembler, messages = RecordReader(), MessageAssembler(max_message_bytes), []
    for chunk in chunks:
        for kind, body in reader.feed(chunk):
            if kind in (RecordType.PIECE, RecordType.LAST):
                message = assembler.add(kind, body)
                if message is not None:
                    messages.append(message)
    return messages


def chunked(data: bytes, size: int) -> list[bytes]:
    return [data[start : start + size] for start in range(0, len(data), size)]


@given(st.lists(st.binary(max_size=300), max_size=8), st.integers(1, 40))
def test_messages_are_reassembled_regardless_of_read_boundaries(messages: list[bytes], size: int) -> None:
    stream = b"".join(record for message in messages for record in split_message(message))
    assert read_messages(chunked(stream, size)) == messages


@pytest.mark.parametrize("length", [0, 1, MAX_BODY_BYTES, MAX_BODY_BYTES + 1, 3 * MAX_BODY_BYTES])
def test_message_is_split_into_records_within_the_size_limit(length: int) -> None:
    payload = bytes(range(256)) * (length // 256 + 1)
    records = split_message(payload[:length])
    assert all(len(record) <= MAX_RECORD_BYTES for record in records)
    assert read_messages(list(records)) == [payload[:length]]


def test_control_records_may_be_interleaved_with_fragments() -> None:
    first, last = split_message(b"x" * (MAX_BODY_BYTES + 10))
    stream = [first, encode_record(RecordType.HEARTBEAT), encode_acknowledgement(7), last]
    assert read_messages(stream) == [b"x" * (MAX_BODY_BYTES + 10)]


def test_acknowledgement_round_trips() -> None:
    [(kind, body)] = RecordReader().feed(encode_acknowledgement(2**63 + 5))
    assert (kind, decode_acknowledgement(body)) == (RecordType.ACKNOWLEDGE, 2**63 + 5)


@pytest.mark.parametrize(
    "header",
    [
        b"\x04\x00\x00\x00",  # an unknown kind
        b"\xff\xff\xff\xff",
        b"\x00\x00\x00\x01",  # a heartbeat with a body
        b"\x01\x00\x00\x07",  # a short acknowledgement
        b"\x02\x00\x00\x00",  # an empty piece
        b"\x03" + (MAX_BODY_BYTES + 1).to_bytes(3, "big"),
    ],
)
def test_invalid_header_is_rejected_before_the_body_arrives(header: bytes) -> None:
    with pytest.raises(ProtocolViolation, match="record"):
        RecordReader().feed(header)


def test_record_of_maximum_size_is_accepted() -> None:
    record = encode_record(RecordType.LAST, bytes(MAX_BODY_BYTES))
    assert [len(body) for _, body in RecordReader().feed(record)] == [MAX_BODY_BYTES]


def test_oversized_message_is_rejected_before_its_last_fragment() -> None:
    assembler = MessageAssembler(100)
    assembler.add(RecordType.PIECE, bytes(60))
    with pytest.raises(ProtocolViolation, match="message"):
        assembler.add(RecordType.PIECE, bytes(41))


def test_reader_reports_an_incomplete_record() -> None:
    reader = RecordReader()
    reader.feed(encode_record(RecordType.LAST, b"abc")[: HEADER_BYTES + 1])
    assert reader.is_partial
    reader.feed(b"bc")
    assert not reader.is_partial
