"""Download the blocks of a rollup from its other executors, and check them against a certified hash (A37)."""

import math
import random
from collections.abc import Awaitable, Callable, Mapping, Sequence
from typing import TypeAlias

import trio

from sequencer.api.l1_urls import hide_secrets
from sequencer.node.extensions.execution_clients.adapter import Adapter
from sequencer.node.extensions.execution_clients.block_store import MAX_PAGE_BLOCKS, RollupBlockStore, StoredRollupBlock
from sequencer.protocol.errors import DecodeError, LocalError
from sequencer.protocol.primitives import Digest
from sequencer.sdk.errors import ClientError

PAGE_TIMEOUT_SECONDS = 60
MAX_PAGE_TIMEOUT_SECONDS = 480

PageSource: TypeAlias = Callable[[int, int], Awaitable[Sequence[bytes]]]
"""Returns another executor's `block_store.read_page`."""


async def download_blocks(
    store: RollupBlockStore, adapter: Adapter, sources: Mapping[str, PageSource], number: int, block_hash: Digest
) -> None:
    """Add the blocks up to a certified one to the store. No source is trusted.

    The newest block comes first, so each one is checked against a hash before it takes any space. Each source gets
    one request, and further ones go to the source whose latest page came fastest. If no source is left and one
    was only too slow, all are asked again with twice the time. The blocks of a failed download are not requested again.

    Raises:
        LocalError: No source has the blocks, or they do not continue the stored ones.
    """
    last = number
    first = store.last_number + 1
    problems: dict[str, Exception] = {}
    timeout_seconds = PAGE_TIMEOUT_SECONDS
    seconds_per_block = dict.fromkeys(random.sample(list(sources), len(sources)), -math.inf)
    while number >= first:
        if (staged := await trio.to_thread.run_sync(store.get_staged, number, block_hash)) is not None:
            _, block_hash = await trio.to_thread.run_sync(_verify, adapter, [staged], number, block_hash)
            number -= 1
            continue
        if not seconds_per_block:
            was_too_slow = any(isinstance(problem, trio.TooSlowError) for problem in problems.values())
            if not was_too_slow or timeout_seconds >= MAX_PAGE_TIMEOUT_SECONDS:
                break
            timeout_seconds *= 2
            seconds_per_block = dict.fromkeys(problems, -math.inf)
        name = min(seconds_per_block, key=seconds_per_block.__getitem__)
        started = trio.current_time()
        try:
            with trio.fail_after(timeout_seconds):
                page = (await sources[name](first, number))[: min(MAX_PAGE_BLOCKS, number + 1 - first)]
            seconds = trio.current_time() - started
            blocks, block_hash = await trio.to_thread.run_sync(_verify, adapter, page, number, block_hash)
        except (ClientError, DecodeError, trio.TooSlowError) as error:
            problems[name] = error
            del seconds_per_block[name]
            continue
        seconds_per_block[name] = seconds / len(blocks)
        await trio.to_thread.run_sync(store.stage, blocks)
        number -= len(blocks)
    if number >= first:
        remedy = "list the RPC URL of an executor that has it in executor.peers"
        causes = "".join(
            f"; {hide_secrets(name)}: {str(problem)[:100] or 'timed out'}" for name, problem in problems.items()
        )
        raise LocalError(f"this executor lacks the certified block {number}; {remedy}{causes}")
    if await trio.to_thread.run_sync(store.list_hashes, number, number) != [block_hash]:
        raise LocalError(f"this executor's block {number} is not the certified one; start again with an empty home")
    if last >= first:
        await trio.to_thread.run_sync(store.append_staged, last)


def _verify(
    adapter: Adapter, page: Sequence[bytes], number: int, block_hash: Digest
) -> tuple[list[StoredRollupBlock], Digest]:
    """Check a page that starts with the block of this number and hash. Return its blocks and the hash before them."""
    if not page:
        raise DecodeError("blocks", "is empty")
    blocks = []
    for depth, data in enumerate(page):
        hashes = adapter.read_hashes(data)
        if hashes.own != block_hash:
            raise DecodeError("blocks", "do not lead to the certified hash")
        blocks.append(StoredRollupBlock(number - depth, block_hash, data))
        block_hash = hashes.parent
    return blocks, block_hash
