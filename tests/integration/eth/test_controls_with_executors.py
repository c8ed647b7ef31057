"""The aids for development either cover an EVM chain on executors, or say that they do not."""

import pytest

from sequencer.protocol.ethereum.console import CONSOLE_ADDRESS
from sequencer.sdk import ResponseError
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import Call, SyncEvmClient, derive_key
from sequencer.testing import Devnet, DevnetError, wait_until
from tests.support.tools import needs_engine

pytestmark = needs_engine
ROLLUPS = "market:evm,goods:evm:executors=3"
REFUSED = [
    ("evm_snapshot",),
    ("evm_revert", "0x1"),
    ("anvil_reset",),
    ("evm_increaseTime", 60),
    ("evm_setTime", 2**32),
    ("evm_setNextBlockTimestamp", 2**32),
    ("evm_mine", 2**32),
    ("anvil_setBlockTimestampInterval", 5),
    ("anvil_mine", "0x2", "0x3c"),
    ("hardhat_mine", "0x2"),
]


@pytest.mark.devnet(1, ROLLUPS, time="virtual", seed=1)
def test_controls_that_would_set_the_chains_apart_are_refused_and_console_log_is_printed(devnet):
    with devnet.client() as client, SyncEvmClient(client) as evm:
        head = evm.request("market", "eth_blockNumber")
        for control in REFUSED:
            with pytest.raises(ResponseError, match="goods"):
                evm.request("market", *control)
        assert evm.request("market", "eth_blockNumber") == head
        evm.request("market", "evm_mine")
        evm.request("market", "anvil_setBalance", bytes(20), "0x5")
        with pytest.raises(ResponseError, match="executors"):
            evm.request("goods", "anvil_setBalance", bytes(20), "0x5")

        evm.transact(Call("goods", CONSOLE_ADDRESS, encode_call("log(string)", "sold out"), key=derive_key(1)))
    devnet.wait_for_height(devnet.executors, devnet.get_height("val0") + 2)
    log = devnet.get_home("val0").with_name("devnet.log")
    wait_until(lambda: log.read_text().count("sold out") == 1, 10, "the output of one executor")


def test_option_for_the_clock_is_refused():
    devnet = Devnet(1, ROLLUPS, options=["--timestamp-interval", "1"], profile="development", time="virtual")
    with pytest.raises(DevnetError, match=r"--timestamp-interval.*goods"), devnet:
        pass
