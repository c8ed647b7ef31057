"""Searches of the newest blocks in memory."""

from dataclasses import replace

from sequencer.node.runtime.recent_blocks import MAX_SEARCHED_TRANSACTIONS, RecentBlocks
from sequencer.protocol.ethereum.block import EvmBlock, Header, IncludedTransaction
from tests.support.store import ChainBuilder, make_executed


def seal(parent: bytes, number: int, timestamp: int = 0) -> EvmBlock:
    return EvmBlock(1, Header(parent, number=number, timestamp=timestamp).to_bytes(), ())


def test_walk_includes_the_head_however_large_it_is() -> None:
    transaction = IncludedTransaction(b"raw", bytes(20), bytes(32), True, 21_000, (), b"")
    head = EvmBlock(1, Header(number=1).to_bytes(), (transaction,) * (MAX_SEARCHED_TRANSACTIONS + 1))
    recent = RecentBlocks()
    recent.add_block(replace(make_executed(ChainBuilder().grow()[0]), evm_blocks=(head,)))
    assert list(recent.walk_evm_chain(1, head.hash)) == [head]


def test_walk_omits_the_blocks_that_a_revert_discarded() -> None:
    recent = RecentBlocks()
    base = seal(bytes(32), 1)
    discarded = seal(base.hash, 2)
    replacement = seal(base.hash, 2, timestamp=1)
    history = base, discarded, seal(discarded.hash, 3), replacement
    for block, sealed in zip(ChainBuilder().grow(4), history, strict=True):
        recent.add_block(replace(make_executed(block), evm_blocks=(sealed,)))
    assert list(recent.walk_evm_chain(1, base.hash)) == [base]
    assert list(recent.walk_evm_chain(1, replacement.hash)) == [replacement, base]
    assert not list(recent.walk_evm_chain(2, base.hash))


def test_payloads_of_the_newest_blocks_are_kept_within_their_limit(monkeypatch) -> None:
    blocks = ChainBuilder().grow(3)
    payloads = [[batch.payload for batch in block.batches] for block in blocks]
    monkeypatch.setattr(
        "sequencer.node.runtime.recent_blocks.MAX_PAYLOAD_BYTES", sum(map(len, payloads[1] + payloads[2]))
    )
    recent = RecentBlocks()
    for block in blocks:
        recent.add_batches(block)
        assert recent.find_payloads(block.header.height) is None
        recent.add_block(make_executed(block))
    assert [recent.find_payloads(block.header.height) for block in blocks] == [None, *payloads[1:]]
