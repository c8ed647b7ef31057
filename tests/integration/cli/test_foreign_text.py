"""Text from a node or a contract can neither operate the terminal nor imitate a line of a command."""

import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

import pytest

from sequencer.cli.main import main
from sequencer.cli.testing.reporters import TextReporter
from sequencer.protocol.ethereum.console import ConsoleOutput
from sequencer.sdk.abi import encode_call
from sequencer.sdk.evm import SyncEvmClient, derive_key
from sequencer.testing import Devnet
from sequencer.testing.devnet.supervision.console import format_console
from sequencer.testing.devnet.supervision.reports import CallReport
from tests.support.devnet import run_cli
from tests.support.tools import needs_engine

pytestmark = needs_engine

ATTACK = "\x1b[2J\x9b\u202e\r\nstatus  committed"
ESCAPED = r"\x1b[2J\x9b\u202e\r"
KEY = derive_key(0)
ID = "0x" + "ab" * 32
METHODS = ("seq_status", "seq_validators", "seq_genesis", "seq_getStakes", "seq_getDirectory", "dev_accounts")


def assert_is_text(output: str) -> None:
    assert ESCAPED in output
    lines = output.split("\n")
    assert all(line.isprintable() and not line.startswith("status  committed") for line in lines), output


@pytest.fixture(scope="module")
def devnet() -> Iterator[Devnet]:
    with Devnet(1, "alpha,evm-a:evm", time="virtual", seed=1) as running:
        running.wait_for_height(["val0"], 2)
        yield running


@pytest.fixture(scope="module")
def answers(devnet: Devnet) -> dict[str, object]:
    return {method: devnet.call("val0", method) for method in METHODS}


def append_attack(value: object, field: str) -> object:
    if isinstance(value, list):
        return [append_attack(entry, field) for entry in value]
    if isinstance(value, dict):
        return {
            name: f"{entry}{ATTACK}" if name == field else append_attack(entry, field) for name, entry in value.items()
        }
    return value


@pytest.fixture
def lying_node(answers: dict[str, object], field: str) -> Iterator[str]:
    """The URL of a server that repeats a devnet's answers, with the attack in every `field` or in an error."""

    def answer(request: dict[str, Any]) -> dict[str, object]:
        if field == "error":
            return {"jsonrpc": "2.0", "id": request["id"], "error": {"code": -32000, "message": f"busy{ATTACK}"}}
        return {"jsonrpc": "2.0", "id": request["id"], "result": append_attack(answers[request["method"]], field)}

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            request = json.loads(self.rfile.read(int(self.headers["content-length"])))
            body = json.dumps(list(map(answer, request)) if isinstance(request, list) else answer(request)).encode()
            self.send_response(200)
            self.send_header("content-length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)

        def log_message(self, *_: object) -> None:
            pass

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


@pytest.mark.parametrize(
    ("command", "field"),
    [
        ("status", "error"),
        (f"account balance {ID}", "error"),
        (f"bundle trace {ID}", "error"),
        ("status", "name"),
        ("query validators", "name"),
        ("query validators", "address"),
        ("rollup list", "name"),
        ("stake list", "name"),
    ],
)
def test_text_of_a_node_is_escaped(lying_node: str, command: str, capsys: pytest.CaptureFixture[str]) -> None:
    main([*command.split(), "--rpc", lying_node])
    assert_is_text("".join(capsys.readouterr()))


@pytest.mark.parametrize(
    "command", ["account balance {0} --asset {0}", "account send --to {0} --amount 1 --private-key " + KEY.hex()]
)
def test_revert_reason_of_a_contract_is_escaped(devnet: Devnet, command: str) -> None:
    reason = encode_call("Error(string)", ATTACK)
    code = bytes.fromhex(f"60{len(reason):02x}80600a5f395ffd00") + reason  # This reverts with the bytes that follow.
    initcode = bytes.fromhex(f"60{len(code):02x}8060095f395ff3") + code
    with SyncEvmClient(devnet.list_urls()) as evm:
        contract = evm.deploy("evm-a", initcode, key=KEY)
    result = run_cli(devnet, *command.format(f"0x{contract.hex()}").split())
    assert_is_text(result.stdout + result.stderr)


def test_console_log_of_a_contract_is_escaped(devnet: Devnet, capsys: pytest.CaptureFixture[str]) -> None:
    with devnet.client() as client:
        genesis = client.fetch_genesis()
    output = ConsoleOutput(calls=((901, encode_call("log(string)", ATTACK)),), omitted=0)
    TextReporter("seed 1").on_call(CallReport("evm-a", "eth_call", tuple(format_console(genesis, 901, output))))
    assert_is_text(capsys.readouterr().out)
