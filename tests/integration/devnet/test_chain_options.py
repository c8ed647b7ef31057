"""The options of `sequencer devnet` for mining, timestamps, the base fee and the code size."""

from typing import Any

import pytest

from sequencer.testing.devnet.api import Devnet
from sequencer.testing.rpc import call_batch
from tests.support.devnet import COMMAND_TIMEOUT_SECONDS as SECONDS
from tests.support.tools import needs_engine

pytestmark = needs_engine


@pytest.mark.parametrize(
    ("options", "interval", "statuses"),
    [
        ("--no-mining --code-size-limit 100000", None, ["0x1", "0x0"]),
        ("--block-time 86400 --disable-code-size-limit", 86_400, ["0x1", "0x1"]),
    ],
)
def test_options_apply_to_the_first_block(options: str, interval: int | None, statuses: list[str]) -> None:
    arguments = *options.split(), "--timestamp-interval", "700", "--base-fee", "5"
    with Devnet(1, "a:evm,b:evm", options=arguments, profile="development", time="virtual", seed=1) as devnet:

        def ask(method: str, *params: object) -> Any:
            (response,) = call_batch(devnet.ready["rollups"][1]["eth_rpc"], method, [list(params)], SECONDS)
            assert "error" not in response
            return response["result"]

        codes = [f"0x62{size:06x}5ff3" for size in (100_000, 100_001)]  # Each returns that many zero bytes.
        hashes = [ask("eth_sendTransaction", {"data": code, "gas": hex(25_000_000)}) for code in codes]
        assert (ask("eth_blockNumber"), ask("anvil_getIntervalMining")) == ("0x0", interval)
        ask("evm_mine")
        parent, block = (ask("eth_getBlockByNumber", number, False) for number in ("0x0", "0x1"))
        assert block["transactions"] == hashes
        assert parent["baseFeePerGas"] == block["baseFeePerGas"] == "0x5"
        assert int(block["timestamp"], 16) - int(parent["timestamp"], 16) == 700
        assert [ask("eth_getTransactionReceipt", each)["status"] for each in hashes] == statuses
