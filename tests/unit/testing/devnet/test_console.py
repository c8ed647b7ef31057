"""The text of `console.log`, and its way from a node to the supervisor."""

import os
import re

import pytest
import trio

from sequencer.protocol.ethereum.console import MAX_CONSOLE_BYTES, ConsoleOutput, ConsoleRecorder
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.sdk.abi import encode_call
from sequencer.testing.devnet.supervision import reports
from sequencer.testing.devnet.supervision.console import format_call
from tests.support.tools import NODE_MODULES, needs_node

ADDRESS = "0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266"


@pytest.mark.parametrize(
    ("kinds", "arguments", "text"),
    [
        ("", (), ""),
        ("int256", (-5,), "-5"),
        ("bytes", (b"\1\2",), "0x0102"),
        ("bytes2", (b"\1\2",), "0x0102"),
        ("uint256,string,bool,address", (7, "%s", True, ADDRESS), f"7 %s true {ADDRESS}"),
        ("string,string,uint256,bool", ("%s has %d%%", "%s", 7, False), "%s has 7% false"),
        ("string,uint256", ("%i and %s", 7), "7 and %s"),
        ("string,string,string,bool", ("%o %d %d", "a", "b", True), "'a' NaN 1"),
        ("string,uint256,uint256,uint256", ("%x %e %18e", 255, 1_200, 10**19), "0xff 1.2e3 10"),
        ("string,int256", ("%3e", -50), "-0.05"),
        ("string", ("\x1b[2Jä",), "\x1b[2Jä"),
    ],
)
def test_call_is_formatted(kinds: str, arguments: tuple[object, ...], text: str) -> None:
    assert format_call(encode_call(f"log({kinds})", *arguments)) == text


def test_selector_of_an_older_library_is_understood() -> None:
    assert format_call(keccak(b"log(uint)")[:4] + (7).to_bytes(32)) == "7"


@pytest.mark.parametrize("data", [b"", keccak(b"log(bool)")[:4], keccak(b"log(string)")[:4] + b"\xff" * 64])
def test_malformed_call_is_shown_in_hex(data: bytes) -> None:
    assert format_call(data).endswith(f"0x{data.hex()}")


@needs_node
def test_every_overload_of_hardhat_is_understood() -> None:
    signatures = re.findall(r'Signature\("(.*?)"', (NODE_MODULES / "hardhat/console.sol").read_text())
    assert len(signatures) > 300
    assert not [each for each in signatures if "invalid" in format_call(keccak(each.encode())[:4] + bytes(128))]


def test_height_that_has_reached_its_limit_only_counts_further_calls() -> None:
    recorder = ConsoleRecorder()
    output = ConsoleOutput(((901, bytes(MAX_CONSOLE_BYTES)),), 2)
    recorder.add(b"first", output)
    recorder.add(b"second", output)
    assert recorder.outputs == {b"first": output, b"second": ConsoleOutput((), 3)}


async def test_unread_pipe_drops_whole_reports_but_no_acknowledgement(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reports, "MAX_UNWRITTEN_BYTES", 300_000)
    source, sink = os.pipe()
    writer = reports.ReportWriter()
    report = reports.CallReport("evm-a", "eth_call", ("x" * 100_000,))
    received = b""
    async with trio.lowlevel.FdStream(source) as stream, trio.lowlevel.FdStream(sink):
        writer.open(sink)
        for _ in range(50):
            writer.send(report)
        writer.acknowledge()
        while not received.endswith(b"\n\n"):
            received += await stream.receive_some()
    assert set(map(reports.REPORT_DECODER.decode, received.split())) == {report}
    assert len(received.split()) < 50
