"""The interface between an executor and one kind of execution client (A37)."""

from typing import NamedTuple, Protocol

from sequencer.protocol.errors import LocalError
from sequencer.protocol.host.execution_api import ClientBlock, Trial
from sequencer.protocol.primitives import Digest

MAX_MESSAGE_CHARACTERS = 512


def clean_message(text: str) -> str:
    """Shorten a client's text and remove its control characters, because it may quote a stranger's transaction."""
    return "".join(character if character.isprintable() else " " for character in text[:MAX_MESSAGE_CHARACTERS])


class BlockHashes(NamedTuple):
    """The hashes that follow from a stored block."""

    parent: Digest
    own: Digest
    """The hash that executors certify, which covers all of the stored data."""
    client: Digest
    """The hash that the client reports while this block is its head."""


class CommittedBlock(NamedTuple):
    """The result of committing a block."""

    data: bytes
    """Everything that another client needs to replay the block."""
    failed: Digest | None
    """The id of the first bundle that has failed in it."""


class QuotedClientError(LocalError):
    """A failure whose message quotes the client. It may hold the rollup's data, so only the node's log shows it."""


class Adapter(Protocol):
    """Drives one execution client. Each method raises `SequencerError` if the client fails."""

    first_hash: Digest
    """The hash that executors certify for block 0."""
    reset_remedy: str
    """Tells an operator how to return the client to block 0."""

    async def open(self) -> None:
        """Prepare the client at the start and after each failure, and check that it can run the rollup."""

    async def read_head(self) -> tuple[int, Digest]:
        """Return the number of the client's last block, and the hash that the client gives it."""

    async def try_block(self, block: ClientBlock, first: int) -> Trial:
        """Run the next block without keeping it, and return the results of the bundles from the index `first` on."""

    async def commit(self, block: ClientBlock) -> CommittedBlock:
        """Make the next block final. If it already is the client's head, only return its result."""

    async def replay(self, data: bytes) -> Digest:
        """Commit a stored block that follows the client's head, and return the hash that the client gives it."""

    def read_hashes(self, data: bytes) -> BlockHashes:
        """Return the hashes of a block from an untrusted source, or raise `DecodeError`. This does no I/O."""
