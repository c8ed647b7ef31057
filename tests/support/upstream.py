"""A chain to fork in tests: Uniswap V2 on anvil, behind a proxy that acts like a hosted provider."""

import json
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, NamedTuple, TypeAlias

from sequencer.api.encoding import to_hex
from sequencer.sdk.abi import encode_call
from sequencer.testing import wait_until
from sequencer.testing.rpc import CallError, call_batch, send
from tests.support.tools import NODE_MODULES

Json: TypeAlias = dict[str, Any]
UNISWAP = NODE_MODULES / "@uniswap"
TRADER = "0xf39fd6e51aad88f6f4ce6ab8827279cfffb92266"
"""anvil's first account."""
RESERVE = 10**24
AMOUNT = 10**18
NO_DEADLINE = 2**64
MAX_SECONDS = 120
SECRET = "secret-api-key"
DISCONNECT = 0


def ask(url: str, method: str, *parameters: object) -> Any:
    """Return the result of a call, or raise `CallError` with the server's error."""
    (response,) = call_batch(url, method, [parameters], MAX_SECONDS)
    if "error" in response:
        raise CallError(json.dumps(response["error"]))
    return response["result"]


def wait_for_receipt(url: str, digest: str) -> Json:
    get_receipt = partial(ask, url, "eth_getTransactionReceipt", digest)
    wait_until(lambda: get_receipt() is not None, MAX_SECONDS, f"the receipt of {digest}")
    return dict(get_receipt())


def transact(url: str, to: str | None, data: bytes, sender: str = TRADER, gas: int = 8_000_000) -> Json:
    """Send a transaction from an unlocked account, and return its receipt."""
    call = {"from": sender, "to": to, "data": to_hex(data), "gas": hex(gas)}
    return wait_for_receipt(url, ask(url, "eth_sendTransaction", call))


class Exchange(NamedTuple):
    """A router and two tokens, which `TRADER` holds and has approved."""

    router: str
    tokens: list[str]

    def encode_swap(self, minimum: int = 1) -> bytes:
        signature = "swapExactTokensForTokens(uint256,uint256,address[],address,uint256)"
        return encode_call(signature, AMOUNT, minimum, self.tokens, TRADER, NO_DEADLINE)

    def swap(self, url: str) -> Json:
        return transact(url, self.router, self.encode_swap())


def deploy_exchange(url: str) -> Exchange:
    """Deploy Uniswap's published bytecode, and fund a pair."""

    def deploy(package: str, name: str, signature: str, *arguments: object) -> str:
        code = bytes.fromhex(json.loads((UNISWAP / package / "build" / f"{name}.json").read_text())["bytecode"])
        return str(transact(url, None, code + encode_call(signature, *arguments))["contractAddress"])

    tokens = [deploy("v2-core", "ERC20", "(uint256)", 2 * RESERVE) for _ in range(2)]
    factory = deploy("v2-core", "UniswapV2Factory", "(address)", TRADER)
    router = deploy("v2-periphery", "UniswapV2Router02", "(address,address)", factory, bytes(20))
    for token in tokens:
        transact(url, token, encode_call("approve(address,uint256)", router, 2**256 - 1))
    signature = "addLiquidity(address,address,uint256,uint256,uint256,uint256,address,uint256)"
    transact(url, router, encode_call(signature, *tokens, RESERVE, RESERVE, 0, 0, TRADER, NO_DEADLINE))
    ask(url, "anvil_mine", 2, 12)  # A swap in the same second would use less gas.
    return Exchange(router, tokens)


class Proxy(ThreadingHTTPServer):
    """Records single calls, and refuses the methods that only anvil has."""

    request_queue_size = 128

    def __init__(self, target: str) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}/{SECRET}"
        self.target = target
        self.calls: list[tuple[str, str]] = []
        """The method and the parameters in JSON of each call."""
        self.intercept: Callable[[Json], Json | int | None] = lambda call: None
        """Returns the members of a response, an HTTP status, `DISCONNECT`, or None to pass the call on."""


class _Handler(BaseHTTPRequestHandler):
    server: Proxy
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def handle(self) -> None:
        with suppress(ConnectionError):
            super().handle()

    def do_POST(self) -> None:
        if not (request := self.rfile.read(int(self.headers["content-length"])).decode()):
            return
        proxy = self.server
        call = json.loads(request)
        proxy.calls.append((call["method"], json.dumps(call.get("params"))))
        answer = proxy.intercept(call)
        if call["method"].startswith(("anvil_", "eth_getAccount")):
            answer = {"error": {"code": -32601, "message": "method not found"}}
        if answer == DISCONNECT:
            raise ConnectionResetError
        if answer is None:
            status, body = send(proxy.target, request, MAX_SECONDS)
        elif isinstance(answer, int):
            status = answer
            body = b""
        else:
            status = 200
            body = json.dumps({"jsonrpc": "2.0", "id": call["id"], **answer}).encode()
        self.send_response_only(status)
        self.send_header("content-length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)


@contextmanager
def run_proxy(target: str) -> Iterator[Proxy]:
    """Serve a proxy for the URL `target` on a free loopback port."""
    with Proxy(target) as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.05,)).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
