"""Read the chain from which a rollup is forked. An error, a null or a malformed result never becomes a value."""

import re
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from hashlib import sha256
from typing import Any, cast
from urllib.parse import urlsplit

import trio
from cachetools import LRUCache
from msgspec import Struct, json

from sequencer.api.encoding import encode_json
from sequencer.api.errors import ErrorCode, RevertError, RpcError
from sequencer.api.ethereum import Data, Hash, Quantity, Quantity64
from sequencer.api.l1_urls import resolve_urls
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.pin import Pin
from sequencer.protocol.ethereum.state import BLOCK_HASHES, EvmAccount, list_code_entries
from sequencer.sdk.bridge.l1 import L1Client, L1FailureKind, classify_failure
from sequencer.sdk.errors import ResponseError

MAX_CACHE_BYTES = 32 << 20
"""The memory for answers about the blocks up to a pin, which cannot change."""
ENTRY_OVERHEAD_BYTES = 256
ATTEMPTS = 8
"""How often a call is tried. A call fails after about two seconds of errors, or seven seconds of throttling."""
MAX_CONCURRENT_CALLS = 8
MAX_REFUSED_HASHES = 3
"""A provider is asked only by block number once it has refused this many block hashes in a row."""
_ORIGIN = r"(?i)https?://\S*[^\s:;]|(?<=connecting to )\(.*?\)"
"""What `L1Client` leaves of a URL, also in errors of TCP. Some providers put the secret in the host name."""
_QUERY_CODES = ErrorCode.METHOD_NOT_FOUND, ErrorCode.INVALID_PARAMS, ErrorCode.LIMIT_EXCEEDED
"""The provider's codes that a client gets too, because tools react to them with another query."""
_PRUNED = re.compile(
    r"(?i)prun|trie node|archive|historical|state.*available|\b(header|block|resource).*not found|OutOfRange"
)


class ProviderError(RpcError):
    """The provider has not answered a call. The message is one line with a remedy, and has no part of the URL."""

    def __init__(self, rollup: str, problem: str, code: ErrorCode = ErrorCode.SERVER_ERROR) -> None:
        super().__init__(code, f"fork of {rollup}: {' '.join(problem.split())}")


class UpstreamBlock(Struct):
    """A block of the upstream, reduced to the fields that the blocks of every chain have."""

    number: Quantity64
    hash: Hash
    timestamp: Quantity64


class _Location(Struct, rename="camel"):
    """The block number in a provider's answer: `number` for a block, and `block_number` for a mined transaction."""

    number: Quantity64 | None = None
    block_number: Quantity64 | None = None


class _Answer(Struct, array_like=True):
    """The result of a forwarded call, or the message and the output with which it has reverted."""

    result: Any = None
    revert: tuple[str, bytes] | None = None


class Provider:
    """The JSON-RPC endpoints of one rollup's upstream. Each method may raise `ProviderError`."""

    def __init__(self, rollup: str, urls: Sequence[str], chain_id: int | None = None) -> None:
        """Create a client of these endpoints. With a `chain_id`, an endpoint of another chain counts as faulty."""
        self.rollup = rollup
        self._client = L1Client(urls, attempts=ATTEMPTS)
        resolved = resolve_urls(",".join(urls))
        hosts = (re.escape(urlsplit(url).hostname or "") for url in resolved)
        self._origin = re.compile(rf"{_ORIGIN}|(?<!\w)(?:{'|'.join(hosts)})(?!\w)")
        self._urls = {url.rstrip("/") for url in resolved}
        self._limiter = trio.Semaphore(MAX_CONCURRENT_CALLS)
        self._answers: LRUCache[bytes, bytes] = LRUCache(
            MAX_CACHE_BYTES, lambda answer: ENTRY_OVERHEAD_BYTES + len(answer)
        )
        self._refused_hashes = 0
        if chain_id is not None:
            self._client.require_chain(chain_id)

    def has_url(self, url: str) -> bool:
        """Return whether a URL is that of one of the endpoints."""
        return url.rstrip("/") in self._urls

    async def aclose(self) -> None:
        await self._client.aclose()

    async def query[T](self, result: type[T], method: str, *parameters: object) -> T:
        """Return the decoded result of a call, which is repeated if it fails."""
        try:
            async with self._limiter:
                return await self._client.query(result, method, *parameters)
        except SequencerError as error:
            raise self._explain(error) from None

    async def query_state[T](self, pin: Pin, result: type[T], method: str, *parameters: object) -> T:
        """Call a method on the state at the pinned block, which is appended as its last parameter."""
        try:
            async with self._limiter:
                value, is_by_number = await self._client.retry(
                    partial(self._query_state_once, pin, result, method, *parameters)
                )
        except SequencerError as error:
            raise self._explain(error) from None
        if is_by_number:
            await self._check_pin(pin)
        return value

    async def _query_state_once[T](self, pin: Pin, result: type[T], method: str, *parameters: object) -> tuple[T, bool]:
        """Return a value, and whether the provider was asked by number, because not all accept a hash (EIP-1898)."""
        if self._refused_hashes < MAX_REFUSED_HASHES:
            try:
                value = await self._client.query_once(result, method, *parameters, {"blockHash": pin.hash})
            except SequencerError as error:
                if classify_failure(error) is not L1FailureKind.REFUSED:
                    raise
            else:
                self._refused_hashes = 0
                return value, False
        value = await self._client.query_once(result, method, *parameters, hex(pin.number))
        self._refused_hashes += 1
        return value, True

    async def query_states(self, pin: Pin, calls: Sequence[tuple[Any, ...]]) -> list[Any]:
        """Run `query_state` concurrently for each tuple of its other arguments, and return the results in order."""
        results: list[Any] = [None] * len(calls)
        errors: list[ProviderError] = []

        async def run(index: int) -> None:
            try:
                results[index] = await self.query_state(pin, *calls[index])
            except ProviderError as error:
                errors.append(error)
                nursery.cancel_scope.cancel()

        await self.get_chain_id()  # Each call would otherwise check a new endpoint itself.
        async with trio.open_nursery() as nursery:
            for index in range(len(calls)):
                nursery.start_soon(run, index)
        if errors:
            raise errors[0]
        return results

    async def forward[T](self, pin: Pin, result: type[T], method: str, *parameters: object) -> T:
        """Pass on a client's call about the blocks up to the pin, and return the result or raise `RevertError`.

        `result` must consist of plain JSON types. A repeated call is answered from memory.
        """
        key = sha256(encode_json([pin.hash, method, parameters]).encode()).digest()
        if (cached := self._answers.get(key)) is not None:
            answer = json.decode(cached, type=_Answer)
        else:
            answer = await self._ask_history(result, method, *parameters)
            await self._check_pin(pin)
            if answer != _Answer():  # A server that lags can answer null for something that exists.
                with suppress(ValueError):  # It is larger than the cache.
                    self._answers[key] = json.encode(answer)
        if answer.revert is not None:
            raise RevertError(*answer.revert)
        return cast("T", answer.result)

    async def _ask_history[T](self, result: type[T], method: str, *parameters: object) -> _Answer:
        try:
            async with self._limiter:
                return _Answer(await self._client.query(result, method, *parameters))
        except SequencerError as error:
            if isinstance(error, ResponseError) and classify_failure(error) is L1FailureKind.REVERTED:
                output = re.fullmatch(r"0x((?:[0-9a-fA-F]{2})*)", str(error.data.get("data")))
                return _Answer(revert=(error.message.split(": ", 2)[-1], bytes.fromhex(output[1] if output else "")))
            raise self._explain(error, is_forwarded=True) from None

    async def locate_block(self, pin: Pin, digest: bytes) -> int | None:
        """Return the number of a block, or None if the block is unknown or later than the pin."""
        return await self._locate(pin, "eth_getBlockByHash", digest, False)

    async def locate_transaction(self, pin: Pin, digest: bytes) -> int | None:
        """Return the number of a transaction's block, or None if it is unknown or later than the pin."""
        return await self._locate(pin, "eth_getTransactionByHash", digest)

    async def _locate(self, pin: Pin, method: str, digest: bytes, *options: object) -> int | None:
        key = method.encode() + digest
        if (cached := self._answers.get(key)) is not None:
            return int.from_bytes(cached)
        kind: Any = _Location | None
        found: _Location = await self.query(kind, method, digest, *options) or _Location()
        number = found.block_number if found.number is None else found.number
        if number is None or number > pin.number:
            return None
        self._answers[key] = number.to_bytes(8)
        return number

    def _explain(self, error: SequencerError, is_forwarded: bool = False) -> ProviderError:
        problem = self._origin.sub("the provider", str(error))
        code = ErrorCode.SERVER_ERROR
        if classify_failure(error) is L1FailureKind.RATE_LIMIT:
            remedy = "wait for its rate limit, or pass a provider with a higher one to --fork"
        elif _PRUNED.search(problem):
            remedy = "pass an archive node to --fork, or choose a later --fork-block"
        elif is_forwarded and isinstance(error, ResponseError):
            remedy = "change the query, or ask only about the blocks after the pin"
            code = ErrorCode(error.code) if error.code in _QUERY_CODES else code
        else:
            remedy = "check the provider and the URL of --fork"
        return ProviderError(self.rollup, f"{problem}; {remedy}", code)

    async def get_chain_id(self) -> int:
        try:
            return await self._client.get_chain_id()
        except SequencerError as error:
            raise self._explain(error) from None

    async def get_block(self, number: int | None = None) -> UpstreamBlock:
        """Return a block that must exist, by default the latest."""
        return await self.query(
            UpstreamBlock, "eth_getBlockByNumber", "latest" if number is None else hex(number), False
        )

    async def has_pruned(self, number: int) -> bool:
        """Return whether the provider says, at the first attempt, that it lacks the state after a block."""
        try:
            await self._client.query_once(Quantity, "eth_getBalance", bytes(20), hex(number))
        except SequencerError as error:
            return _PRUNED.search(self._origin.sub("", str(error))) is not None
        return False

    async def fetch(self, pin: Pin, key: str) -> dict[str, bytes]:
        """Download the state entry of a storage slot, a block hash or an account. An account comes with its code."""
        kind, name, *slot = key.split("/")
        address = f"0x{name}"
        if kind == "s":
            value = await self.query_state(pin, Quantity, "eth_getStorageAt", address, f"0x{slot[0]}")
            return {key: value.to_bytes(32).lstrip(b"\0")}
        if kind == "h":
            return {key: await self._fetch_hash(pin, pin.number - (pin.number - int(name)) % BLOCK_HASHES)}
        fields = (Quantity64, "eth_getTransactionCount"), (Quantity, "eth_getBalance"), (Data, "eth_getCode")
        nonce, balance, code = await self.query_states(pin, [(*field, address) for field in fields])
        account = EvmAccount(nonce, balance, keccak(code))
        return {key: account.to_bytes(), **dict(list_code_entries(account.code_hash, code))}

    async def _fetch_hash(self, pin: Pin, number: int) -> bytes:
        if not 0 <= number < pin.number:
            return b"" if number < 0 else pin.hash
        block = await self.get_block(number)
        if block.number != number:
            raise ProviderError(self.rollup, f"got block {block.number} instead of {number}; check the provider")
        await self._check_pin(pin)
        return block.hash

    async def _check_pin(self, pin: Pin) -> None:
        """Check that the provider's block numbers name the pin's ancestors, which a reorg or another URL can change."""
        if (await self.get_block(pin.number)).hash != pin.hash:
            remedy = "start a new devnet with a --fork-block that is final"
            raise ProviderError(self.rollup, f"the pinned block is no longer in the provider's chain; {remedy}")
