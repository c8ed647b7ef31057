"""`sequencer example orderbook` and `channel`, and their guides, on a devnet with EVM chains."""

from pathlib import Path

import pytest
import trio

from examples import channel, orderbook
from examples.markets.exchange import Exchange
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.sdk.evm import EvmClient
from sequencer.testing import Devnet
from tests.support.devnet import run_json
from tests.support.repository import load_snippets

pytestmark = pytest.mark.release


def test_matcher_without_tokens_settles_each_match_in_one_transaction(virtual_devnet: Devnet) -> None:
    result = run_json(virtual_devnet, "example", "orderbook")
    assert (result["passed"], result["matches"]) == (True, 2)


def test_channel_pays_out_its_latest_state_on_two_chains_after_a_stale_close(virtual_devnet: Devnet) -> None:
    result = run_json(virtual_devnet, "example", "channel")
    assert (result["passed"], result["payouts"]) == (True, {"evm-a": "2000", "evm-b": "4000"})


async def test_matcher_of_the_guide_settles_orders_as_they_arrive(virtual_devnet: Devnet) -> None:
    guide = load_snippets("Order book")
    exchange = Exchange()
    keys = orderbook.KEYS
    async with EvmClient(virtual_devnet.ready["rpc"]) as evm, trio.open_nursery() as nursery:
        gold = await orderbook.deploy_asset(evm, exchange, 901, "Gold", {"Alice": 1})
        dollar = await orderbook.deploy_asset(evm, exchange, 902, "Dollar", {"Bob": 1})
        url = await guide["start_matcher"](nursery, evm, exchange, gold, dollar, keys["The matcher"])
        await guide["place_order"](url, evm, exchange, gold, 10, dollar, 7, 2**40, keys["Alice"])
        await guide["place_order"](url, evm, exchange, dollar, 7, gold, 10, 2**40, keys["Bob"])
        received = 0
        with trio.fail_after(60):
            while not received:
                received = await evm.read(*dollar, "balanceOf(address)(uint256)", get_address(keys["Alice"]))
        assert received == 7
        nursery.cancel_scope.cancel()


async def test_channel_of_the_guide_closes_without_a_dispute(virtual_devnet: Devnet, tmp_path: Path) -> None:
    async with EvmClient(virtual_devnet.ready["rpc"]) as evm:
        terms = await channel.deploy_channel(evm, 901, 902)
        await load_snippets("Payment channels")["pay_and_close"](
            evm, terms, channel.ALICE_KEY, channel.BOB_KEY, tmp_path
        )
        assert await evm.read(902, terms.token, "balanceOf(address)(uint256)", channel.BOB) == 1_025
