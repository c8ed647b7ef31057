"""What a devnet with the development profile prints about transactions and calls."""

import re

import pytest

from scripts.support.hostile_programs import call, op, store_code
from sequencer.protocol.ethereum.console import CONSOLE_ADDRESS
from sequencer.protocol.ethereum.cross_chain import CALLS_ADDRESS
from sequencer.sdk.abi import encode_call
from sequencer.testing import Devnet, rpc, wait_until
from tests.support.devnet import COMMAND_TIMEOUT_SECONDS

pytestmark = pytest.mark.release
CONTRACT = "0x" + "c0" * 20
REVERTING = "0x" + "c1" * 20


def invoke(address: bytes, signature: str, *arguments: object) -> bytes:
    data = encode_call(signature, *arguments)
    return store_code(data) + call(int.from_bytes(address), len(data))


def test_console_output_appears_once_and_a_temporary_devnet_still_has_disk_faults() -> None:
    with Devnet(2, "evm-a:evm,evm-b:evm", profile="development") as devnet:
        near, far = (each["eth_rpc"] for each in devnet.ready["rollups"])
        code = invoke(CONSOLE_ADDRESS, "log(string,uint256)", "near %d", 1)
        code += invoke(CALLS_ADDRESS, "call(uint256,address,bytes)", 902, CONTRACT, b"")
        rpc.call(near, "anvil_setCode", CONTRACT, "0x" + code.hex())
        rpc.call(near, "anvil_setCode", REVERTING, "0x" + (code + op("REVERT", 0, 0)).hex())
        rpc.call(far, "anvil_setCode", CONTRACT, "0x" + invoke(CONSOLE_ADDRESS, "log(string)", "far").hex())
        rpc.call(near, "eth_call", {"to": CONTRACT})
        rpc.call_batch(near, "eth_estimateGas", [[{"to": CONTRACT}], [{"to": REVERTING}]], COMMAND_TIMEOUT_SECONDS)
        sent = rpc.call(near, "eth_sendTransaction", {"to": CONTRACT})
        failed = rpc.call(near, "eth_sendTransaction", {"to": REVERTING, "gas": hex(500_000)})
        last = rpc.call(far, "eth_sendTransaction", {"to": REVERTING})
        log = devnet.directory / "output.txt"
        wait_until(lambda: last in log.read_text(), COMMAND_TIMEOUT_SECONDS, "the last transaction in the log")
        sources = re.findall(r"evm-a  (\w+).*\n +near 1\n +\[evm-b\] far\n", log.read_text())
        assert sorted(sources) == sorted(["eth_call", "eth_estimateGas", sent, failed])

        assert rpc.call(devnet.get_url("val1"), "seq_status")["durability"] == "os"
        devnet.disk_errors("val1")
        wait_until(lambda: devnet.states["val1"] == "dead", COMMAND_TIMEOUT_SECONDS, "the node's exit")
