"""A node that relays to the executors of an external rollup (A39)."""

from __future__ import annotations

from unittest.mock import AsyncMock, Mock

from sequencer.node.rpc.eth.sources.relay import RelaySource
from tests.support.core.executors import GAMMA
from tests.support.core.geth_rollup import GENESIS


async def test_A39_base_fee_is_that_of_the_next_block_while_the_fee_history_lacks_an_open_block() -> None:
    answers = {"eth_baseFee": hex(49), "eth_feeHistory": {"baseFeePerGas": [hex(64), hex(56)]}}
    router = Mock(call=AsyncMock(side_effect=lambda method, params, path, rollup: answers[method]))
    source = RelaySource(GENESIS.get_rollup(GAMMA), router, Mock(), GENESIS.hash)
    assert await source.get_base_fee() == 49
