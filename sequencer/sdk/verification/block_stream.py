"""The verified stream of final blocks behind `Client.follow_final`, which resumes on another node after a failure."""

import math
from collections.abc import AsyncGenerator
from itertools import cycle

import anyio

from sequencer.api.stream import BLOCKS_PATH, BlockMessage
from sequencer.protocol.errors import DecodeError, VerificationError
from sequencer.sdk.connection.routing import Router
from sequencer.sdk.connection.transport import Backoff, Connection, Endpoint
from sequencer.sdk.errors import ResponseError, UnreachableError
from sequencer.sdk.verification.epoch_sync import sync_epochs
from sequencer.sdk.verification.finality import FinalBlock, FinalityVerifier
from sequencer.sdk.verification.upgrades import UpgradeFollower

MAX_STALL_SECONDS = 30.0
MIN_BYTES_PER_SECOND = 16_000
"""A block that arrives at this rate or faster has not stalled, however large it is."""


class _Lag:
    """How far a node's deliveries have fallen behind the block times.

    A timeout alone would let a node delay the stream without bound by sending each block just in time.
    """

    def __init__(self) -> None:
        self.seconds = 0.0
        self._time_ms: int | None = None

    def update(self, waited_seconds: float, time_ms: int) -> None:
        if self._time_ms is not None:
            self.seconds = max(0.0, self.seconds + waited_seconds - (time_ms - self._time_ms) / 1000)
        self._time_ms = time_ms


async def follow_blocks(
    router: Router, upgrades: UpgradeFollower, verifier: FinalityVerifier, failover_seconds: float
) -> AsyncGenerator[FinalBlock]:
    """Yield every block from the verifier's next height exactly once. `Client.follow_final` lists the errors."""
    backoff = Backoff()
    stall_seconds = failover_seconds
    faulty: set[Endpoint] = set()  # The nodes that cannot serve the next height.
    has_other_nodes = len(router.endpoints) > 1
    for endpoint in cycle(await router.rank()):
        verifier.reset()
        genesis_hash = verifier.light.genesis.hash
        target = f"{BLOCKS_PATH}?from={verifier.next_height}&namespace={verifier.namespace}"
        try:
            async with await endpoint.connect(target, stall_seconds) as connection:
                lag = _Lag()
                while lag.seconds < failover_seconds or not has_other_nodes:
                    waiting_since = anyio.current_time()
                    # A faulty node could send useless bytes without end.
                    with anyio.fail_after(stall_seconds + MAX_STALL_SECONDS if has_other_nodes else math.inf):
                        blocks = await _receive_final(endpoint, connection, verifier, stall_seconds)
                    lag.update(anyio.current_time() - waiting_since, blocks[-1].time_ms)
                    for block in blocks:
                        yield block
                    faulty.clear()
                    backoff.reset()
                    stall_seconds = failover_seconds
        except TimeoutError:
            faulty.clear()  # This node may yet deliver the block, given more time.
            stall_seconds = max(failover_seconds, min(2 * stall_seconds, MAX_STALL_SECONDS))
        except UnreachableError:
            pass
        except (ResponseError, VerificationError, DecodeError) as error:
            if not isinstance(error, ResponseError) and verifier.light.genesis.hash == genesis_hash:
                await upgrades.update()
            if verifier.light.genesis.hash != genesis_hash:
                faulty.clear()  # The block may be valid under the new genesis.
            elif isinstance(error, ResponseError) and error.is_retryable:
                faulty.clear()  # This node is only busy.
            elif endpoint in faulty:  # Every other node has had its turn since this one first failed.
                await upgrades.check()
                raise
            else:
                faulty.add(endpoint)
        await anyio.sleep(backoff.next_delay())


async def _receive_final(
    endpoint: Endpoint, connection: Connection, verifier: FinalityVerifier, seconds: float
) -> tuple[FinalBlock, ...]:
    """Return the next final blocks, or raise `TimeoutError` once the bytes are `seconds` behind the minimum rate."""

    def extend_deadline(size: int) -> None:
        scope.deadline = min(scope.deadline + size / MIN_BYTES_PER_SECOND, anyio.current_time() + seconds)

    with anyio.fail_after(seconds) as scope:
        while True:
            message = await connection.receive(BlockMessage, extend_deadline)
            await sync_epochs(verifier.light, endpoint, message.commitment.epoch)
            if final := verifier.add(message):
                return final
