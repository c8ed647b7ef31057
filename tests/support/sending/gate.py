"""TCP relays in front of a devnet's nodes, which stop one submission so that a test can apply a fault to it."""

import math
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from typing import Any

import trio

from sequencer.api.genesis_condition import SUBMITTING_METHODS
from sequencer.api.stream import SUBMIT_PATH
from sequencer.testing import Devnet, wait_until
from sequencer.testing.chaos.relay import start_relays

WAIT_SECONDS = 60


async def _wait_for_other_thread(condition: Callable[[], bool]) -> None:
    options: dict[str, Any] = {"abandon_on_cancel": True}  # libp2p installs outdated trio stubs.
    await trio.to_thread.run_sync(wait_until, condition, math.inf, "the test", **options)


class Gate:
    """Passes all traffic, except that after `arm` it holds the next submission, and then the answer to that."""

    def __init__(self) -> None:
        self.urls: dict[str, str] = {}
        """The URL of each node's relay."""
        self.is_down = False
        """Whether every connection breaks at once, except that of a held request."""
        self.is_stopped = False
        self._triggers: tuple[str, ...] = ()
        self._stage = "idle"
        self._is_holding = False
        self._node = ""

    def arm(self, triggers: tuple[str, ...] = SUBMITTING_METHODS) -> None:
        """Hold the next request for a method whose name starts with one of `triggers`."""
        self._triggers = triggers
        self._stage = "armed"

    def wait_for_request(self) -> str:
        """Wait until a request is held, and return the node that it is for."""
        wait_until(lambda: self._stage == "holding request", WAIT_SECONDS, "a submission")
        return self._node

    def forward(self) -> None:
        """Pass the request on, and wait until its answer is held."""
        self._stage = "forwarded"
        wait_until(lambda: self._stage == "holding answer", WAIT_SECONDS, "the answer")

    def release(self, *, is_lost: bool) -> None:
        """Deliver the answer, or break its connection."""
        self._stage = "lost" if is_lost else "idle"
        wait_until(lambda: not self._is_holding, WAIT_SECONDS, "the relay")

    async def _hold(self, stage: str) -> None:
        self._stage = stage
        self._is_holding = True
        try:
            await _wait_for_other_thread(lambda: self._stage != stage or self.is_stopped)
        finally:
            self._is_holding = False

    async def _relay(self, name: str, client: trio.SocketStream, node: trio.SocketStream) -> None:
        is_held = False

        async def copy_requests() -> None:
            nonlocal is_held
            is_pipeline = False
            while (data := bytes(await client.receive_some())) and not self.is_down:
                is_submission = is_pipeline or any(trigger.encode() in data for trigger in self._triggers)
                is_pipeline |= data.startswith(b"GET ") and SUBMIT_PATH.encode() in data
                if is_submission and self._stage == "armed":
                    self._node = name
                    await self._hold("holding request")
                    is_held = True
                await node.send_all(data)
            nursery.cancel_scope.cancel()

        async def copy_answers() -> None:
            nonlocal is_held
            while (data := bytes(await node.receive_some())) and (is_held or not self.is_down):
                if is_held:
                    is_held = False
                    await self._hold("holding answer")
                    if self._stage == "lost":
                        break
                await client.send_all(data)
            nursery.cancel_scope.cancel()

        with suppress(ExceptionGroup):  # Either end may break its connection.
            async with trio.open_nursery() as nursery:
                nursery.start_soon(copy_requests)
                nursery.start_soon(copy_answers)
        if is_held:  # The client has stopped waiting for the answer.
            self._stage = "holding answer"

    async def serve(self, urls: dict[str, str]) -> None:
        """Run a relay for each of these nodes until `is_stopped`."""
        async with trio.open_nursery() as nursery:
            for name, url in urls.items():
                (self.urls[name],) = await start_relays(nursery, [url], partial(self._relay, name))
            await _wait_for_other_thread(lambda: self.is_stopped)
            nursery.cancel_scope.cancel()


@contextmanager
def open_gate(devnet: Devnet) -> Iterator[Gate]:
    """Run a gate in front of all nodes of a devnet, in real or in virtual time."""
    gate = Gate()
    urls = {name: devnet.get_url(name) for name in devnet.nodes}
    with ThreadPoolExecutor(1) as pool:
        serving = pool.submit(trio.run, gate.serve, urls)
        try:
            wait_until(lambda: len(gate.urls) == len(urls), WAIT_SECONDS, "the relays")
            yield gate
        finally:
            gate.is_stopped = True
            serving.result()
