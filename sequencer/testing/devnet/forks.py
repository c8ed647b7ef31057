"""The options `--fork` and `--fork-block`, which choose the blocks that a devnet's genesis pins (A56)."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import AsyncExitStack, aclosing
from pathlib import Path
from typing import Any, NamedTuple

from sequencer.api.contracts import MULTICALL_ADDRESS
from sequencer.api.ethereum import Data, Quantity64
from sequencer.api.l1_urls import make_absolute, resolve_urls
from sequencer.node.fork.cache import UpstreamCache, create_cache, get_cache_path
from sequencer.node.fork.provider import Provider, ProviderError, UpstreamBlock
from sequencer.node.genesis.rollups import parse_rollups
from sequencer.node.home.config import FORK_CACHE_NAME
from sequencer.node.prover.program import get_cache_directory
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import encode
from sequencer.protocol.errors import LocalError
from sequencer.protocol.ethereum.pin import PIN_KEY, Pin
from sequencer.protocol.ethereum.state import make_account_key, read_account
from sequencer.testing.devnet.errors import DevnetError

PRUNING_DEPTH = 256
"""Twice the number of recent states that geth keeps by default."""


class ForkOptions(NamedTuple):
    """The providers' URLs and the requested block numbers, by rollup name."""

    urls: dict[str, str]
    blocks: dict[str, int]


class Fork(NamedTuple):
    """What a new genesis needs to know about one upstream."""

    pin: Pin
    nonces: Mapping[bytes, int]
    """Those of the funded accounts, whose new contracts would otherwise collide with their earlier ones."""
    has_multicall: bool
    is_pruning: bool
    """Whether the provider seems to drop old states, so that it will stop serving the pinned one."""

    def apply(self, entries: dict[str, bytes]) -> None:
        """Turn a rollup's genesis state into that of a fork."""
        entries[PIN_KEY] = encode(self.pin)
        for address, nonce in self.nonces.items():
            entries[make_account_key(address)] = read_account(entries, address)._replace(nonce=nonce).to_bytes()
        if self.has_multicall:
            del entries[make_account_key(MULTICALL_ADDRESS)]


def parse_fork_options(urls: Sequence[str], blocks: Sequence[str], rollups: str) -> ForkOptions:
    """Parse the `NAME=URL` and `NAME=NUMBER` entries, or raise `LocalError`. No message repeats an entry."""
    names, options = [each.name for each in parse_rollups(rollups) if each.supports.controls], ForkOptions({}, {})
    for name, url in _split_entries("--fork", "URL", urls, names).items():
        try:
            resolve_urls(url)
        except LocalError as error:
            raise DevnetError(f"--fork {name}: {error}", "usage") from None
        options.urls[name] = make_absolute(url)
    for name, number in _split_entries("--fork-block", "NUMBER", blocks, names).items():
        if not (number.isdecimal() and len(number) < 20):
            raise DevnetError(f"--fork-block {name}: expected a decimal block number", "usage")
        options.blocks[name] = int(number)
    return options


def _split_entries(option: str, value: str, entries: Sequence[str], names: Collection[str]) -> dict[str, str]:
    values = dict(entry.partition("=")[::2] for entry in entries)
    if len(values) < len(entries) or not values.keys() <= set(names):
        expected = f"NAME={value}, at most once for each embedded EVM rollup ({', '.join(names)})"
        raise DevnetError(f"{option}: expected {expected}", "usage")
    return values


async def pin_forks(options: ForkOptions, funded: Collection[bytes]) -> dict[str, Fork]:
    """Choose the block of each upstream and check that its state is served, or raise `DevnetError`.

    If any block is requested, each other chain gets its last block up to the latest requested one's time.
    """
    for name in options.blocks.keys() - options.urls.keys():
        raise DevnetError(f"--fork-block {name}: requires --fork {name}=URL", "usage")
    async with AsyncExitStack() as stack:
        providers = {
            name: await stack.enter_async_context(aclosing(Provider(name, [url]))) for name, url in options.urls.items()
        }
        try:
            heads = {name: await provider.get_block() for name, provider in providers.items()}
            blocks = {name: await _get_block(providers[name], heads[name], n) for name, n in options.blocks.items()}
            time = max(block.timestamp for block in (blocks or heads).values())
            for name in providers.keys() - blocks.keys():
                blocks[name] = await _find_block_at(providers[name], heads[name], time)
            return {name: await _inspect(each, heads[name], blocks[name], funded) for name, each in providers.items()}
        except ProviderError as error:
            raise DevnetError(str(error), "fork_provider") from None


async def _get_block(provider: Provider, head: UpstreamBlock, number: int) -> UpstreamBlock:
    if number > head.number:
        raise ProviderError(provider.rollup, f"the latest block is {head.number}; choose an earlier --fork-block")
    try:
        return await provider.get_block(number)
    except ProviderError:
        if await provider.query(Any, "eth_getBlockByNumber", hex(number), False) is not None:
            raise
    remedy = "pass an archive node to --fork, or choose a later --fork-block"
    raise ProviderError(provider.rollup, f"the provider does not have block {number}; {remedy}")


async def _find_block_at(provider: Provider, head: UpstreamBlock, time: int) -> UpstreamBlock:
    """Return the last block up to a time. The search starts at the head, because old blocks may be pruned."""
    found, later, step = head, head.number + 1, 1
    while found.timestamp > time:
        if found.number == 0:
            raise ProviderError(provider.rollup, "the chain began after the other pin; give it a --fork-block too")
        found, later, step = await _get_block(provider, head, max(0, found.number - step)), found.number, 2 * step
    while later - found.number > 1:
        middle = await provider.get_block((found.number + later) // 2)
        found, later = (middle, later) if middle.timestamp <= time else (found, middle.number)
    return found


async def _inspect(provider: Provider, head: UpstreamBlock, block: UpstreamBlock, funded: Collection[bytes]) -> Fork:
    pin = Pin(await provider.get_chain_id(), block.number, block.hash, block.timestamp)
    multicall = await provider.query_state(pin, Data, "eth_getCode", MULTICALL_ADDRESS)
    nonces = await provider.query_states(pin, [(Quantity64, "eth_getTransactionCount", address) for address in funded])
    is_pruning = await provider.has_pruned(max(0, head.number - PRUNING_DEPTH))
    return Fork(pin, dict(zip(funded, nonces, strict=True)), bool(multicall), is_pruning)


def adopt_chain_ids(rollups: str, forks: Mapping[str, Fork]) -> str:
    """Return the `--rollups` option with the upstream's chain id for each fork that names none."""
    entries = rollups.split(",")
    taken = {each.chain_id for each, text in zip(parse_rollups(rollups), entries, strict=True) if ":chain_id=" in text}
    for index, entry in enumerate(entries):
        if (name := entry.partition(":")[0]) in forks and ":chain_id=" not in entry:
            if (chain_id := forks[name].pin.chain_id) in taken:
                remedy = f"give it its own with {name}:evm:chain_id=N in --rollups"
                raise DevnetError(f"--fork {name}: another rollup has the chain id {chain_id}; {remedy}", "usage")
            taken.add(chain_id)
            entries[index] += f":chain_id={chain_id}"
    return ",".join(entries)


def create_caches(directory: Path, genesis: Genesis, kept: Iterable[str]) -> None:
    """Create the caches of a new devnet. Those of the `kept` rollups are links to the user's cache directory."""
    local, shared = directory / FORK_CACHE_NAME, get_cache_directory() / FORK_CACHE_NAME
    for pin in {genesis.pins[genesis.get_rollup_by_name(name).id] for name in kept}:
        create_cache(shared, pin)
        local.mkdir(exist_ok=True)
        get_cache_path(local, pin).symlink_to(get_cache_path(shared, pin).absolute())
    for pin in genesis.pins.values():
        create_cache(local, pin)


def check_resumed_forks(directory: Path, genesis: Genesis, options: ForkOptions) -> None:
    """Raise `LocalError` if the options name other pins than the genesis, or a cache is missing."""
    pins = {genesis.get_rollup(rollup).name: pin for rollup, pin in genesis.pins.items()}
    for name in (*options.urls, *options.blocks):
        if name not in pins or options.blocks.get(name) not in (None, pins[name].number):
            created = f"with --fork-block {name}={pins[name].number}" if name in pins else f"without --fork {name}"
            remedy = "omit the option to resume it, or choose another --home"
            raise DevnetError(f"{directory} was created {created}; {remedy}", "conflicting_option")
    for pin in pins.values():
        UpstreamCache(directory / FORK_CACHE_NAME, pin).close()
