"""The vectors have a negative case for every rule that a `validate` method of the specification states."""

import ast
from collections.abc import Iterator

import pytest

from sequencer.testing.conformance.vectors import read_vectors
from sequencer_spec.encoding import InvalidError
from sequencer_spec.generators.discovery import find_handlers
from tests.support.repository import ROOT

DECODERS = ("object_decoding", "node_object_decoding", "genesis", "extended_genesis", "evm_forks", "peer_message")


def list_rules() -> Iterator[str]:
    """Yield the message of each `require` in a `validate` method."""
    for path in (ROOT / "specs/sequencer_spec/types").glob("*.py"):
        for method in ast.walk(ast.parse(path.read_text())):
            if isinstance(method, ast.FunctionDef) and method.name == "validate":
                calls = (node for node in ast.walk(method) if isinstance(node, ast.Call))
                yield from (ast.literal_eval(call.args[1]) for call in calls if ast.unparse(call.func) == "require")


def test_every_rule_of_a_type_is_the_first_to_fail_in_some_case(monkeypatch: pytest.MonkeyPatch) -> None:
    failed: set[str] = set()
    handlers = find_handlers()
    monkeypatch.setattr(InvalidError, "__init__", lambda _, message: failed.add(message))
    for file in read_vectors():
        for case in file.cases if file.handler in DECODERS else ():
            if case.negative:
                handlers[file.handler].run(case.input)
    rules = set(list_rules())
    assert rules
    assert sorted(rules - failed) == [], "add a sample of the type or a case to generators/decoding.py"
