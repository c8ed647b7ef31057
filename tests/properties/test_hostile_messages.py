"""Fuzz tests showing that any bytes from a peer either raise `DecodeError` or are handled safely by a replica."""

from collections.abc import Iterator
from functools import cache

import msgpack
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from sequencer.protocol.codec import decode_untyped
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.host.effects import RaiseAlarm
from sequencer.protocol.host.events import MessageReceived, PeerConnected
from sequencer.protocol.host.peer_messages import (
    EvidenceMessage,
    PeerMessage,
    StreamKind,
    decode_message,
    encode_message,
    get_stream,
    peek_message_type,
)
from sequencer.protocol.private_keys import PrivateKeys
from sequencer.replica.config import ReplicaConfig
from sequencer.replica.replica import Replica
from tests.support.core.committee import VERIFY, SigningCommittee, at, make_signer, name_digest
from tests.unit.protocol.chain.test_evidence import NOTARIZE, make_equivocation, make_invalid_proposal, sign_digest
from tests.unit.protocol.host.test_peer_messages import MESSAGES

VALIDATORS = SigningCommittee()
HOSTILE: tuple[object, ...] = (
    None,
    True,
    -1,
    0,
    1,
    2**16,
    2**63,
    2**64 - 1,
    0.5,
    float("nan"),
    "",
    "text",
    b"",
    b"\x00" * 16,
    b"\xff" * 16,
    b"\x01" * 31,
    b"\x01" * 32,
    b"\x01" * 64,
    b"\x01" * 65,
    b"\x01" * 2_000,
    (),
    ((),),
    (0,) * 200,
    {},
    {1: 2},
    msgpack.ExtType(5, b"ext"),
    msgpack.Timestamp(1),
)
"""The values that are substituted for each field."""
SAMPLES: dict[str, PeerMessage] = {
    type(message).__name__: message
    for message in (
        *MESSAGES,
        sign_digest(NOTARIZE, name_digest("block")),
        EvidenceMessage(make_equivocation()),
        EvidenceMessage(make_invalid_proposal()),
    )
}
"""One well-formed message of each type."""


def iterate_paths(value: object, prefix: tuple[int, ...] = ()) -> Iterator[tuple[int, ...]]:
    """Yield the path of every element of nested tuples."""
    if isinstance(value, tuple):
        for index, element in enumerate(value):
            yield (*prefix, index)
            yield from iterate_paths(element, (*prefix, index))


def put(value: object, path: tuple[int, ...], element: object) -> object:
    """Return nested tuples with the element at `path` replaced."""
    if not path:
        return element
    assert isinstance(value, tuple)
    inner = put(value[path[0]], path[1:], element)
    return (*value[: path[0]], inner, *value[path[0] + 1 :])


@cache
def make_replica() -> Replica:
    """Return one running validator, which all tests share."""
    replica = Replica(ReplicaConfig(VALIDATORS.genesis, (PrivateKeys(make_signer(0)),), VERIFY))
    replica.start(at(0))
    for peer in range(1, VALIDATORS.committee.size):
        replica.handle(PeerConnected(peer), at(0))
    return replica


def receive(data: bytes, stream: StreamKind) -> None:
    """Decode and handle bytes as a node does. Fail on a second encoding, an unexpected exception or an alarm."""
    try:
        message = decode_message(data, stream)
    except DecodeError:
        return
    assert encode_message(message) == data, "two encodings of one message"
    effects = make_replica().handle(MessageReceived(1, message), at(10))
    assert not any(isinstance(effect, RaiseAlarm) for effect in effects)


def test_every_message_type_has_a_sample() -> None:
    assert {number for number in range(1, 64) if peek_message_type(bytes((0x92, number)))} == {
        encode_message(message)[1] for message in SAMPLES.values()
    }


@pytest.mark.parametrize("name", sorted(SAMPLES))
def test_G4_message_with_any_field_replaced_is_rejected_or_harmless(name: str) -> None:
    message = SAMPLES[name]
    value = decode_untyped(encode_message(message), "sample")
    for path in iterate_paths(value):
        for element in HOSTILE:
            receive(msgpack.packb(put(value, path, element), use_bin_type=True), get_stream(message))
    assert make_replica().get_statistics().finalized_height == 0


@pytest.mark.parametrize("name", sorted(SAMPLES))
def test_G4_message_with_a_missing_or_repeated_field_is_rejected_or_harmless(name: str) -> None:
    message = SAMPLES[name]
    value = decode_untyped(encode_message(message), "sample")
    for path in iterate_paths(value):
        inner = value
        for index in path[:-1]:
            assert isinstance(inner, tuple)
            inner = inner[index]
        assert isinstance(inner, tuple)
        for changed in (inner[: path[-1]] + inner[path[-1] + 1 :], (*inner, inner[path[-1]])):
            data = msgpack.packb(put(value, path[:-1], changed), use_bin_type=True)
            receive(data, get_stream(message))


@settings(max_examples=300)
@given(st.binary(max_size=400), st.sampled_from(StreamKind))
def test_G4_arbitrary_bytes_are_rejected_or_harmless(data: bytes, stream: StreamKind) -> None:
    receive(data, stream)


@settings(max_examples=300)
@given(st.sampled_from(sorted(SAMPLES)), st.data())
def test_G4_spliced_messages_are_rejected_or_harmless(name: str, data: st.DataObject) -> None:
    whole = encode_message(SAMPLES[name])
    other = encode_message(SAMPLES[data.draw(st.sampled_from(sorted(SAMPLES)))])
    first, last = sorted((data.draw(st.integers(0, len(whole))), data.draw(st.integers(0, len(whole)))))
    low, high = sorted((data.draw(st.integers(0, len(other))), data.draw(st.integers(0, len(other)))))
    receive(whole[:first] + other[low:high] + whole[last:], get_stream(SAMPLES[name]))


@pytest.mark.release
def test_fuzzing_detects_a_decoder_that_leaks_another_exception(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sequencer.protocol.codec.translate_error", lambda error, *_: RuntimeError(error))
    with pytest.raises(RuntimeError):
        test_G4_message_with_any_field_replaced_is_rejected_or_harmless("SyncRequest")
