"""Ask all nodes of a devnet the same question, for the dashboard.

What a node holds and has heard concerns that node alone, so these reads also accept one that is behind the chain.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any

import trio

from sequencer.api import methods
from sequencer.api.errors import ErrorCode
from sequencer.api.min_height import ALLOW_STALE_QUERY
from sequencer.api.results.traces import GossipObservation
from sequencer.node.http.jsonrpc import Params
from sequencer.protocol.errors import SequencerError
from sequencer.sdk.connection.transport import Endpoint
from sequencer.sdk.errors import ResponseError
from sequencer.testing.devnet.process import NodeHandle
from sequencer.testing.devnet.tool_calls import mark_url

NODE_TIMEOUT_SECONDS = 5.0


async def collect_gossip(nodes: Sequence[NodeHandle], params: methods.IdParams) -> list[GossipObservation]:
    """Return what the nodes that answer have observed of a bundle's gossip, starting with its publication."""
    traces = await _ask_all(nodes, lambda node: node.request(methods.GET_BUNDLE_RECEIPT, params, ALLOW_STALE_QUERY))
    observations = [seen for trace in traces.values() for seen in trace.gossip]
    return sorted(observations, key=lambda seen: (seen.action != "published", seen.time_ms, seen.node))


async def survey(nodes: Sequence[NodeHandle], method: str, params: Params, path: str) -> dict[str, Any]:
    """Make one read at every node, and return the `answers` by name, and the names of the `silent` nodes.

    The answer of a node that lacks the requested object is None. A node that reports any other error counts as silent,
    and so does a user's own node, which need not serve RPC.
    """

    async def read(node: Endpoint) -> object:
        try:
            return await node.call(method, params, path + ALLOW_STALE_QUERY)
        except ResponseError as error:
            if error.code != ErrorCode.NOT_FOUND:
                raise
            return None

    answers = await _ask_all([node for node in nodes if not node.is_user_node], read)
    return {
        "answers": {node.name: answers[node.name] for node in nodes if node.name in answers},
        "silent": [node.name for node in nodes if node.name not in answers],
    }


async def _ask_all[T](nodes: Sequence[NodeHandle], ask: Callable[[Endpoint], Awaitable[T]]) -> dict[str, T]:
    """Return the answers of the running nodes that give one in time, by name."""
    answers: dict[str, T] = {}

    async def ask_one(node: NodeHandle) -> None:
        with suppress(SequencerError), trio.move_on_after(NODE_TIMEOUT_SECONDS):
            async with Endpoint(mark_url(node.rpc)) as endpoint:
                answers[node.name] = await ask(endpoint)

    async with trio.open_nursery() as nursery:
        for node in nodes:
            if node.state == "running":
                nursery.start_soon(ask_one, node)
    return answers
