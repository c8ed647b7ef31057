"""The OpenRPC document is current and valid, and its schemas reject what the node does not send or accept."""

import json
import re
import subprocess
from contextlib import suppress
from typing import Any

import pytest
from jsonschema import Draft7Validator, ValidationError
from referencing import Registry
from referencing.jsonschema import DRAFT7

from sequencer.api import encoding, ethereum
from sequencer.api.openrpc import render_document
from sequencer.protocol.errors import DecodeError
from tests.support.openrpc import DOCUMENT, METHODS, PATH, validate, validate_params, validate_response
from tests.support.repository import ROOT
from tests.support.tools import NODE_MODULES, needs_node

SCHEMAS = DOCUMENT["components"]["schemas"]
DIGEST = "0x" + "ab" * 32


def test_published_document_is_current() -> None:
    is_current = PATH.read_text() == render_document()
    assert is_current, "run `uv run python -m sequencer.api.openrpc > specs/openrpc.json`"


@needs_node
@pytest.mark.skipif(not (NODE_MODULES / "@open-rpc/meta-schema").exists(), reason="needs `npm install`")
def test_document_matches_the_openrpc_meta_schema() -> None:
    program = "console.log(JSON.stringify(require('@open-rpc/meta-schema').openrpcDocument))"
    output = subprocess.run(["node", "-e", program], cwd=ROOT, capture_output=True, check=True, timeout=60).stdout
    dialect = json.loads((NODE_MODULES / "@json-schema-tools/meta-schema/schema.json").read_text())
    meta_schema = json.loads(output)
    del dialect["$schema"], meta_schema["$schema"]  # Both name a dialect that is equivalent to draft 7.
    resources = [(dialect["$id"].removesuffix(end), DRAFT7.create_resource(dialect)) for end in ("", "/")]
    validator = Draft7Validator(meta_schema, registry=Registry[Any]().with_resources(resources))
    validator.validate(DOCUMENT)
    assert not validator.is_valid(DOCUMENT | {"methods": [{"name": "without_params"}]})
    assert not validator.is_valid(DOCUMENT | {"components": {"schemas": {"Wrong": {"type": "bytes"}}}})


def test_references_and_components_correspond() -> None:
    references = set(re.findall(r'"#/components/(\w+)/(\w+)"', PATH.read_text()))
    components = {(kind, name) for kind, entries in DOCUMENT["components"].items() for name in entries}
    assert references == components - {("errors", "PARSE_ERROR"), ("errors", "INVALID_REQUEST")}


def test_methods_objects_and_errors_have_descriptions() -> None:
    assert all(method["description"] for method in METHODS.values())
    assert all(schema["description"] for schema in SCHEMAS.values() if "properties" in schema)
    assert all(error["message"] for error in DOCUMENT["components"]["errors"].values())
    assert "waits for finality" in METHODS["seq_sendTransaction"]["params"][1]["description"]


def test_required_parameters_precede_optional_ones() -> None:
    """OpenRPC demands this, but its meta-schema cannot express it."""
    for method in METHODS.values():
        flags = [each["required"] for each in method["params"]]
        assert flags == sorted(flags, reverse=True), method["name"]


SCALARS = {name: value for name, value in (vars(encoding) | vars(ethereum)).items() if hasattr(value, "read")}
SAMPLES = [
    *(None, True, 1.5, -1, 0, 1, 2**64 - 2, 2**64 - 1, 2**64, 2**256),
    *("", "0", "01", "-1", "7", str(2**64 - 1), "1" + "0" * 20, "a", "A", "a_1", "a b", "kv/a.b:c-d"),
    *("a" * length for length in (32, 33, 128, 129, 1_000)),
    *("0x" + digit * count for digit in "0aAg" for count in (0, 1, 2, 16, 17, 40, 62, 64, 65, 66, 128)),
]


@pytest.mark.parametrize("name", sorted(SCALARS.keys() & SCHEMAS.keys()))
def test_scalar_schema_accepts_the_same_values_as_the_node(name: str) -> None:
    accepted = []
    for sample in SAMPLES:
        with suppress(DecodeError):
            SCALARS[name].read(sample, "$")
            accepted.append(sample)
    assert accepted
    assert list(filter(Draft7Validator(SCHEMAS[name]).is_valid, SAMPLES)) == accepted


ACCOUNT = {
    "address": DIGEST,
    "height": 1,
    "fee_balance": "5",
    "sequences": [0] * 16,
    "pending_sequences": [0] * 16,
    "prices": {},
    "time_ms": 1_000,
}
STATE = {"height": 1, "resolved_height": 1, "is_resolved": True, "value": "0x01"}
NOT_FOUND = {"code": -32001, "message": "", "data": {"reason": "pruned"}}


@pytest.mark.parametrize(
    ("method", "member", "valid", "change"),
    [
        ("seq_getAccount", "result", ACCOUNT, {"fee_balance": 5}),
        ("seq_getAccount", "result", ACCOUNT, {"height": "1"}),
        ("seq_getAccount", "result", ACCOUNT, {"address": DIGEST[:-2]}),
        ("seq_getAccount", "result", ACCOUNT, {"sequences": [0]}),
        ("seq_getState", "result", STATE, {"value": "text"}),
        ("seq_sendTransaction", "result", {"id": DIGEST, "status": "held"}, {"status": "committed"}),
        ("seq_sendRawBundle", "result", {"bundleHash": DIGEST}, {"bundleHash": None}),
        ("seq_getBlock", "error", NOT_FOUND, {"code": -32003}),
        ("seq_getBlock", "error", NOT_FOUND, {"data": {"reason": "lost"}}),
        ("seq_getBlock", "error", NOT_FOUND, {"data": {}}),
    ],
)
def test_wrong_response_is_invalid(method: str, member: str, valid: dict[str, Any], change: dict[str, Any]) -> None:
    validate_response(method, {member: valid})
    with pytest.raises(ValidationError):
        validate_response(method, {member: valid | change})


@pytest.mark.parametrize(
    ("method", "valid", "invalid"),
    [
        ("seq_getBlocks", {"from": 1}, {"start": 1}),
        ("seq_getBlocks", [1, None, True], [1, True]),
        ("seq_getBlock", [], [1, True, 0]),
        ("seq_getProof", {"kind": "outcome", "id": DIGEST}, {"kind": "message", "id": DIGEST}),
        ("seq_sendTransaction", [{"item": "0x00"}], [{"item": "0x00", "payer": DIGEST}]),
        ("seq_sendRawBundle", [{"txs": ["0xAB"], "validUntil": "0x1"}], [{"txs": [], "validUntil": "0x1"}]),
    ],
)
def test_wrong_parameters_are_invalid(method: str, valid: object, invalid: object) -> None:
    validate_params(method, valid)
    with pytest.raises(ValidationError):
        validate_params(method, invalid)


def test_argument_is_a_string_text_or_an_output() -> None:
    schema = {"$ref": "#/components/schemas/OperationObject"}
    validate({"name": "set", "arguments": ["25", {"text": "7"}, {"leg": 0, "output": "out"}]}, schema)
    for argument in (25, {}, {"leg": 0}, {"text": "7", "leg": 0}):
        with pytest.raises(ValidationError):
            validate({"name": "set", "arguments": [argument]}, schema)
