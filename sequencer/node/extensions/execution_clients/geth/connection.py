"""The JSON-RPC methods of an unmodified geth, on its ordinary port and on that of the Engine API (A37)."""

import time
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import trio

from sequencer.api.encoding import to_hex
from sequencer.api.execution import sign_token
from sequencer.node.extensions.execution_clients.geth.contents import GethReceipt
from sequencer.protocol.ethereum.block import MAX_REVERT_DATA_BYTES, Header, Log
from sequencer.protocol.ethereum.mailbox import MAILBOX_ADDRESS
from sequencer.protocol.ethereum.transaction import DYNAMIC_FEE, Transaction
from sequencer.sdk.connection.transport import Endpoint, Params, ResponseTimeout, RpcCaller
from sequencer.sdk.errors import ResponseError, UnreachableError

GETH_NAME = "go-ethereum"
GETH_VERSION = "1.17.12"
"""The version that the tests run, and the default of the setting `executor.geth_version`."""
MAX_TRANSACTION_GAS = 1 << 24
"""The limit of EIP-7825, which geth also applies to the calls of a simulation that it validates."""
NAMESPACES = "eth,debug,testing"
BLOCK_TIMEOUT_SECONDS = 120
MAX_BLOCK_TIMEOUT_SECONDS = 3_600
DEFAULT_WRITE_TIMEOUT_SECONDS = 30
"""The time after which geth ends every call, unless it has `TIMEOUT_SETTING`."""
TIMEOUT_SETTING = f"WriteTimeout = {MAX_BLOCK_TIMEOUT_SECONDS * 10**9}"
"""The line under `[Node.HTTPTimeouts]` in geth's settings that leaves the limit to the executor."""
RESPONSE_BYTES_PER_GAS = 10
"""The size that geth's responses may have, per unit of gas.

A simulated transaction can return two bytes per unit of gas, which take twice as much as hex.
"""
ZERO_HASH = to_hex(bytes(32))
_TIMEOUT_CODE = -32002


def make_install_command(version: str = GETH_VERSION) -> str:
    """Return the shell command that installs a version of geth."""
    return f"go install github.com/ethereum/go-ethereum/cmd/geth@v{version}"


def list_required_flags(gas_limit: int, *, is_archive: bool) -> list[str]:
    """Return the flags that geth needs to run a rollup with this block gas limit. An archive keeps all states."""
    flags = f"--http --http.api {NAMESPACES} --miner.gaslimit {gas_limit} --rpc.gascap 0 --rpc.evmtimeout 0"
    flags += " --rpc.http-body-limit 128 --syncmode full --nodiscover --maxpeers 0"
    flags += " --history.transactions 0"  # geth would otherwise answer null for an old transaction.
    if is_archive:
        flags += " --gcmode archive --history.state 0"
    return flags.split()


class _BlockEndpoint(Endpoint):
    """Carries the executor's own calls, and names the remedy if geth ends one before the executor would."""

    async def call(self, method: str, parameters: Params, path: str = "") -> Any:
        with _explaining_timeout():
            return await super().call(method, parameters, path)

    async def call_batch(self, calls: Sequence[tuple[str, Params]]) -> list[Any]:
        with _explaining_timeout():
            return await super().call_batch(calls)


@contextmanager
def _explaining_timeout() -> Iterator[None]:
    remedy = f"put `{TIMEOUT_SETTING}` under [Node.HTTPTimeouts] in the file of geth's --config, and restart geth"
    started = trio.current_time()
    try:
        yield
    except ResponseError as error:
        if error.code != _TIMEOUT_CODE:
            raise
        raise UnreachableError(f"geth has ended a slow call; {remedy}", check="timeout") from None
    except UnreachableError as error:
        # geth has only 0.1 s to send that error. If it is stalled at that moment, it closes the connection instead.
        if error.check == "timeout" or trio.current_time() - started < DEFAULT_WRITE_TIMEOUT_SECONDS:
            raise
        raise UnreachableError(
            f"{str(error).rstrip('.')}; unless geth has stopped, {remedy}", check=error.check
        ) from None


class Geth(RpcCaller):
    """The connections to one executor's geth. Every block that it has is final, so reads need no filter.

    `call` and `read` serve users. They have connections of their own, so they cannot hold up a block.
    geth caps neither the gas nor the time of a call, which is left to the caller.
    """

    def __init__(self, gas_limit: int, version: str = GETH_VERSION, name: str = GETH_NAME) -> None:
        self.name = name
        """The only name that the executor accepts from `engine_getClientVersionV1`."""
        self.gas_limit = gas_limit
        """The gas limit of every block."""
        self.version = version
        """The only version that the executor accepts, so that an unplanned update cannot change its results."""
        self._endpoints: tuple[Endpoint, ...] = ()
        self._read_secret: Callable[[], bytes] = bytes
        self._secret = b""
        self._timeout = ResponseTimeout(BLOCK_TIMEOUT_SECONDS, MAX_BLOCK_TIMEOUT_SECONDS)
        """This grows across restarts of geth, because a final block cannot be skipped however slow it is."""

    async def connect(self, rpc_url: str, engine_url: str, read_secret: Callable[[], bytes]) -> None:
        """Send all further calls to these URLs. `read_secret` returns the current JWT secret of the Engine API."""
        self._read_secret = read_secret
        self.reload_secret()
        await self.aclose()
        limit = RESPONSE_BYTES_PER_GAS * self.gas_limit
        self._endpoints = (
            Endpoint(rpc_url, name="geth"),
            _BlockEndpoint(rpc_url, limit, name="geth", timeout_seconds=self._timeout),
            _BlockEndpoint(
                engine_url, name="geth's Engine API", timeout_seconds=self._timeout, make_token=self._make_token
            ),
        )

    def reload_secret(self) -> None:
        """Read the JWT secret again. geth reads its own copy only when it starts, so call this only after a refusal."""
        self._secret = self._read_secret()

    def _make_token(self) -> bytes:
        # A devnet skews `time.time` in the node, but cannot skew the clock of geth.
        return sign_token(self._secret, time.clock_gettime(time.CLOCK_REALTIME))

    async def aclose(self) -> None:
        endpoints = self._endpoints
        self._endpoints = ()
        for endpoint in endpoints:
            await endpoint.aclose()

    def _get_endpoint(self, index: int) -> Endpoint:
        if not self._endpoints:
            raise UnreachableError("geth is not running", check="connect")
        return self._endpoints[index]

    @property
    def rpc(self) -> Endpoint:
        """The connection to geth's ordinary JSON-RPC port, for the executor's own calls."""
        return self._get_endpoint(1)

    @property
    def engine(self) -> Endpoint:
        """The connection to geth's Engine API."""
        return self._get_endpoint(2)

    async def call(self, method: str, parameters: Params, path: str = "") -> Any:
        return await self._get_endpoint(0).call(method, parameters)

    async def read(self, calls: Sequence[tuple[str, Params]]) -> tuple[int, list[Any]]:
        """Return the number of geth's head before some calls, and the result or the exception of each call.

        geth runs a batch in order, so no restart can come between that number and the results.
        """
        number, *outcomes = await self._get_endpoint(0).try_batch([("eth_blockNumber", []), *calls])
        if isinstance(number, Exception):
            raise number
        return int(number, 16), outcomes


def format_header(header: Header) -> dict[str, Any]:
    """Return the block overrides with which a call on the parent's state runs in this block."""
    return {
        "number": hex(header.number),
        "time": hex(header.timestamp),
        "baseFeePerGas": hex(header.base_fee_per_gas),
        "feeRecipient": to_hex(header.coinbase),
        "prevRandao": ZERO_HASH,
    }


def format_call(transaction: Transaction) -> dict[str, Any]:
    """Return a transaction as a call of `eth_simulateV1`."""
    call: dict[str, Any] = {"from": transaction.sender, "to": transaction.to or None, "input": transaction.data}
    call |= {"value": hex(transaction.value), "gas": hex(transaction.gas)}
    if transaction.access_list:
        call["accessList"] = [{"address": address, "storageKeys": keys} for address, keys in transaction.access_list]
    call["nonce"] = hex(transaction.nonce)
    max_fee = hex(transaction.max_fee_per_gas)
    if transaction.type < DYNAMIC_FEE:
        return call | {"gasPrice": max_fee}
    return call | {"maxFeePerGas": max_fee, "maxPriorityFeePerGas": hex(transaction.max_priority_fee_per_gas)}


def read_result(transaction_hash: bytes, result: dict[str, Any]) -> GethReceipt:
    """Decode a receipt, or the result of a simulated call. Only the logs of the mailbox are kept."""
    if result["status"] not in ("0x0", "0x1"):
        raise ValueError(f"unknown status {result['status']}")
    error = result.get("error") or {}
    message = error.get("message", "")
    revert_data = None
    if message.startswith("execution reverted"):
        revert_data = bytes.fromhex(error.get("data", "0x")[2 : 2 + 2 * MAX_REVERT_DATA_BYTES])
    logs = tuple(_read_logs(result["logs"] or ()))
    return GethReceipt(transaction_hash, result["status"] == "0x1", logs, revert_data, message[:256])


def _read_logs(logs: Iterable[dict[str, Any]]) -> Iterable[Log]:
    mailbox = to_hex(MAILBOX_ADDRESS)
    for log in logs:
        if log["address"] == mailbox:
            topics = tuple(bytes.fromhex(topic[2:]) for topic in log["topics"])
            yield Log(MAILBOX_ADDRESS, topics, bytes.fromhex(log["data"][2:]))
