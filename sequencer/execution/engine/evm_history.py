"""The states of an EVM rollup's recent blocks, and what else is needed to replay those blocks.

Ethereum tools pin a block number and query it for a while. `VersionHistory` counts the sequencer's heights, which pass
much faster than the blocks of a quiet rollup. An *empty* block changes only the keys that record it, so the history
keeps its header and derives its state on demand.
"""

import zlib
from array import array
from bisect import bisect_right
from collections import deque
from dataclasses import dataclass, field

from sequencer.execution.engine.history import PROOF_MS
from sequencer.protocol.ethereum.block import EMPTY_LIST_ROOT, EvmBlock, Header
from sequencer.protocol.ethereum.block_inputs import BlockInputs
from sequencer.protocol.ethereum.hashing import keccak
from sequencer.protocol.ethereum.state import BLOCK_HASHES, HEAD_KEY, make_block_hash_key, read_bytes, read_head
from sequencer.protocol.primitives import Height
from sequencer.protocol.state.state_tree import StateTree

MAX_BLOCKS = 256
"""Limit on the blocks whose state is stored, unless they are younger than `PROOF_MS`."""
MIN_BLOCKS = 8
"""Retained regardless of their size, because the latest durable block trails execution."""
MAX_BYTES = 32 << 20
"""The memory for tree nodes that only older blocks use, and for inputs and headers. An idle day takes about 18 MB."""
MAX_EMPTY_RUN = 4_096
"""After this many empty blocks, the next one's state is stored, so that an idle history can shrink in steps."""
_HEADER_OVERHEAD_BYTES = 56


@dataclass(slots=True)
class _Run:
    """A block whose state is stored, and the empty blocks that follow it."""

    number: int
    state: StateTree
    inputs: BlockInputs
    size: int
    """The memory that a replay of the block needs: its inputs, and the nodes of its parent's state that it replaced."""
    heights: array[int]
    """The sequencer's height that produced the block's state, followed by those of the empty blocks."""
    empty_size: int = 0
    """The memory that the empty blocks need."""
    headers: list[bytes] = field(default_factory=list)
    """The headers of the empty blocks. They are compressed, because half of each is zeros."""


class EvmHistory:
    """The state after each of one rollup's latest blocks."""

    def __init__(self, state: StateTree, height: Height, is_restored: bool = False) -> None:
        """Start the history with the rollup's state after `height`.

        `is_restored` means that the state comes from a snapshot, so the height that sealed its latest block is unknown.
        """
        self._newest = read_head(state).number
        self._restored = self._newest if is_restored else None
        self._runs = deque([_Run(self._newest, state, BlockInputs(), 0, array("Q", [height]))])
        self._latest = deque([state], MIN_BLOCKS)
        """The states that most queries ask for, whether or not their blocks are empty."""
        self.heads = deque[EvmBlock](maxlen=MIN_BLOCKS)
        """On an external rollup, the last block of each of the latest heights that sealed any, however old they are."""
        self._size = 0
        self._derived: tuple[int, StateTree] | None = None

    def append(self, state: StateTree, inputs: BlockInputs, height: Height) -> None:
        """Add the state after the next block, that block's inputs, and the height that sealed it."""
        parent = self._latest[-1]
        run = self._runs[-1]
        size = state.replaced_bytes - parent.replaced_bytes
        self._newest += 1
        self._latest.append(state)
        head = read_head(state)  # A system transaction that only has logs leaves the state as it is.
        is_empty = (head.state_root, head.transactions_root) == (parent.root, EMPTY_LIST_ROOT)
        if is_empty and len(run.headers) < MAX_EMPTY_RUN:
            run.headers.append(zlib.compress(read_bytes(state, HEAD_KEY), 1))
            run.heights.append(height)
            # Later empty blocks replace only nodes that earlier ones have created, and that nothing retains.
            size = size * (len(run.headers) <= BLOCK_HASHES) + len(run.headers[-1]) + _HEADER_OVERHEAD_BYTES
            run.empty_size += size
        else:
            size += inputs.measure()
            self._runs.append(_Run(self._newest, state, inputs, size, array("Q", [height])))
        self._size += size
        while len(self._runs) > 1 and self._should_evict():
            self._size -= self._runs.popleft().empty_size + self._runs[0].size
            self._runs[0].inputs = BlockInputs()

    def _should_evict(self) -> bool:
        may_shrink = self._newest + 1 - self._runs[1].number >= MIN_BLOCKS
        if may_shrink and self._size > MAX_BYTES:
            return True
        return len(self._runs) > MAX_BLOCKS and self._measure_span_ms() >= PROOF_MS

    def _measure_span_ms(self) -> int:
        return 1_000 * (read_head(self._latest[-1]).timestamp - read_head(self._runs[1].state).timestamp)

    @property
    def numbers(self) -> range:
        """The numbers of the retained blocks."""
        return range(self._runs[0].number, self._newest + 1)

    def _find_run(self, number: int) -> _Run:
        return self._runs[bisect_right(self._runs, number, key=lambda run: run.number) - 1]

    def get_height(self, number: int) -> Height | None:
        """Return the height that produced a block's state, or None if that is unknown or the block is not retained."""
        if number not in self.numbers or number == self._restored:
            return None
        run = self._find_run(number)
        return run.heights[number - run.number]

    def get_at(self, height: Height) -> StateTree | None:
        """Return the state after one of the sequencer's heights, or None if it is not retained."""
        if (index := bisect_right(self._runs, height, key=lambda run: run.heights[0])) == 0:
            return None
        run = self._runs[index - 1]
        return self.get(run.number + bisect_right(run.heights, height) - 1)

    def get_header(self, number: int) -> Header | None:
        """Return a block's header, or None if the block is not retained."""
        if number not in self.numbers:
            return None
        run = self._find_run(number)
        if number == run.number:
            return read_head(run.state)
        return Header.from_bytes(zlib.decompress(run.headers[number - run.number - 1]))

    def get(self, number: int) -> StateTree | None:
        """Return the state after a block, or None if it is not retained. An old empty block takes milliseconds."""
        if number not in self.numbers:
            return None
        if self._newest - number < len(self._latest):
            return self._latest[number - self._newest - 1]
        if self._derived is None or self._derived[0] != number:
            run = self._find_run(number)
            writes = {}
            for earlier in range(max(run.number, number - BLOCK_HASHES) + 1, number + 1):
                writes[HEAD_KEY] = header = zlib.decompress(run.headers[earlier - run.number - 1])
                writes[make_block_hash_key(earlier)] = keccak(header)
            self._derived = number, run.state.update(writes)
        return self._derived[1]

    def get_inputs(self, number: int) -> BlockInputs | None:
        """Return the inputs of a block, or None unless the states before and after it are retained."""
        if number not in self.numbers[1:]:
            return None
        run = self._find_run(number)
        return run.inputs if number == run.number else BlockInputs()
