"""Checks the tables of `specs/extensions/rpc.md` against the code, and runs its examples and its standalone client."""

import json
import re
import subprocess
import sys
from dataclasses import fields
from pathlib import Path
from typing import Any

import pytest
import trio

from sequencer.api.encoding import from_json, to_json
from sequencer.api.errors import ErrorCode
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.methods import HANDLERS
from tests.integration.rpc.conftest import RunningServer
from tests.support.openrpc import METHODS, validate_params, validate_response
from tests.support.rpc_backend import make_transfer
from tests.unit.specs.markdown import get_section, read_document, read_fenced, read_tables, split_sections, strip_code

DOCUMENT = read_document("specs/extensions/rpc.md")
EXPECTED_ERRORS = {
    "seq_getRollupState": -32001,
    "seq_getClientBlocks": -32001,
    "seq_queryClient": -32602,
    "seq_sendTransaction": -32003,
    "seq_sendBundle": -32003,
    "seq_subscribe": -32004,
    "seq_bridgeStatus": -32004,
    "seq_getClaims": -32001,
    "seq_getSolvency": -32001,
    "seq_getUnprovenSteps": -32602,
    "seq_getProvenBalances": -32602,
}
"""Methods whose example shows an error on purpose."""


def get_examples() -> dict[str, Any]:
    """Return the request of each method's curl example, by method name."""
    examples = {}
    for section in split_sections(DOCUMENT):
        if section.level == 3 and section.title in HANDLERS:
            (body,) = re.findall(r"-d '(.*)'$", "\n".join(section.lines), re.MULTILINE)
            examples[section.title] = json.loads(body)
    return examples


def test_every_method_has_a_section_with_an_example() -> None:
    examples = get_examples()
    assert examples.keys() == HANDLERS.keys()
    assert all(request["method"] == name for name, request in examples.items())


def test_openrpc_document_has_every_method_of_the_root_endpoint() -> None:
    table = read_tables(get_section(read_document("specs/node/eth-rpc.md"), "Bundles"))[0]
    assert METHODS.keys() == HANDLERS.keys() | {strip_code(row[0]) for row in table}


def test_example_of_the_object_form_matches_the_openrpc_document() -> None:
    (text,) = [block for block in read_fenced(DOCUMENT, "json") if '"legs"' in block]
    text = text.replace('["0x…"]', f'["0x{"00" * 64}"]').replace("…", "00" * 32)
    validate_params("seq_sendTransaction", {"transaction": json.loads(text)})


def test_example_of_an_error_matches_the_openrpc_document() -> None:
    (text,) = [block for block in read_fenced(DOCUMENT, "json") if '"error"' in block]
    validate_response("seq_sendTransaction", json.loads(text))


def test_documented_error_codes_match_the_enum() -> None:
    (table,) = read_tables(get_section(DOCUMENT, "Errors"))
    assert {strip_code(row[1]): int(row[0]) for row in table} == {code.name: int(code) for code in ErrorCode}


def test_documented_limits_match_the_defaults() -> None:
    (table,) = read_tables(get_section(DOCUMENT, "Limits"))
    listed = {strip_code(row[0]): float(row[1]) for row in table}
    defaults = RpcLimits()
    known = {field.name: float(getattr(defaults, field.name)) for field in fields(defaults)}
    assert listed == known


@pytest.mark.parametrize("method", sorted(HANDLERS))
async def test_example_returns_the_documented_error_or_the_declared_result_type(
    server: RunningServer, method: str
) -> None:
    await server.node.submit_items((make_transfer(server.node.amended_genesis, 0).item_bytes,))
    server.node.advance()
    validate_params(method, get_examples()[method].get("params", []))
    response = (await server.post(json.dumps(get_examples()[method]).encode())).json()
    assert response.get("error", {}).get("code") == EXPECTED_ERRORS.get(method)
    validate_response(method, response)
    if "result" in response:
        assert to_json(from_json(response["result"], HANDLERS[method].method.result)) == response["result"]


async def test_standalone_client_verifies_that_its_transaction_is_final(
    server: RunningServer, nursery: trio.Nursery, tmp_path: Path
) -> None:
    (program,) = read_fenced(DOCUMENT, "python client")
    path = tmp_path / "client.py"
    path.write_text(program)
    assert "sequencer" not in program

    async def execute() -> None:
        server.node.advance()
        while not server.node.pending:
            await trio.lowlevel.checkpoint()
        server.node.advance(is_certified=False)
        server.node.advance()

    nursery.start_soon(execute)
    with trio.fail_after(30):
        done = await trio.run_process(
            [sys.executable, str(path), server.url], capture_stdout=True, stderr=subprocess.STDOUT, check=False
        )
    assert done.returncode == 0, done.stdout.decode()
    assert "final at height 2 COMMIT" in done.stdout.decode()
