"""Call the L1 through the standard Ethereum JSON-RPC API, at endpoints that may fail, throttle or lag behind.

A hosted endpoint is a pool of servers, so two consecutive answers can come from different heights. The client therefore
reads state only at block numbers. A server that lacks the block then fails, and the call is repeated.
"""

import enum
import math
import random
import re
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

import anyio
from anyio.abc import AsyncResource
from msgspec import Struct

from sequencer.api.encoding import from_json, to_hex
from sequencer.api.ethereum import Data, Quantity
from sequencer.api.l1_urls import redact_urls, remove_secrets, resolve_urls
from sequencer.protocol.display import readable
from sequencer.protocol.errors import DecodeError, SequencerError, VerificationError
from sequencer.sdk.connection.transport import RESPONSE_TIMEOUT_SECONDS, Endpoint, ResponseTimeout
from sequencer.sdk.errors import ClientError, ResponseError, ThrottledError, UnreachableError

DEFAULT_ATTEMPTS = 12
MAX_CALL_SECONDS = 30.0
"""A call is not repeated after this time, once every endpoint has been tried."""
MAX_TIMEOUT_SECONDS = 60.0
"""The time that a slow endpoint gets for an answer, after shorter timeouts have not sufficed."""
MIN_RETRY_SECONDS = 0.02
MIN_RATE_LIMIT_SECONDS = 0.25
MAX_RATE_LIMIT_SECONDS = 30.0
"""The longest pause that an endpoint gets with the header `Retry-After`."""
MAX_RETRY_SECONDS = 2.0
MIN_POLL_SECONDS = 0.1
MAX_POLL_SECONDS = 6.0
MAX_RESPONSE_BYTES = 16 << 20
MAX_MESSAGE_LENGTH = 300
HEAD_ATTEMPTS = 16
"""How often a head below a known block counts as lag. After that, the chain has really become shorter."""
ARITHMETIC_PANIC = f"0x4e487b71{0x11:064x}"
"""The revert data of an overflow or underflow in Solidity."""

_RATE_LIMIT = re.compile(r"rate.?limit|too many requests|request (rate|count|limit)|per second|capacity|quota")


class L1Error(ClientError):
    """A request to the L1 failed. `reason` is the name of the contract's error if there is one, as in `WrongEpoch`."""

    def __init__(self, message: str, reason: str) -> None:
        super().__init__(message)
        self.reason = reason


class L1FailureKind(enum.Enum):
    """The kind of a failed L1 call, which determines whether and how the call is repeated."""

    RATE_LIMIT = enum.auto()
    """The endpoint has not processed the call, and wants fewer of them."""
    UNAVAILABLE = enum.auto()
    """The answer is missing, malformed or out of date."""
    REFUSED = enum.auto()
    """The endpoint objects to the call, or its answer is too large. A server that lags objects too."""
    REVERTED = enum.auto()


def get_cause(error: SequencerError) -> str:
    """Return the message of a failed call in lower case, without the endpoint and the method that it starts with."""
    return str(error).split(": ", 2)[-1].lower()


def classify_failure(error: SequencerError) -> L1FailureKind:
    """Classify an error of `L1Client.call`. Providers share few codes: -32005 is both a rate and a range limit."""
    if isinstance(error, ThrottledError):
        return L1FailureKind.RATE_LIMIT
    text = get_cause(error)
    if isinstance(error, ResponseError) and error.data.get("data") == ARITHMETIC_PANIC:
        # While anvil mines a block, it can run a call on the new state with the previous block's timestamp. The time
        # since the contract's last inbox entry is then negative.
        return L1FailureKind.UNAVAILABLE
    if isinstance(error, ResponseError) and (error.code == 3 or "revert" in text):
        return L1FailureKind.REVERTED  # This comes first because a contract's reason can have any words.
    if _RATE_LIMIT.search(text) or (isinstance(error, ResponseError) and error.code == 429):
        return L1FailureKind.RATE_LIMIT
    if isinstance(error, ResponseError):
        return L1FailureKind.REFUSED
    is_too_large = error.check == "response.size" or re.search(r"http 4(00|13)", text)
    return L1FailureKind.REFUSED if is_too_large else L1FailureKind.UNAVAILABLE


class Poller:
    """Waits between the polls for one event, in proportion to the time that has passed.

    A development chain is thus noticed within a fraction of a second, and a long wait costs one call in six seconds.
    """

    def __init__(self) -> None:
        self._started = anyio.current_time()

    @property
    def elapsed(self) -> float:
        """The seconds since the wait began."""
        return anyio.current_time() - self._started

    async def sleep(self) -> None:
        await anyio.sleep(min(max(MIN_POLL_SECONDS, self.elapsed / 4), MAX_POLL_SECONDS))


@readable()
class L1Log(Struct, rename="camel"):
    """An event of a contract."""

    address: Data
    topics: list[Data]
    data: Data
    block_number: Quantity
    removed: bool = False


@readable("status")
class L1Receipt(Struct, rename="camel"):
    """The result of a mined transaction, which a reorganization can still undo."""

    transaction_hash: Data
    block_number: Quantity
    status: Quantity
    gas_used: Quantity
    logs: list[L1Log]
    contract_address: Data | None = None

    def get_event(self, contract: bytes, topic: bytes) -> L1Log:
        """Return the first log of a contract that has this first topic, or raise `L1Error`.

        A log's position means nothing. Under Amsterdam, for example, each transfer of ether adds one (EIP-7708).
        """
        for log in self.logs:
            if log.address == contract and log.topics[:1] == [topic]:
                return log
        problem = f"the L1 transaction {to_hex(self.transaction_hash)} is mined, but its receipt lacks an event"
        raise L1Error(f"{problem} of {to_hex(contract)}; use another endpoint", "missing_logs")


@readable()
class L1Block(Struct, rename="camel"):
    """The fields of a block that the bridge uses."""

    number: Quantity
    hash: Data
    timestamp: Quantity
    base_fee_per_gas: Quantity
    transactions: list[Data]


class L1Client(AsyncResource):
    """A connection to one chain through one or more endpoints, each of which it trusts. Use it with `async with`.

    It uses one endpoint until that fails. Its errors name only the scheme, host and port of a URL.
    """

    def __init__(self, urls: str | Sequence[str], *, attempts: int = DEFAULT_ATTEMPTS) -> None:
        """Create a client that tries each call `attempts` times, or raise `LocalError` for a malformed URL.

        An endpoint is an http(s) URL, or `env:NAME` or `file:PATH` for a list that is stored there.
        """
        self._urls = resolve_urls(urls if isinstance(urls, str) else ",".join(urls))
        self._endpoints = [
            Endpoint(
                url,
                MAX_RESPONSE_BYTES,
                name=redact_urls(url),
                timeout_seconds=ResponseTimeout(RESPONSE_TIMEOUT_SECONDS, MAX_TIMEOUT_SECONDS),
            )
            for url in self._urls
        ]
        self._attempts = max(attempts, len(self._urls))
        self._current = 0
        self._chain_id: int | None = None
        self._checked: set[int] = set()
        """The endpoints that have reported the right chain since they were last unreachable."""
        self._paused_until = [-math.inf] * len(self._endpoints)
        """The time until which each endpoint gets no call, because it has answered with the HTTP status 429."""
        self._height: int | None = None
        """The number of a block that is known to exist."""

    async def aclose(self) -> None:
        for endpoint in self._endpoints:
            await endpoint.aclose()

    @property
    def url(self) -> str:
        """The scheme, host and port of the current endpoint."""
        return self._endpoints[self._current].url

    def switch_endpoint(self) -> None:
        """Use the next endpoint from now on."""
        self._current = (self._current + 1) % len(self._endpoints)

    def require_chain(self, chain_id: int) -> None:
        """Check each endpoint again before its next use, and skip it unless it serves this chain.

        By default, all endpoints must serve the chain of the first one that answers.
        """
        self._chain_id = chain_id
        self._checked.clear()

    async def retry[T](self, attempt: Callable[[], Awaitable[T]]) -> T:
        """Call `attempt` until it succeeds, with growing delays and on the next endpoint after each failure.

        Raises:
            ResponseError: The call reverted, or the only endpoint refused it.
            VerificationError: No endpoint serves the right chain.
            SequencerError: The attempts failed in another way. The message has the latest cause of each endpoint.
        """
        started = anyio.current_time()
        delay = MIN_RETRY_SECONDS
        count = len(self._endpoints)
        errors: list[SequencerError] = []
        while True:
            used = self._current
            try:
                return await attempt()
            except SequencerError as error:
                if (failure := classify_failure(error)) is L1FailureKind.REVERTED:
                    raise
                errors.append(error)
            self._current = (used + 1) % count
            is_late = len(errors) >= count and anyio.current_time() - started > MAX_CALL_SECONDS
            latest = errors[-count:]
            is_wrong_chain = len(latest) == count and all(error.check == "l1.chain_id" for error in latest)
            if len(errors) >= self._attempts or is_late or is_wrong_chain:
                if count == 1 or all(isinstance(error, VerificationError) for error in latest):
                    raise latest[-1]
                raise UnreachableError("; ".join(sorted(set(map(str, latest)))))
            if len(errors) % count == 0:
                delay = max(delay, MIN_RATE_LIMIT_SECONDS) if failure is L1FailureKind.RATE_LIMIT else delay
                await anyio.sleep(random.uniform(delay / 2, delay))
                delay = min(2 * delay, MAX_RETRY_SECONDS)

    async def call(self, method: str, parameters: list[Any]) -> Any:
        """Call a method that may safely run twice, and return its result as JSON values. Raises like `retry`."""
        return await self.retry(lambda: self.query_once(Any, method, *parameters))

    async def query[T](self, result: type[T], method: str, *parameters: object) -> T:
        """Like `call`, but decode the result. One that is malformed or unexpectedly null counts as a failure."""
        return await self.retry(lambda: self.query_once(result, method, *parameters))

    async def query_once[T](self, result: type[T], method: str, *parameters: object) -> T:
        """Make a single attempt of `query`, for use within `retry`."""
        index = self._current
        await self._check_chain(index)
        return await self._send(index, result, method, list(parameters))

    async def _check_chain(self, index: int) -> int:
        if index not in self._checked or self._chain_id is None:
            served = await self._send(index, Quantity, "eth_chainId", [])
            if self._chain_id not in (None, served):
                message = f"{self._endpoints[index].url} serves chain {served} instead of chain {self._chain_id}"
                raise VerificationError(message, check="l1.chain_id")
            self._chain_id = served
            self._checked.add(index)
        return self._chain_id

    async def _send[T](self, index: int, result: type[T], method: str, parameters: list[Any]) -> T:
        endpoint = self._endpoints[index]

        def clean(text: str, is_data: bool = False) -> str:
            text = remove_secrets(text, self._urls[index])
            if is_data and re.fullmatch("0x[0-9a-fA-F]*", text):
                return text
            return text[:MAX_MESSAGE_LENGTH]

        while (pause := min(self._paused_until) - anyio.current_time()) > 0:  # noqa: ASYNC110
            await anyio.sleep(pause)
        if (pause := self._paused_until[index] - anyio.current_time()) > 0:  # `retry` moves on to a free endpoint.
            raise ThrottledError(f"{endpoint.url}: {method}: paused after HTTP 429 Too Many Requests", pause)
        try:
            return from_json(await endpoint.call(method, parameters), result)
        except ResponseError as error:
            data = {"data": clean(str(error.data["data"]), is_data=True)} if "data" in error.data else {}
            raise ResponseError(error.code, f"{endpoint.url}: {method}: {clean(error.message)}", data) from None
        except DecodeError as error:
            raise UnreachableError(f"{endpoint.url}: {method}: unexpected result: {clean(str(error))}") from None
        except UnreachableError as error:
            if error.check == "connect":  # Another server may come back at this address.
                self._checked.discard(index)
            problem = clean(str(error).removeprefix(f"{endpoint.url}: "))
            if isinstance(error, ThrottledError):
                pause = min(max(error.retry_after_seconds, MIN_RATE_LIMIT_SECONDS), MAX_RATE_LIMIT_SECONDS)
                self._paused_until[index] = max(self._paused_until[index], anyio.current_time() + pause)
                raise ThrottledError(f"{endpoint.url}: {method}: {problem}", pause) from None
            raise UnreachableError(f"{endpoint.url}: {method}: {problem}", check=error.check) from None

    async def get_chain_id(self) -> int:
        return await self.retry(lambda: self._check_chain(self._current))

    async def get_block(self, tag: str | int) -> L1Block:
        """Return the block with a number, or with a tag such as `finalized`."""
        return await self.query(L1Block, "eth_getBlockByNumber", hex(tag) if isinstance(tag, int) else tag, False)

    async def get_head(self) -> L1Block:
        """Return the latest block. It is not older than any block or receipt that this client has seen."""
        head = await self.get_block("latest")
        if self._height is None:  # Nothing else tells whether the first answer is out of date.
            others = [await self.get_block("latest") for _ in range(2)]
            head = max(head, *others, key=lambda block: block.number)
        for attempt in range(HEAD_ATTEMPTS):
            if head.number >= (self._height or 0):
                break
            self.switch_endpoint()
            await anyio.sleep(MIN_RETRY_SECONDS * attempt)
            head = await self.get_block("latest")
        self._height = head.number
        return head

    async def get_receipt(self, transaction_hash: bytes) -> L1Receipt | None:
        """Return a transaction's receipt. None does not prove that it has not been mined, because a server may lag."""
        kind: Any = L1Receipt | None
        receipt: L1Receipt | None = await self.query(kind, "eth_getTransactionReceipt", transaction_hash)
        if receipt is not None:
            self._height = max(self._height or 0, receipt.block_number)
        return receipt

    async def get_balance(self, address: bytes, block: int | None = None) -> int:
        """Return an account's balance in wei, by default in the latest block."""
        block = (await self.get_head()).number if block is None else block
        return await self.query(Quantity, "eth_getBalance", address, hex(block))

    async def get_nonce(self, address: bytes, block: int) -> int:
        """Return the number of an account's transactions up to and including a block."""
        return await self.query(Quantity, "eth_getTransactionCount", address, hex(block))
