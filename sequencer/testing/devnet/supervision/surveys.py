"""Ask all nodes of a devnet about one transaction, for the dashboard.

What a node holds and has heard concerns that node alone, so these reads also accept one that is behind the chain.
"""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from typing import Any

import trio

from sequencer.api import methods
from sequencer.api.min_height import ALLOW_STALE_QUERY
from sequencer.api.results.traces import GossipObservation
from sequencer.node.http.guard import EVM_PATH_PREFIX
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


async def find_waiting(nodes: Sequence[NodeHandle], chains: Sequence[str], params: methods.IdParams) -> dict[str, Any]:
    """Look for a transaction that some node holds, but has seen in no block.

    The result has the names of the `silent` nodes, and `waiting`, which is None if no other node holds it. Otherwise
    that has the holders as `nodes`, and either a `trace`, or one of the `chains` as `rollup` with its `transaction`.
    """

    async def look_up(node: Endpoint) -> dict[str, Any] | None:
        for chain in chains:
            with suppress(ResponseError):  # Only its own nodes serve an external chain.
                path = EVM_PATH_PREFIX + chain + ALLOW_STALE_QUERY
                transaction = await node.call("eth_getTransactionByHash", [params.id], path)
                if transaction is not None and transaction["blockNumber"] is None:
                    return {"rollup": chain, "transaction": transaction}
        trace = await node.request(methods.GET_BUNDLE_RECEIPT, params, ALLOW_STALE_QUERY)
        return {"trace": trace} if trace.status == "pending" and trace.ordered_at is None else None

    own = [node for node in nodes if not node.is_user_node]
    answers = await _ask_all(own, look_up)
    held = {name: answer for name, answer in sorted(answers.items()) if answer is not None}
    return {
        "waiting": {**held[min(held)], "nodes": list(held)} if held else None,
        "silent": [node.name for node in own if node.name not in answers],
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
