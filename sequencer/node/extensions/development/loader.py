"""Load the values of an upstream that a computation has missed, so that it can go on or start again."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, closing
from weakref import WeakValueDictionary

import trio

from sequencer.api.health import Problem
from sequencer.api.l1_urls import resolve_urls
from sequencer.node.extensions.development.cache import UpstreamCache
from sequencer.node.extensions.development.provider import Provider, ProviderError
from sequencer.node.home.home import Home
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.ethereum.pin import Pin
from sequencer.protocol.primitives import RollupId
from sequencer.vm.extensions.ethereum.upstream import NotLoadedError, Upstream

RETRY_SECONDS = 0.5


class RemoteUpstream(Upstream):
    """An upstream whose values come from a provider, by way of the cache that all nodes share."""

    def __init__(self, rollup: Rollup, pin: Pin, cache: UpstreamCache, provider: Provider | None) -> None:
        super().__init__(rollup, cache.get)
        self.pin = pin
        self._cache = cache
        self._provider = provider
        self._locks: WeakValueDictionary[str, trio.Lock] = WeakValueDictionary()

    @property
    def provider(self) -> Provider:
        """The client of the upstream's JSON-RPC endpoints.

        Raises `ProviderError` on a node without a URL, which can use only the values that other nodes have loaded.
        """
        if self._provider is None:
            raise ProviderError(self.rollup.name, f"this node has no provider; set fork.urls.{self.rollup.name}")
        return self._provider

    async def load(self, key: str) -> None:
        """Make an account, a slot or a block hash readable, or raise `ProviderError`."""
        async with self._locks.setdefault(key, trio.Lock()):
            if self.covers(key) and self._cache.get(key) is None:
                await trio.to_thread.run_sync(self._cache.add, await self.provider.fetch(self.pin, key))


@asynccontextmanager
async def open_upstreams(home: Home) -> AsyncIterator[dict[RollupId, RemoteUpstream]]:
    """Open the upstream of each forked rollup without any request. Raise `LocalError` if a cache is missing."""
    settings = home.config.fork
    is_synced = home.config.storage.durability == "fsync"
    upstreams = {}
    async with AsyncExitStack() as stack:
        for rollup_id, pin in home.genesis.pins.items():
            rollup = home.genesis.get_rollup(rollup_id)
            provider = None
            cache = stack.enter_context(closing(UpstreamCache(home.path / settings.cache_directory, pin, is_synced)))
            if urls := settings.urls.get(rollup.name):
                provider = Provider(rollup.name, resolve_urls(urls, home.path), pin.chain_id)
                await stack.enter_async_context(aclosing(provider))
            upstreams[rollup_id] = RemoteUpstream(rollup, pin, cache, provider)
        yield upstreams


async def load_missing(missing: NotLoadedError) -> None:
    """Load the value at which a computation within `run_loading` has paused.

    Raises:
        NotLoadedError: The provider has failed, which is the error's cause. Code that handles the `RpcError` of a
            transaction thus cannot mistake that failure for one.
    """
    assert isinstance(missing.upstream, RemoteUpstream)
    try:
        await missing.upstream.load(missing.key)
    except ProviderError as error:
        raise missing from error


async def run_loading[T](attempt: Callable[[], Awaitable[T]]) -> T:
    """Return the result of `attempt`, loading each upstream value that it lacks and then running it again.

    `attempt` must have no side effect before it misses a value. Raises `ProviderError` if a value cannot be loaded.
    """
    while True:
        try:
            return await attempt()
        except NotLoadedError as error:
            if isinstance(error.__cause__, ProviderError):
                raise error.__cause__ from None
            upstream = error.upstream
            key = error.key
        assert isinstance(upstream, RemoteUpstream)
        await upstream.load(key)


class BlockLoader:
    """Loads the upstream values that the block in execution needs.

    It retries forever, because validators would disagree if some of them gave up.
    """

    def __init__(self, get_missing: Callable[[], NotLoadedError | None]) -> None:
        self._get_missing = get_missing
        self._problem: str | None = None

    def find_wait(self) -> Callable[[], Awaitable[None]] | None:
        """Return a function that loads the value for which execution waits, or None if execution can continue."""
        return None if self._get_missing() is None else self._load

    async def _load(self) -> None:
        while (missing := self._get_missing()) is not None:  # State sync can replace the block meanwhile.
            assert isinstance(missing.upstream, RemoteUpstream)
            try:
                await missing.upstream.load(missing.key)
                break
            except ProviderError as error:
                self._problem = f"all rollups wait for {missing.key}; {error}"
            await trio.sleep(RETRY_SECONDS)
        self._problem = None

    def find_problems(self) -> Iterator[tuple[Problem, str]]:
        """Report the key for which execution waits, once the provider has failed to supply it."""
        if self._problem is not None:
            yield Problem.UPSTREAM_UNAVAILABLE, self._problem
