"""The names of journals stay as 0.9.0 has computed them, also after a type has gained a field."""

from hashlib import sha256

from msgspec import defstruct, structs

from sequencer.protocol.items import bundle as types
from sequencer.sdk.sending.stable_names import encode_stably, name_bundle

CONDITIONS = (
    types.Equals("a", None),
    types.AtLeast("a", 1),
    types.InRange("a", 1, 2),
    types.NonceIs(bytes(32), 3),
    types.HeightWindow(4, 5),
    types.TimeWindow(6, 7),
)
OPERATION = types.Operation("call", (1, "text", b"bytes", types.OutputReference(0, "out")))
LEG = types.Leg(1, bytes(32), CONDITIONS, (OPERATION,), (("a", types.AccessMode.WRITE),), (b"entry",))
BUNDLE = types.Bundle(bytes(32), bytes(32), 1, 2, 3, 4, (bytes(32),), (LEG,), True, False, 100)


def add_field(value, flag):
    later = defstruct(type(value).__name__, [("flag", bool, False)], bases=(type(value),))
    return later(*structs.astuple(value), flag)


def test_names_are_those_of_the_encoding_and_the_id_in_protocol_version_23():
    assert (
        sha256(encode_stably(BUNDLE)).hexdigest() == "33e2fcee5db369270cfee9ddc71aaa1191f4f70e4cda5d38d5ebaa23906066f1"
    )
    assert name_bundle(BUNDLE) == "1cb5ed25f47a452f99d26eaa494759e75126106e19b5275615c6fd8f8a4fba66"


def test_new_field_changes_a_name_only_if_it_is_set():
    for name in (encode_stably, name_bundle):
        for flag in (False, True):
            assert (name(add_field(BUNDLE, flag)) != name(BUNDLE)) == flag
            assert (name(structs.replace(BUNDLE, legs=(add_field(LEG, flag),))) != name(BUNDLE)) == flag
