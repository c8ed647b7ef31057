"""Validate JSON-RPC calls against `specs/openrpc.json`, using only what the file says."""

import json
from typing import Any

from jsonschema import Draft7Validator

from tests.support.repository import ROOT

PATH = ROOT / "specs/openrpc.json"
DOCUMENT = json.loads(PATH.read_text())
METHODS = {method["name"]: method for method in DOCUMENT["methods"]}
_COMPONENTS = {
    "schemas": {
        name: schema | {"additionalProperties": False} if "properties" in schema else schema
        for name, schema in DOCUMENT["components"]["schemas"].items()
    }
}
"""The document lets results gain fields. These schemas do not, so that a test fails on an undocumented field."""


def validate(value: object, schema: dict[str, Any]) -> None:
    """Raise `ValidationError` unless a value matches a schema of the document."""
    Draft7Validator({"allOf": [schema], "components": _COMPONENTS}).validate(value)


def validate_params(method: str, params: object) -> None:
    """Raise `ValidationError` unless named or positional parameters match the method."""
    descriptors = METHODS[method]["params"]
    required = [descriptor["name"] for descriptor in descriptors if descriptor["required"]]
    properties = {descriptor["name"]: descriptor["schema"] for descriptor in descriptors}
    forms: list[object] = [
        {"type": "object", "properties": properties, "required": required, "additionalProperties": False}
    ]
    if METHODS[method]["paramStructure"] == "either":
        items = {"items": list(properties.values())} if properties else {}
        forms.append({"type": "array", "minItems": len(required), "maxItems": len(properties), **items})
    validate(params, {"anyOf": forms})
    validate(params, {"anyOf": METHODS[method].get("x-variants", [{}])})


def validate_response(method: str, response: dict[str, Any]) -> None:
    """Raise `ValidationError` unless a response has a result or an error that the document allows for the method."""
    if "error" not in response:
        validate(response["result"], METHODS[method]["result"]["schema"])
        return
    names = [reference["$ref"].rpartition("/")[2] for reference in METHODS[method]["errors"]]
    errors = {error["code"]: error for error in map(DOCUMENT["components"]["errors"].get, names)}
    validate(response["error"]["code"], {"enum": list(errors)})
    if "data" in response["error"]:
        validate(response["error"]["data"], errors[response["error"]["code"]].get("data", {"not": {}}))


def validate_call(method: str, params: object, response: dict[str, Any]) -> None:
    """Validate the response to a documented method and, if the node accepted them, the parameters."""
    if method not in METHODS:
        return
    validate_response(method, response)
    is_expressible = isinstance(params, dict) or METHODS[method]["paramStructure"] == "either"
    # A bulk submission also succeeds if some of its transactions are malformed.
    if "result" in response and is_expressible and "'MALFORMED'" not in str(response["result"]):
        validate_params(method, params)
