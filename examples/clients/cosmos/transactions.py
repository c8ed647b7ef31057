"""Check the encoding, the binding and the gas of Cosmos transactions before the application sees them."""

from collections.abc import Iterator
from typing import Any

from google.protobuf.message import DecodeError, Message
from google.protobuf.unknown_fields import UnknownFieldSet
from v4_proto.cosmos.tx.v1beta1.tx_pb2 import AuthInfo, TxBody, TxRaw

from sequencer.sdk.execution_server import ExecutionFailure, ExecutionLeg

_NEWER_BODY_FIELDS = {(4, 0), (5, 2)}
"""The numbers and wire types of `unordered` and `timeout_timestamp`, which version 0.53 of the SDK has added."""


def check_leg(leg: ExecutionLeg) -> Iterator[bytes | ExecutionFailure]:
    """Yield each transaction of a leg, or in its place the reason why it must not run."""
    gas_left = leg.gas
    for transaction in leg.transactions:
        try:
            memo, gas_limit = _read_memo_and_gas(transaction)
        except (DecodeError, UnicodeDecodeError) as error:
            yield ExecutionFailure(leg.index, "MALFORMED", str(error))
            continue
        if not leg.admits(memo):
            yield ExecutionFailure(leg.index, "BAD_BINDING", f"the memo must be {leg.binding or 'free of bindings'}")
        elif gas_limit == 0:
            yield ExecutionFailure(leg.index, "OUT_OF_GAS", "set a gas limit, because 0 can mean unlimited gas")
        elif gas_limit > gas_left:
            message = f"the gas limit is {gas_limit}, but the leg has {gas_left} left; declare more gas"
            yield ExecutionFailure(leg.index, "OUT_OF_GAS", message)
        else:
            gas_left -= gas_limit
            yield transaction


def _read_memo_and_gas(transaction: bytes) -> tuple[str, int]:
    envelope = _decode(TxRaw, transaction)
    body = _decode(TxBody, envelope.body_bytes)
    if not body.messages:
        raise DecodeError("the transaction has no messages")
    return body.memo, _decode(AuthInfo, envelope.auth_info_bytes).fee.gas_limit


def _decode(message_type: type[Message], data: bytes) -> Any:
    """Decode a message in its canonical encoding, or raise `DecodeError`.

    No signature covers the encoding of the envelope, and an Amino signature does not cover that of the body either.
    A stranger could therefore look for an encoding in which this decoder and the application's read different memos.
    """
    message = message_type.FromString(data)
    field_set: Any = UnknownFieldSet(message)  # Its type stub does not say that it is iterable.
    unknown_fields = {(field.field_number, field.wire_type) for field in field_set}
    if message_type is not TxBody or not unknown_fields <= _NEWER_BODY_FIELDS:
        message.DiscardUnknownFields()
    if message.SerializeToString() != data:
        raise DecodeError(f"encode the {message_type.__name__} canonically (ADR 027), and without unknown fields")
    return message
