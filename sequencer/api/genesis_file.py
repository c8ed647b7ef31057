"""Read the file that holds a network's genesis."""

from __future__ import annotations

from pathlib import Path

from sequencer.protocol.chain.genesis import MAX_GENESIS_BYTES, Genesis
from sequencer.protocol.errors import DecodeError, LocalError
from sequencer.protocol.version import ProtocolVersionError


class GenesisFileError(LocalError):
    """A file does not hold a valid genesis."""

    reason = "invalid_genesis"


def read_genesis(path: Path, *, as_predecessor: bool = False) -> Genesis:
    """Read a genesis in its canonical encoding. With `as_predecessor`, it may be of an earlier protocol version.

    Raises:
        GenesisFileError: The file is too large or is not a valid genesis.
        OSError: The file cannot be read.
    """
    with path.open("rb") as file:
        data = file.read(MAX_GENESIS_BYTES + 1)  # The decoder rejects the extra byte.
    try:
        if as_predecessor:
            return Genesis.from_predecessor_bytes(data)
        return Genesis.from_bytes(data)
    except ProtocolVersionError as error:
        remedy = "or the current genesis.bin if the network has been upgraded"
        raise GenesisFileError(f"{path}: {error.reason}, {remedy}", check="genesis.format") from None
    except DecodeError as error:
        raise GenesisFileError(
            f"{path} is not a valid genesis ({error}); if another version of sequencer created it, "
            "run that version or create a new network in an empty directory",
            check="genesis.format",
        ) from None
