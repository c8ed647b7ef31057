"""Validate JSON-RPC results against the schemas of ethereum/execution-apis in ../shared."""

from __future__ import annotations

import tarfile
from functools import cache
from typing import Any

import yaml
from jsonschema import Draft201909Validator

from tests.support.tools import SHARED


@cache
def load_result_validators() -> dict[str, Draft201909Validator]:
    """Return a validator for the result of each method that the standard defines."""
    schemas: dict[str, Any] = {}
    methods: list[Any] = []
    with tarfile.open(SHARED / "evm" / "data" / "execution-apis-schemas.tar.xz") as archive:
        for member in archive:
            if (file := archive.extractfile(member)) is None:
                continue
            content = yaml.safe_load(file)
            if "/schemas/" in member.name:
                schemas |= content
            else:
                methods += content
    components = {"components": {"schemas": schemas}}
    return {method["name"]: Draft201909Validator(method["result"]["schema"] | components) for method in methods}
