"""Send bundles as an application does, through `Client.transact` with the URLs of all nodes.

The rest of the workload signs with counters of its own and picks its nodes, so it cannot notice a fault of the SDK.
"""

import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path

import trio

from sequencer.api.genesis_file import read_genesis
from sequencer.api.keys import read_key
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.errors import SequencerError
from sequencer.protocol.items.bundle import MAX_NONCE_KEY
from sequencer.protocol.items.outcome import Status
from sequencer.sdk.builder import Account, BundleBuilder, operation
from sequencer.sdk.client import Client
from sequencer.sdk.errors import NotFinalError
from sequencer.testing.devnet.accounts import HOT_ACCOUNT
from sequencer.testing.devnet.ready import Ready
from sequencer.testing.devnet.tool_calls import open_tool_client
from sequencer.testing.devnet.traffic.legs import Mark
from sequencer.testing.invariants import Invariant, Sample

INTERVAL_SECONDS = 0.5
MAX_LEGS = 2


class Application:
    """One SDK client that writes a new key twice a second, on embedded rollups that have the operation `set`."""

    def __init__(
        self,
        ready: Ready,
        rollups: Sequence[Rollup],
        urls: Sequence[str],
        fail: Callable[[Invariant, str], None],
    ) -> None:
        self.rollups = [rollup.name for rollup in rollups if rollup.has_operations and not rollup.executors][:MAX_LEGS]
        self.commits = 0
        self.last_commit_sent_at = 0.0
        """When the newest bundle that has committed was sent, as a value of `time.monotonic`."""
        self.last_error = "none"
        self._genesis = read_genesis(Path(ready["genesis"]))
        self._urls = urls
        self._fail = fail
        self._committed_heights: dict[str, int] = {}
        """The height at which each key was written, according to its receipt."""
        self._refusals: dict[str, str] = {}
        """The keys that can never be written according to the SDK, each with its error."""
        (key_file,) = (entry["key_file"] for entry in ready["accounts"] if entry["name"] == HOT_ACCOUNT)
        self._payer = Account(read_key(Path(key_file)))
        self._free_nonce_keys = deque(range(MAX_NONCE_KEY + 1))

    def check_state(self, sample: Sample) -> None:
        """Report a state that contradicts what the SDK has told its caller."""
        for rollup in sample.rollups.keys() & self.rollups:
            state = sample.rollups[rollup]
            for key, error in list(self._refusals.items()):
                if key in state:
                    self._fail("atomicity", f"a bundle took effect on {rollup}, although the SDK raised {error}")
            for key, height in list(self._committed_heights.items()):
                if height <= sample.height and key not in state:
                    self._fail("atomicity", f"the SDK reported a commit at height {height}, but {rollup} lacks {key}")

    def run(self, stopped: threading.Event) -> None:
        """Send bundles until `stopped` is set."""
        trio.run(self._run, stopped)

    async def _run(self, stopped: threading.Event) -> None:
        async with open_tool_client(self._urls, self._genesis) as client, trio.open_nursery() as nursery:
            while not stopped.is_set():
                if self._free_nonce_keys:
                    nursery.start_soon(self._send, client, self._free_nonce_keys.popleft())
                await trio.sleep(INTERVAL_SECONDS)
            nursery.cancel_scope.cancel()

    async def _send(self, client: Client, nonce_key: int) -> None:
        sent_at = time.monotonic()
        builder = BundleBuilder(self._genesis)
        key = Mark.draw().key
        for rollup in self.rollups:
            builder.add_leg(rollup, self._payer, [operation("set", key, 1)])
        try:
            receipt = await client.transact(builder, self._payer, nonce_key=nonce_key)
        except SequencerError as error:
            self.last_error = f"{type(error).__name__}: {error}"
            if not isinstance(error, NotFinalError):
                self._refusals[key] = self.last_error
            return
        finally:
            self._free_nonce_keys.append(nonce_key)
        if receipt.status is Status.COMMIT:
            self.commits += 1
            self._committed_heights[key] = receipt.decided_height
            self.last_commit_sent_at = max(self.last_commit_sent_at, sent_at)
        else:
            self.last_error = f"a bundle aborted with {receipt.reason}"
