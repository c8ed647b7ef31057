"""The blocks that a node keeps in memory for its followers."""

from sequencer.protocol.host.peer_messages import SyncRequest
from sequencer.replica.sync.recent_chain import RecentChain
from tests.support.store import ChainBuilder, make_commitment_certificate, make_executed


def test_block_beyond_the_retention_is_left_to_the_store() -> None:
    chain = ChainBuilder()
    chain.grow(5)
    recent = RecentChain(retain_heights=3)
    recent.certificate = make_commitment_certificate(5)
    for block in chain.blocks:
        recent.on_persisted(block)
        recent.on_executed(make_executed(block))
    assert recent.load(SyncRequest(2, 32)) is None
    loaded = recent.load(SyncRequest(3, 32))
    assert loaded is not None
    assert loaded.blocks == tuple(chain.blocks[2:])
