"""Feed a light client with the proofs of epoch changes from an untrusted node (E8)."""

import time
from collections.abc import Callable

import anyio

from sequencer.api import methods
from sequencer.api.results.blocks import EpochChangeInfo
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.codec import U64_MAX, decode
from sequencer.protocol.errors import UnknownEpochError, VerificationError
from sequencer.protocol.light.client import LightClient
from sequencer.protocol.primitives import Epoch
from sequencer.sdk.connection.transport import Backoff, RpcCaller
from sequencer.sdk.errors import ResponseError

MAX_RETRIES = 5


def get_time_ms() -> int:
    """Return the Unix time against which the trusting period is measured."""
    return time.time_ns() // 1_000_000


async def sync_epochs(light: LightClient, node: RpcCaller, epoch: Epoch = U64_MAX) -> None:
    """Apply proofs until the committee of `epoch` is known or the node has no more. Raises like `LightClient.apply`."""
    while light.is_behind(epoch):
        first = light.next_epoch
        trust = light.trust
        for info in await fetch_epoch_changes(node, first):
            change = decode(info.bytes, EpochChange, "epoch_change")
            if not light.is_behind(epoch) and change.commitment.genesis_hash != light.genesis.hash:
                return  # The rest of the page lies after an upgrade.
            light.apply(change, get_time_ms())
        if light.trust is not None:
            raise VerificationError(f"trust: the node has no proof that epoch {first} has ended", check="trust.missing")
        if trust is None and light.next_epoch == first:
            return


async def fetch_epoch_changes(node: RpcCaller, first: Epoch) -> list[EpochChangeInfo]:
    """Fetch one page of proofs of epoch changes, and retry if the node's rate limit refuses the request."""
    params = methods.EpochChangesParams(first)
    backoff = Backoff()
    for _ in range(MAX_RETRIES):
        try:
            return await node.request(methods.GET_EPOCH_CHANGES, params)
        except ResponseError as error:
            if not error.is_retryable:
                raise
            await anyio.sleep(backoff.next_delay(error.retry_after_ms))
    return await node.request(methods.GET_EPOCH_CHANGES, params)


async def verify_with_sync[T](light: LightClient, node: RpcCaller, verify: Callable[[], T]) -> T:
    """Call `verify`. If it needs a committee that is not known yet, fetch the proofs and call it again."""
    if light.trust is not None:
        await sync_epochs(light, node, 0)
    try:
        return verify()
    except UnknownEpochError as error:
        await sync_epochs(light, node, error.epoch)
    return verify()
