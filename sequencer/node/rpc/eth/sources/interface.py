"""The interface that hides who executes an Ethereum rollup."""

from collections.abc import Sequence
from typing import Protocol

from sequencer.api import ethereum as api
from sequencer.node.rpc.eth.logs import LogMatcher
from sequencer.node.rpc.eth.objects import Json
from sequencer.protocol.chain.genesis import Rollup
from sequencer.protocol.ethereum.state import EvmAccount
from sequencer.protocol.primitives import Digest


class ChainSource(Protocol):
    """The final blocks of one rollup. A method may raise `RpcError`, `UnavailableError` or `NotExecutedError`."""

    rollup: Rollup

    async def get_head_number(self) -> int: ...

    async def get_sync_state(self) -> Json | bool:
        """Return the result of `eth_syncing`, which is false only if reads show the current state."""

    async def read_headers(self, numbers: range) -> list[Json]:
        """Return the headers in a prefix of `numbers`, which must not exceed the head."""

    async def search_logs(self, matcher: LogMatcher, numbers: range) -> tuple[list[Json], int]:
        """Return the matches in a prefix of `numbers`, and the end of that prefix."""

    async def get_logs(self, criteria: api.LogCriteria) -> list[Json]:
        """Return the result of `eth_getLogs`."""

    async def list_arrivals(self, seen: int | None) -> tuple[list[Digest], int]:
        """Return the transactions that entered the pool since a position, and the current position."""

    async def simulate_legs(self, legs: Sequence[api.LegCall]) -> api.LegCallResult:
        """Simulate transactions one after another in the next block."""

    async def read_account(self, address: bytes) -> EvmAccount:
        """Return an account as the next block sees it. It has no code if it may send transactions."""

    async def get_base_fee(self) -> int:
        """Return the base fee of the next block in wei."""
