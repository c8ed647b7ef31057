"""Let one user's concurrent commands take turns, so that each sees the sequence numbers of the earlier ones."""

import fcntl
from contextlib import ExitStack, suppress

import trio

from sequencer.api.file_lookups import ensure_directory
from sequencer.protocol.directories import get_runtime_directory
from sequencer.protocol.ethereum.transaction import ADDRESS_BYTES

POLL_SECONDS = 0.05
MAX_WAIT_SECONDS = 30


async def take_turn(address: bytes, turn: ExitStack) -> None:
    """Wait for the turn of a payer or an Ethereum sender, which lasts until `turn` is closed.

    A command proceeds without its turn if necessary. It then only risks being reported as replaced.
    """
    # A command can need both kinds of turn, so they must not share a file.
    kind = "sender" if len(address) == ADDRESS_BYTES else "payer"
    path = get_runtime_directory() / f"{kind}-{address[:1].hex()}.lock"
    with suppress(OSError), trio.move_on_after(MAX_WAIT_SECONDS):
        ensure_directory(path.parent, mode=0o700, parents=True)
        file = turn.enter_context(path.open("ab"))
        while True:
            with suppress(BlockingIOError):
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return
            await trio.sleep(POLL_SECONDS)
