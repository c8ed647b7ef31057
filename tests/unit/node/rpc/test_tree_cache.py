"""The cache of Merkle trees hashes a block once, and is bounded."""

import pytest

from sequencer.node.rpc import tree_cache
from tests.support.rpc_backend import InMemoryBackend, make_transfer


@pytest.mark.parametrize(("max_leaves", "kept"), [(25, 2), (1, 1)], ids=["small blocks", "blocks above the limit"])
async def test_full_cache_keeps_the_latest_trees(monkeypatch: pytest.MonkeyPatch, max_leaves: int, kept: int) -> None:
    monkeypatch.setattr(tree_cache, "MAX_LEAVES", max_leaves)
    cache = tree_cache.TreeCache()
    node = InMemoryBackend()
    for sequence in range(4):
        await node.submit_items([make_transfer(node.amended_genesis, sequence).item_bytes])
        block = node.advance().block
        assert cache.get(block) is cache.get(block)
    assert [record for record in node.records if record.block in cache] == node.records[-kept:]
