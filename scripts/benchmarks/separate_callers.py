"""A load generator whose callers cost little CPU time, so that it can give this node and its peers the same load.

Each caller has an IP address and an HTTP connection of its own, and waits for one commit before it begins the next.
The transactions are signed before the load begins, and no caller verifies a proof. The addresses are those of the
loopback network 127.0.0.0/8, which needs Linux. `use_address` gives such an address to a client of the SDK too.
"""

import json
import re
import socket
from base64 import b64encode
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from contextvars import ContextVar
from ipaddress import IPv4Address
from typing import Any
from urllib.parse import urlsplit

import trio

from sequencer.api.errors import ErrorCode
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.transaction import Transaction
from sequencer.sdk import SignedBundle
from sequencer.sdk.connection.attempts import is_already_known
from sequencer.sdk.errors import ResponseError

FIRST_ADDRESS = IPv4Address("127.1.0.1")
WAIT_MS = 9_000
RETRY_SECONDS = 0.2
WALLET_POLL_SECONDS = 0.5

_BUSY_CODES = (-32002, -32005)
"""The errors with which this node asks a caller to try again later."""
_CONTENT_LENGTH = re.compile(rb"content-length: (\d+)", re.IGNORECASE)
_own_address: ContextVar[str | None] = ContextVar("own_address", default=None)


class Caller:
    """One connection to a JSON-RPC server.

    It reads HTTP itself, because a complete client would take a large part of the two cores from the nodes. Each
    public method returns once its transaction has committed, and raises `LocalError` or `ResponseError` if
    the transaction fails.
    """

    def __init__(self, stream: trio.SocketStream, url: str) -> None:
        parts = urlsplit(url)
        self._stream = stream
        self._head = f"POST {parts.path or '/'} HTTP/1.1\r\nhost: {parts.netloc}\r\ncontent-type: application/json\r\n"
        self.refusals = 0
        """How often the server has asked this caller to try again."""

    async def broadcast_to_cometbft(self, transaction: bytes) -> None:
        """Call CometBFT's `broadcast_tx_commit`. That cannot resume a wait, so a timeout is a failure."""
        result = await self._call("broadcast_tx_commit", {"tx": b64encode(transaction).decode()})
        if int(result["height"]) == 0 or result["tx_result"]["code"]:
            raise LocalError(f"CometBFT has not committed a transaction: {result}")

    async def send_and_wait(self, transfer: SignedBundle) -> None:
        """Make the one request that corresponds to `broadcast_tx_commit`. Its response contains the proof."""
        parameters = {"transaction": {"item": _to_hex(transfer.item_bytes)}, "wait_ms": WAIT_MS}
        try:
            receipt = await self._call("seq_sendTransaction", parameters)
        except ResponseError as error:
            # The node has the transfer, from this attempt or from one that has timed out.
            if error.code != ErrorCode.NOT_FINAL and not is_already_known(error):
                raise
            receipt = await self._wait_for_receipt(transfer)
        if receipt["status"] != "committed":
            raise LocalError(f"a transfer has not committed: {receipt}")

    async def _wait_for_receipt(self, transfer: SignedBundle) -> Any:
        while True:
            receipt = await self._call("seq_getTransactionReceipt", {"id": _to_hex(transfer.id), "wait_ms": WAIT_MS})
            if receipt["is_final"] or receipt["status"] not in ("pending", "committed"):
                return receipt
            await trio.sleep(RETRY_SECONDS)  # A node with too many waiting calls answers at once.

    async def send_as_sdk(self, transfer: SignedBundle) -> None:
        """Make the two requests of a lone `Client.transact`, the first of which reads the account."""
        await self._call("seq_getAccounts", {"addresses": [_to_hex(transfer.bundle.payer)]})
        await self.send_and_wait(transfer)

    async def pay_as_wallet(self, payment: Transaction) -> None:
        """Ask for a nonce, a price and an estimate, send an Ethereum transaction, and poll for its receipt."""
        sender = _to_hex(payment.sender)
        await self._call("eth_getTransactionCount", [sender, "pending"])
        await self._call("eth_gasPrice", [])
        await self._call("eth_estimateGas", [{"from": sender, "to": sender, "value": hex(payment.value)}])
        digest = _to_hex(payment.hash)
        refusals = self.refusals
        try:
            await self._call("eth_sendRawTransaction", [_to_hex(payment.raw)])
        except ResponseError as error:
            was_repeated = self.refusals > refusals
            if not (was_repeated and error.message.startswith(("already known", "nonce too low"))):
                raise
        while (receipt := await self._call("eth_getTransactionReceipt", [digest])) is None:  # noqa: ASYNC110
            await trio.sleep(WALLET_POLL_SECONDS)
        if receipt["status"] != "0x1":
            raise LocalError(f"a payment has reverted: {digest}")

    async def _call(self, method: str, parameters: object) -> Any:
        """Return the result of a call, which is repeated while the server is busy."""
        body = json.dumps({"jsonrpc": "2.0", "id": 1, "method": method, "params": parameters})
        request = f"{self._head}content-length: {len(body)}\r\n\r\n{body}".encode()
        while True:
            await self._stream.send_all(request)
            response = json.loads(await self._receive_body())
            if (error := response.get("error")) is None:
                return response["result"]
            if error["code"] not in _BUSY_CODES:
                data = error.get("data")
                raise ResponseError(error["code"], error["message"], data if isinstance(data, dict) else {"data": data})
            self.refusals += 1
            await trio.sleep(RETRY_SECONDS)

    async def _receive_body(self) -> bytes:
        received = b""
        while chunk := await self._stream.receive_some():
            received += chunk
            headers, separator, body = received.partition(b"\r\n\r\n")
            if not separator:
                continue
            if (length := _CONTENT_LENGTH.search(headers)) is not None:
                if len(body) >= int(length[1]):
                    return body
            elif body.endswith(b"\r\n0\r\n\r\n"):  # Go sends a long response in chunks, whose JSON has no CR.
                return b"".join(body.split(b"\r\n")[1::2])
        raise LocalError("the server has closed a caller's connection")


@asynccontextmanager
async def connect_callers(url: str, count: int) -> AsyncIterator[Sequence[Caller]]:
    """Open the connections of `count` callers to a server on the loopback network."""
    parts = urlsplit(url)
    assert parts.hostname is not None
    assert parts.port is not None
    async with AsyncExitStack() as stack:
        callers = []
        for number in range(count):
            stream = await trio.open_tcp_stream(parts.hostname, parts.port, local_address=str(FIRST_ADDRESS + number))
            await stack.enter_async_context(stream)
            callers.append(Caller(stream, url))
        yield callers


class _BindingSocketFactory(trio.abc.SocketFactory):
    """Binds each new socket to the address of the enclosing `use_address`, if there is one."""

    def socket(self, family: int = socket.AF_INET, type: int = socket.SOCK_STREAM, proto: int = 0) -> Any:
        created = socket.socket(family, type, proto)
        if (address := _own_address.get()) is not None:
            created.bind((address, 0))
        return trio.socket.from_stdlib_socket(created)


@contextmanager
def use_address(number: int) -> Iterator[None]:
    """Open the enclosed work's connections from the address of the caller with this number."""
    trio.socket.set_custom_socket_factory(_BindingSocketFactory())
    token = _own_address.set(str(FIRST_ADDRESS + number))
    try:
        yield
    finally:
        _own_address.reset(token)


def _to_hex(data: bytes) -> str:
    return f"0x{data.hex()}"
