"""Checks of the HTTP and JSON-RPC layers, which mostly send invalid requests."""

import json
from functools import partial

from sequencer.testing.conformance.results import require_equal
from sequencer.testing.conformance.rpc.client import CheckingClient, RpcCheck, require_fields
from sequencer.testing.conformance.vectors import Json

PARSE_ERROR = -32700
INVALID_REQUEST = -32600
METHOD_NOT_FOUND = -32601
INVALID_PARAMS = -32602


def _format_call(method: str = "seq_status", parameters: str = "{}") -> str:
    return f'{{"jsonrpc":"2.0","id":1,"method":"{method}","params":{parameters}}}'


def _check_status(
    client: CheckingClient, status: int, path: str = "/", method: str = "POST", headers: dict[str, str] | None = None
) -> None:
    actual, response = client.send(_format_call() if method == "POST" else "", path, headers, method)
    require_equal("HTTP status", status, actual)
    require_fields("response", {"id": None, "error": {"code": INVALID_REQUEST}}, response)


def _check_code(client: CheckingClient, body: str, code: int) -> None:
    status, response = client.send(body)
    require_equal("HTTP status", 200, status)
    require_fields("response", {"jsonrpc": "2.0", "error": {"code": code}}, response)


def _check_large_body(client: CheckingClient) -> None:
    require_equal("HTTP status", 413, client.send(_format_call() + " " * (1 << 20))[0])


def _check_batch(client: CheckingClient) -> None:
    calls: Json = [{"id": "a", "method": "seq_rollups"}, {"method": "seq_rollups"}, {"id": 7, "method": "seq_unknown"}]
    _, responses = client.send(json.dumps([{"jsonrpc": "2.0", **call} for call in calls]))
    require_fields("responses", [{"id": "a"}, {"id": 7, "error": {"code": METHOD_NOT_FOUND}}], responses)
    require_equal("response to a notification", [204, None], [*client.send('{"jsonrpc":"2.0","method":"seq_status"}')])


_STATUSES = (
    ("Another content type gets status 415", "rpc#http.1", 415, {"content-type": "text/plain"}),
    ("A foreign Host gets status 403", "rpc#http.2", 403, {"host": "conformance.invalid"}),
    ("A foreign Origin gets status 403", "rpc#http.3", 403, {"origin": "https://conformance.invalid"}),
)
_CODES = (
    ("Truncated JSON is a parse error", "rpc#errors", _format_call()[:-1], PARSE_ERROR),
    ("A call without a version is invalid", "rpc#errors", '{"id":1,"method":"seq_status"}', INVALID_REQUEST),
    ("An empty batch is invalid", "rpc#http", "[]", INVALID_REQUEST),
    ("An unknown method is not found", "rpc#errors", _format_call("seq_unknown"), METHOD_NOT_FOUND),
    ("Deep nesting is a parse error", "rpc#limits.1", _format_call(parameters="[" * 33 + "]" * 33), PARSE_ERROR),
    ("Too many commas are a parse error", "rpc#limits.2", _format_call(parameters=str([0] * 20_001)), PARSE_ERROR),
    ("An unknown parameter is invalid", "rpc#json.2", _format_call(parameters='{"other":1}'), INVALID_PARAMS),
    (
        "A duplicate key is a parse error",
        "rpc#json.2",
        _format_call("seq_getBlocks", '{"from":1,"from":1}'),
        PARSE_ERROR,
    ),
    ("NaN is a parse error", "rpc#json.2", _format_call("seq_getBlock", "[NaN]"), PARSE_ERROR),
    ("A height in a string is invalid", "rpc#json.2", _format_call("seq_getBlock", '["1"]'), INVALID_PARAMS),
    ("Upper-case hex is invalid", "rpc#json.2", _format_call("seq_getAccount", f'["0x{"AB" * 32}"]'), INVALID_PARAMS),
)
CHECKS = (
    *(
        RpcCheck(name, rules, partial(_check_status, status=status, headers=headers))
        for name, rules, status, headers in _STATUSES
    ),
    RpcCheck("An unknown route gets status 404", "rpc#http", partial(_check_status, status=404, path="/conformance")),
    RpcCheck("A wrong HTTP method gets status 405", "rpc#http", partial(_check_status, status=405, method="PUT")),
    RpcCheck("A body above 1 MiB gets status 413", "rpc#http", _check_large_body),
    RpcCheck("A batch is answered in order, and a notification is not answered", "rpc#http", _check_batch),
    *(RpcCheck(name, rules, partial(_check_code, body=body, code=code)) for name, rules, body, code in _CODES),
)
