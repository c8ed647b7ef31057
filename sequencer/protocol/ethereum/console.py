"""The `console.log` of Hardhat and forge-std, which calls an account without code. No result depends on its output."""

from typing import NamedTuple

CONSOLE_ADDRESS = b"console.log".rjust(20, b"\0")
MAX_CONSOLE_CALLS = 1_000
MAX_CONSOLE_BYTES = 256 * 1_024
"""Limit on the recorded calldata of one transaction."""


class ConsoleOutput(NamedTuple):
    """The calls that a transaction has made to the console, including those in frames that reverted."""

    calls: tuple[tuple[int, bytes], ...]
    """The chain id and the calldata of each call, in order."""
    omitted: int
    """The number of later calls, which exceeded a limit."""


class ConsoleRecorder:
    """Collects the `console.log` calls of one chain at one height. Beyond a limit, it only counts them."""

    def __init__(self) -> None:
        self.outputs: dict[bytes, ConsoleOutput] = {}
        """By transaction hash."""
        self._calls = 0
        self._bytes = 0

    def add(self, digest: bytes, output: ConsoleOutput) -> None:
        if digest in self.outputs:  # Its bundle has started again (A56).
            return
        if self._calls >= MAX_CONSOLE_CALLS or self._bytes >= MAX_CONSOLE_BYTES:
            output = ConsoleOutput((), len(output.calls) + output.omitted)
        self._calls += len(output.calls)
        self._bytes += sum(len(data) for _, data in output.calls)
        self.outputs[digest] = output
