"""`Client.follow_data` against real RPC servers, of which some are faulty or have pruned blocks."""

from collections.abc import Callable
from contextlib import aclosing
from dataclasses import replace

import pytest
import trio

from sequencer.node.http.config import RpcConfig
from sequencer.node.rpc.block_feed import make_block_message
from sequencer.node.rpc.server import serve_rpc
from sequencer.node.runtime.recent_blocks import BlockRecord
from sequencer.protocol.crypto.signatures import verify_ed25519
from sequencer.protocol.errors import LocalError, VerificationError
from sequencer.protocol.items.outcome import Status
from sequencer.protocol.light import LightClient
from sequencer.protocol.results.executed import Decision
from sequencer.sdk import Client
from sequencer.sdk.errors import ResponseError
from sequencer.sdk.verification.finality import FinalityVerifier
from tests.support.core.data_rollups import DATA_GENESIS, FEED, NEWS, DataHarness, data_leg
from tests.support.core.external_rollups import DELTA, Item, negative_verdict, write_leg, yes_verdict
from tests.support.rpc_backend import InMemoryBackend, make_genesis

GENESIS = replace(DATA_GENESIS, validators=make_genesis().validators)
STREAM = {1: [b"first"], 2: [], 3: [b"late", b"genuine"], 4: [b"last"]}


def make_node() -> InMemoryBackend:
    """Return a node with `STREAM`. Two bundles are ordered at height 1, and one commits and one aborts at height 3."""
    node, chain = InMemoryBackend(GENESIS), DataHarness(GENESIS)
    late, aborted = (chain.bundle(data_leg(key.encode()), write_leg(DELTA, key)) for key in ("late", "aborted"))
    blocks: list[list[Item]] = [
        [late, aborted, chain.bundle(data_leg(b"first"))],
        [late, chain.bundle(data_leg(b"other", rollup=NEWS))],
        [negative_verdict(aborted), yes_verdict(late), chain.bundle(data_leg(b"genuine"))],
        [chain.bundle(data_leg(b"last"))],
    ]
    for height, items in enumerate(blocks, 1):
        node.pending = [chain.make_item(item) for item in items]
        node.advance(is_certified=height != 3)
    return node


async def read(nursery: trio.Nursery, start: int, *nodes: InMemoryBackend) -> list[tuple[int, list[bytes]]]:
    urls = [f"http://127.0.0.1:{await nursery.start(serve_rpc, node, RpcConfig())}" for node in nodes]
    async with Client(urls, GENESIS) as client, aclosing(client.follow_data("feed", start)) as stream:
        blocks = [await anext(stream) for _ in range(start, len(STREAM) + 1)]
    return [(block.height, [entry for each in block.publications for entry in each.entries]) for block in blocks]


def forge_decisions(change: Callable[[tuple[Decision, ...]], tuple[Decision, ...]]) -> InMemoryBackend:
    node = make_node()
    block = node.records[2].block
    node.records[2] = BlockRecord(replace(block, decisions=change(block.decisions)), None)
    return node


def forge_content() -> InMemoryBackend:
    node = make_node()
    node.items[2] = tuple(item.replace(b"genuine", b"altered") for item in node.items[2])
    return node


FAULTY_NODES: dict[str, Callable[[], InMemoryBackend]] = {
    "omits": lambda: forge_decisions(lambda decisions: decisions[::2]),
    "claims absence": lambda: forge_decisions(lambda decisions: ()),
    "reorders": lambda: forge_decisions(lambda decisions: decisions[::-1]),
    "injects": lambda: forge_decisions(lambda decisions: decisions + decisions[-1:]),
    "hides an abort": lambda: forge_decisions(lambda each: (replace(each[0], status=Status.COMMIT), *each[1:])),
    "alters": forge_content,
}


@pytest.mark.parametrize("start", STREAM)
async def test_A23_stream_is_the_same_from_every_starting_height(nursery: trio.Nursery, start: int) -> None:
    assert await read(nursery, start, make_node()) == list(STREAM.items())[start - 1 :]


@pytest.mark.parametrize("fault", FAULTY_NODES)
async def test_A23_faulty_node_is_detected_and_replaced(nursery: trio.Nursery, fault: str) -> None:
    faulty = FAULTY_NODES[fault]()
    with pytest.raises(VerificationError) as caught:
        await read(nursery, 1, faulty)
    assert caught.value.check == "data.bundles"
    assert await read(nursery, 1, faulty, make_node()) == list(STREAM.items())


def test_A23_block_without_a_data_proof_is_rejected() -> None:
    with pytest.raises(VerificationError) as caught:
        FinalityVerifier(LightClient(GENESIS, verify_ed25519), 1, FEED).add(
            make_block_message(make_node().records[0], FEED)
        )
    assert caught.value.check == "data"


async def test_A23_decision_on_a_pruned_bundle_is_an_error_rather_than_a_gap(nursery: trio.Nursery) -> None:
    pruned = make_node()
    pruned.oldest_height = 2
    with pytest.raises(ResponseError) as caught:
        await read(nursery, 2, pruned)
    assert (caught.value.data["reason"], caught.value.data["oldest_height"]) == ("pruned", 4)
    assert await read(nursery, 4, pruned) == [(4, [b"last"])]
    assert await read(nursery, 2, pruned, make_node()) == list(STREAM.items())[1:]


async def test_following_an_executed_rollup_is_an_error() -> None:
    async with Client("http://127.0.0.1:1", GENESIS) as client:
        with pytest.raises(LocalError, match="feed, news"):
            client.follow_data("alpha", 1)
