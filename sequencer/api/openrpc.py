"""The OpenRPC document of the root endpoint, which `rpc.discover` returns.

`python -m sequencer.api.openrpc > specs/openrpc.json` regenerates the published copy.
"""

import json
import sys
from functools import cache
from typing import Any, get_args

from sequencer import __version__
from sequencer.api import methods
from sequencer.api.errors import ERROR_DATA, ErrorCode
from sequencer.api.schemas import Schema, SchemaBuilder, get_docstring

OPENRPC_VERSION = "1.3.2"
_DESCRIPTION = (
    "The JSON-RPC methods at the path `/` of a node. "
    "`specs/extensions/rpc.md` and `specs/node/eth-rpc.md` define their behaviour. "
    "A client ignores result fields that it does not know. The `data` of an error below is the schema of the `data` "
    "in a response, which may be absent."
)


@cache
def build_document() -> dict[str, Any]:
    """Return the OpenRPC document. Callers share the result and must not change it."""
    builder = SchemaBuilder()
    declared = {constant: value for constant, value in vars(methods).items() if isinstance(value, methods.Method)}
    described = [_describe_method(builder, constant, method) for constant, method in declared.items()]
    codes = {ErrorCode.PARSE_ERROR, ErrorCode.INVALID_REQUEST, *methods.COMMON_ERRORS}
    codes.update(*(method.errors for method in declared.values()))
    errors = {code.name: _describe_error(builder, code) for code in ErrorCode if code in codes}
    return {
        "openrpc": OPENRPC_VERSION,
        "info": {"title": "Shared sequencer", "description": _DESCRIPTION, "version": __version__},
        "servers": [{"name": "Local devnet", "url": "http://127.0.0.1:8600"}],
        "methods": described,
        "components": {"schemas": dict(sorted(builder.components.items())), "errors": errors},
    }


def render_document() -> str:
    """Return the contents of `specs/openrpc.json`."""
    return json.dumps(build_document(), indent=2) + "\n"


def _describe_method(builder: SchemaBuilder, constant: str, method: methods.Method[Any, Any]) -> dict[str, Any]:
    variants = [builder.describe(arg, is_result=False) for arg in get_args(method.params) or [method.params]]
    description: dict[str, Any] = {
        "name": method.name,
        "description": get_docstring(methods.__name__, constant),
        "paramStructure": "either",
        "params": _list_params([builder.resolve(variant) for variant in variants]),
        "result": {"name": "result", "schema": builder.describe(method.result, is_result=True)},
        "errors": [{"$ref": f"#/components/errors/{code.name}"} for code in (*method.errors, *methods.COMMON_ERRORS)],
    }
    if len(variants) > 1:  # Each variant has its own order of parameters, but OpenRPC allows only one.
        return description | {"paramStructure": "by-name", "x-variants": variants}
    del builder.components[method.params.__name__]
    return description


def _list_params(variants: list[Schema]) -> list[dict[str, Any]]:
    """Return a content descriptor for each field. A field is required only if every variant requires it."""
    params = []
    for name in dict.fromkeys(name for variant in variants for name in variant["properties"]):
        forms = [variant["properties"][name] for variant in variants if name in variant["properties"]]
        distinct = [form for index, form in enumerate(forms) if form not in forms[:index]]
        schema = dict(distinct[0]) if len(distinct) == 1 else {"anyOf": distinct}
        description = {"description": schema.pop("description")} if "description" in schema else {}
        is_required = all(name in variant.get("required", ()) for variant in variants)
        params.append({"name": name, **description, "required": is_required, "schema": schema})
    return params


def _describe_error(builder: SchemaBuilder, code: ErrorCode) -> dict[str, Any]:
    error = {"code": code.value, "message": get_docstring(ErrorCode.__module__, f"ErrorCode.{code.name}")}
    if code in ERROR_DATA:
        return error | {"data": builder.describe(ERROR_DATA[code], is_result=True)}
    return error


if __name__ == "__main__":
    sys.stdout.write(render_document())
