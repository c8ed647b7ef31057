"""The file in which a home keeps the next genesis, once peers have proven it (U7). The next release reads it too."""

from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Annotated

from msgspec import Meta

from sequencer.node.home.home import Home
from sequencer.node.home.upgrades import SUCCESSOR_FILE
from sequencer.node.store.disk import Disk
from sequencer.protocol.chain.commitment import Commitment
from sequencer.protocol.chain.epoch_change import EpochChange
from sequencer.protocol.chain.genesis import Genesis
from sequencer.protocol.codec import CHUNK_LENGTH, WireStruct, decode, encode, join_chunks
from sequencer.protocol.crypto.hashing import Tag, hash_tagged
from sequencer.protocol.errors import DecodeError, SequencerError, VerificationError
from sequencer.protocol.light.client import check_upgrade_from
from sequencer.protocol.primitives import Digest
from sequencer.protocol.version import PROTOCOL_VERSION, read_protocol_version
from sequencer.vm.discovery import load_node_vms


class Successor(WireStruct, frozen=True, dict=True):
    """A genesis under which the committee has continued the chain."""

    hash: Digest
    file: bytes
    halt: Commitment
    """The last commitment under the earlier genesis."""
    epoch_changes: tuple[Annotated[tuple[EpochChange, ...], Meta(min_length=1, max_length=CHUNK_LENGTH)], ...]
    """The changes up to the halt that the node's store lacked, in chunks."""

    def validate(self) -> None:
        if hash_tagged(Tag.GENESIS, self.file) != self.hash:
            raise DecodeError("file", "does not have the proven hash")

    @cached_property
    def genesis(self) -> Genesis:
        """The decoded file. It raises `DecodeError` for a later protocol version."""
        return Genesis.from_bytes(self.file)

    def list_epoch_changes(self) -> tuple[EpochChange, ...]:
        return join_chunks(self.epoch_changes)

    def find_obstacle(self, home: Home) -> str | None:
        """Return what the operator must do before the node can run this genesis, or None if it can."""
        try:
            if (version := read_protocol_version(self.file)) != PROTOCOL_VERSION:
                return f"restart the node with the release that has protocol version {version}"
            check_upgrade_from(self.genesis, self.halt)
            executed = [rollup.id for rollup in self.genesis.rollups if rollup.name == home.config.executor.rollup]
            load_node_vms(self.genesis, executed)
        except VerificationError:
            return "it is no planned upgrade of this chain, so ask the network's operators what has happened"
        except SequencerError as error:
            return f"{error}; then restart the node"
        return None


def read_successor(home: Path, genesis: Genesis) -> Successor | None:
    """Return the saved successor of `genesis`, or None if it is missing.

    A damaged file counts as missing, because peers can prove it again.
    """
    with suppress(FileNotFoundError, DecodeError):
        successor: Successor = decode((home / SUCCESSOR_FILE).read_bytes(), Successor, SUCCESSOR_FILE)
        if successor.halt.genesis_hash == genesis.hash:
            return successor
    return None


def read_followed_successor(home: Home) -> Successor | None:
    """Return the saved successor of a home's genesis, unless the operator has pinned that genesis."""
    return None if home.config.sync.pin_genesis else read_successor(home.path, home.genesis)


def save_successor(home: Path, successor: Successor) -> None:
    """Durably save a proven successor, in place of that of an earlier genesis."""
    Disk().replace(home / SUCCESSOR_FILE, encode(successor))
