"""`sequencer conformance --rpc` against a devnet, directly and through a proxy that lies."""

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any

import httpx
import pytest

from sequencer.cli.main import main
from sequencer.testing.conformance.rpc.checks import GROUPS
from sequencer_spec.generators.coverage import read_coverage
from tests.support.devnet import start_devnet
from tests.support.terminal import Terminal


@pytest.fixture(scope="module")
def url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    with start_devnet(tmp_path_factory.mktemp("devnet"), "--evm", "--validators", "1", "--profile", "public") as devnet:
        yield devnet.ready["rpc"]


@contextmanager
def run_proxy(url: str, method: str, alter: Callable[[Any], object]) -> Iterator[str]:
    """Forward calls to `url`, and let `alter` change the responses of one method."""

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            call = json.loads(self.rfile.read(int(self.headers["content-length"])))
            response = upstream.post(url + self.path, json=call).json()
            if call["method"] == method:
                alter(response)
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(response).encode())

        def log_message(self, *_: Any, **__: Any) -> None:
            pass

    with (
        httpx.Client(verify=False, trust_env=False) as upstream,
        ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server,
    ):
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}"
        finally:
            server.shutdown()


def check(capsys: pytest.CaptureFixture[str], url: str, *arguments: str) -> tuple[int, Any]:
    code = main(["conformance", "--rpc", url, "--json", *arguments])
    return code, json.loads(capsys.readouterr().out)


def replace_field(path: str, change: Callable[[Any], Any]) -> Callable[[Any], None]:
    """Return a function that changes the field at a dotted path in a result, unless it is null."""

    def alter(response: Any) -> None:
        *parents, last = (int(key) if key.isdigit() else key for key in f"result.{path}".split("."))
        for key in parents:
            response = response[key]
        if response[last] is not None:
            response[last] = change(response[last])

    return alter


def flip_last_digit(text: str) -> str:
    return text[:-1] + ("1" if text[-1] == "0" else "0")


@pytest.mark.guide("conformance", "Checking a running node")
def test_devnet_passes_every_check(url: str, terminal: Terminal) -> None:
    result = terminal.run("--rpc", "--json", {"http://127.0.0.1:8600": url}).result
    assert (result["failures"], result["skipped"]) == ([], 0)


@pytest.mark.parametrize(
    ("method", "alter", "case", "message"),
    [
        ("seq_genesis", replace_field("genesis_hash", flip_last_digit), "genesis hash", "seq_genesis"),
        ("seq_getBlocks", replace_field("certificate.bytes", flip_last_digit), "linked", "specification rejects"),
        ("seq_getBlocks", replace_field("blocks.0.rollups.0.leaves", lambda _: ["0x00"]), "linked", "batch_root"),
        ("seq_getTransactionReceipt", replace_field("status", lambda _: "committed"), "bad key", "receipt"),
        ("seq_getTransactionReceipt", replace_field("proof", flip_last_digit), "bad key", "specification rejects"),
        ("seq_getTransactionReceipt", replace_field("fee", flip_last_digit), "commit pays", "fee"),
        ("seq_getState", replace_field("value", flip_last_digit), "at one height", "seq_getState"),
        ("seq_getProof", replace_field("proof", flip_last_digit), "at one height", "specification rejects"),
        ("seq_sendTransaction", lambda response: response.pop("error", None), "replayed", "replay"),
        ("eth_sendRawTransaction", lambda response: response.pop("error"), "alone", "eth_sendRawTransaction"),
        ("eth_getBalance", lambda response: response.update(result="0x1"), "reverting", "balances"),
    ],
)
def test_node_that_lies_fails(
    url: str, capsys: pytest.CaptureFixture[str], method: str, alter: Callable[[Any], object], case: str, message: str
) -> None:
    with run_proxy(url, method, alter) as proxy:
        code, result = check(capsys, proxy, "--case", case)
    assert (code, result["passed"], result["failed"]) == (1, 0, 1)
    assert message in result["failures"][0]["message"]


def test_checks_that_pay_are_skipped_without_dev_accounts(url: str, capsys: pytest.CaptureFixture[str]) -> None:
    with run_proxy(url, "dev_accounts", lambda response: response.update(error={"code": -32601})) as proxy:
        code, result = check(capsys, proxy, "--handler", "bundles", "--handler", "evm", "--handler", "chain")
    assert (code, result["passed"]) == (0, len(GROUPS["chain"]))
    assert all("no dev accounts" in reason for reason in result["skip_reasons"])


def test_unreachable_node_is_an_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert check(capsys, "http://127.0.0.1:9")[0] == 2


def test_checks_name_existing_requirements_and_the_coverage_table_names_existing_checks() -> None:
    coverage = read_coverage()
    tags = {
        (rule, f"rpc: {check.name}") for group in GROUPS.values() for check in group for rule in check.rules.split()
    }
    listed = {(rule, text) for rule, text in coverage.checks.items() if text.startswith("rpc:")}
    assert set() < listed <= tags
    assert {rule for rule, _ in tags} <= {each for part in coverage.sections for each in (part.id, *part.requirements)}
