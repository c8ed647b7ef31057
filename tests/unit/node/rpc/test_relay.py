"""A node that relays to the executors of an external rollup (A39)."""

import json
import math
from unittest.mock import AsyncMock, Mock

import pytest
import trio
import trio.testing
from msgspec import Raw

from sequencer.api.errors import ErrorCode, RpcError
from sequencer.node.http.cpu_budget import CURRENT_METER
from sequencer.node.http.jsonrpc import JsonRpc
from sequencer.node.http.limits import RpcLimits
from sequencer.node.rpc.backend import UnavailableError
from sequencer.node.rpc.eth.sources.relay import (
    GET_RECEIPT,
    MAX_HELD_CALLS,
    MAX_PARSED_ELEMENTS,
    RelaySource,
    SeenHeight,
    parse_response,
)
from sequencer.sdk.connection.routing import Router
from sequencer.sdk.connection.transport import Endpoint
from sequencer.sdk.errors import ResponseError, UnreachableError
from tests.support.core.executors import GAMMA
from tests.support.core.geth_rollup import GENESIS


async def test_A39_base_fee_is_that_of_the_next_block_while_the_fee_history_lacks_an_open_block() -> None:
    answers = {"eth_baseFee": hex(49), "eth_feeHistory": {"baseFeePerGas": [hex(64), hex(56)]}}
    router = Mock(call=AsyncMock(side_effect=lambda method, params, path, rollup: answers[method]))
    source = RelaySource(GENESIS.get_rollup(GAMMA), router, Mock(), GENESIS.hash, SeenHeight(0, lambda: 0))
    assert await source.get_base_fee() == 49


async def test_one_address_cannot_take_all_held_calls(nursery: trio.Nursery) -> None:
    answered: list[str] = []

    async def hold(method: str, params: list[object], path: str, rollup: str) -> None:
        if len(params) > 1:
            await trio.Event().wait()

    async def wait(client: str) -> None:
        CURRENT_METER.set(Mock(client=client))
        await source.call_held(GET_RECEIPT, bytes(32), 5_000)
        answered.append(client)

    source = RelaySource(GENESIS.get_rollup(GAMMA), Mock(call=hold), Mock(), GENESIS.hash, SeenHeight(0, lambda: 0))
    for client in [*["attacker"] * MAX_HELD_CALLS, "user"]:
        nursery.start_soon(wait, client)
        await trio.testing.wait_all_tasks_blocked()
    assert answered == ["attacker"]


async def test_router_keeps_no_route_for_a_rollup_that_an_executor_invents(monkeypatch: pytest.MonkeyPatch) -> None:
    error = ResponseError(ErrorCode.NOT_EXECUTED, "not executed", {"rollup": "invented"})
    monkeypatch.setattr(Endpoint, "call", AsyncMock(side_effect=error))
    async with Router(["http://first", "http://second"]) as router:
        with pytest.raises(ResponseError):
            await router.call("eth_blockNumber", [], rollup="gamma")
        assert "invented" not in router._routes


def test_response_with_too_many_elements_is_not_parsed() -> None:
    large = b"[" + b"0," * MAX_PARSED_ELEMENTS + b"0]"
    assert parse_response(b'{"id":1,"result":[0]}') == {"id": 1, "result": [0]}
    assert parse_response(b'{"id":1,"result":%b}' % large) == {"id": 1, "result": Raw(large)}
    with pytest.raises(ValueError, match="result"):
        parse_response(b'{"id":1,"error":%b}' % large)


@pytest.mark.parametrize("number", [b"NaN", b"-Infinity", b"1e999"])
def test_response_with_a_number_that_is_not_finite_is_refused(number: bytes) -> None:
    with pytest.raises(ValueError, match=r"malformed|out of range"):
        parse_response(b'{"id":1,"result":[%b]}' % number)


@pytest.mark.parametrize("answer", [math.nan, Raw(b'"\xff"'), RpcError(ErrorCode.SERVER_ERROR, "", {"gas": math.nan})])
async def test_answer_that_cannot_be_encoded_becomes_an_error_response(answer: object) -> None:
    request = b'{"jsonrpc":"2.0","id":1,"method":"eth_call"}'
    response = await JsonRpc(RpcLimits(), Mock()).respond(request, AsyncMock(side_effect=[answer]), Mock())
    assert json.loads(response or "")["error"]["code"] == ErrorCode.INTERNAL_ERROR


@pytest.mark.parametrize("first", [UnreachableError("lost"), ResponseError(ErrorCode.UNAVAILABLE, "timed out", {})])
@pytest.mark.parametrize("code", [ErrorCode.SERVER_ERROR, ErrorCode.LIMIT_EXCEEDED, ErrorCode.METHOD_NOT_FOUND])
async def test_refusal_by_a_second_gateway_does_not_hide_an_attempt_that_may_have_worked(
    first: Exception, code: ErrorCode, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Router, "_survey", AsyncMock())
    monkeypatch.setattr(Endpoint, "call", AsyncMock(side_effect=[first, ResponseError(code, "refused", {})]))
    async with Router(["http://first", "http://second"], rejections_to_believe=1) as router:
        source = RelaySource(GENESIS.get_rollup(GAMMA), router, Mock(), GENESIS.hash, SeenHeight(0, lambda: 0))
        with pytest.raises(UnavailableError):
            await source.call("eth_sendRawTransaction", ["0x"])


def test_false_height_of_an_executor_counts_only_a_little_above_that_of_the_relay() -> None:
    seen = SeenHeight(0, get_own_height=lambda: 100)
    seen.on_headers([(b"sequencer-height", b"101")])
    assert seen.height == 101
    seen.on_headers([(b"sequencer-height", b"9" * 20)])
    assert seen.height == 132
