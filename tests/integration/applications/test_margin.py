"""`sequencer example margin` and the margin guide on a devnet with EVM chains."""

import pytest

from examples.margin import BORROWER_KEY, LENDER_KEY, ORACLE_KEY, UNIT
from sequencer.api.contracts import load_contract
from sequencer.api.mnemonic import derive_key
from sequencer.protocol.ethereum.transaction import get_address
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import EvmClient
from sequencer.testing import Devnet, wait_until
from tests.support.devnet import run_json
from tests.support.repository import load_snippets

pytestmark = pytest.mark.release


def test_price_move_liquidates_on_both_rollups(virtual_devnet: Devnet) -> None:
    result = run_json(virtual_devnet, "example", "margin")
    assert result["passed"]
    assert result["seized"] == {"evm-a": str(4 * 10**18), "evm-b": str(10 * 10**18)}


async def test_price_update_without_gas_for_ten_accounts_is_followed_by_another(virtual_devnet: Devnet) -> None:
    async with EvmClient(virtual_devnet.ready["validators"][0]["rpc"]) as evm:
        tokens = []
        for chain, holder in ((901, LENDER_KEY), (902, BORROWER_KEY)):
            arguments = encode_call("(string,string,address,uint256)", "", "", get_address(holder), 10**24)
            tokens.append(await evm.deploy(chain, load_contract("Token").bytecode + arguments, key=LENDER_KEY))
        client = await load_snippets("Margin")["open_loan"](evm, *tokens, LENDER_KEY, ORACLE_KEY, BORROWER_KEY)
        market = client.market
        keys = [derive_key(index) for index in range(10)]
        for key in set(keys) - {BORROWER_KEY}:
            pledge = market.make_pledge(902, 15 * UNIT, key=BORROWER_KEY, account=get_address(key))
            await evm.send_bundle(pledge + market.make_borrow(1_000 * UNIT, key=key))

        first, second = await client.publish_price(75 * UNIT, key=ORACLE_KEY, gas=500_000)
        assert first.height < second.height
        assert [(await client.get_position(get_address(key))).debt for key in keys] == [0] * 10
        assert await evm.read(901, market.address, "seized(uint256)(uint256)", 902) == 10 * 14 * UNIT


def test_example_verifies_its_proof_after_the_epochs_of_the_genesis() -> None:
    with Devnet(1, evm=True, profile="development", options=["--epoch-seconds", "2"], time="virtual", seed=1) as devnet:
        wait_until(lambda: devnet.call("val0", "seq_status")["epoch"] >= 2, 120, "epoch 2")
        assert run_json(devnet, "example", "margin")["passed"]
