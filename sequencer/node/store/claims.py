"""The claims of recent epochs, from which users prove their balances, withdraw and exit (S9, B10).

Each epoch is one file with one checksummed frame. Files are replaced atomically, so another process can read them.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from sequencer.node.store.disk import Disk, try_read, wrap_os_errors
from sequencer.node.store.encoding import FrameKind, encode_frame, read_frame
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.errors import DecodeError
from sequencer.protocol.host.effects import PersistClaims
from sequencer.protocol.primitives import Epoch
from sequencer.protocol.results.claims import EpochClaims

CLAIMS_DIRECTORY = "claims"
RECENT_EPOCHS = 4
"""The claims of this many newest epochs are always kept."""
MAX_OLDER_EPOCHS = 4_096
MAX_OLDER_BYTES = 4 << 30
"""Limits on the other epochs. With 100,000 accounts and epochs of an hour, they cover three weeks without an anchor."""


class ClaimReader:
    """Reads a node's claims. It takes no lock, so the node may be running or stopped."""

    def __init__(self, home: Path) -> None:
        self.directory = home / CLAIMS_DIRECTORY
        self._cached: EpochClaims | None = None

    def list_epochs(self) -> list[Epoch]:
        """Return the stored epochs in ascending order."""
        with wrap_os_errors("list", self.directory):
            return sorted(int(path.stem) for path in self.directory.glob("[0-9]" * 12 + ".claims"))

    def get(self, epoch: Epoch) -> EpochClaims | None:
        """Return an epoch's claims, or None if they are missing or corrupt."""
        if (cached := self._cached) is not None and cached.epoch == epoch:
            return cached
        path = self.get_path(epoch)
        with wrap_os_errors("read", path), suppress(FileNotFoundError, DecodeError):
            frame = read_frame(try_read(path.read_bytes) or b"", 0)
            if frame is not None and (claims := decode(frame.body, EpochClaims, "claims")).epoch == epoch:
                self._cached = claims
                return claims
        return None

    def get_path(self, epoch: Epoch) -> Path:
        """Return the file of an epoch's claims."""
        return self.directory / f"{epoch:012d}.claims"


class ClaimStore(ClaimReader):
    """Writes and prunes the claims. Any thread may read, but calls to `save` must not overlap."""

    def __init__(self, home: Path, disk: Disk) -> None:
        super().__init__(home)
        self._disk = disk
        with wrap_os_errors("create", self.directory):
            self.directory.mkdir(exist_ok=True)
        disk.sync_directory(home)

    def save(self, effect: PersistClaims) -> None:
        """Store an epoch's claims durably, and delete those that are no longer needed.

        Beyond the limits, the epochs that follow the anchored one most closely are preferred, because the contract
        accepts checkpoints in order.
        """
        self._disk.replace(self.get_path(effect.claims.epoch), encode_frame(FrameKind.CLAIMS, encode(effect.claims)))
        count = size = 0
        with wrap_os_errors("prune", self.directory):
            for epoch in self.list_epochs()[:-RECENT_EPOCHS]:
                path = self.get_path(epoch)
                if epoch in effect.payable and count < MAX_OLDER_EPOCHS and size < MAX_OLDER_BYTES:
                    count, size = count + 1, size + path.stat().st_size
                else:
                    path.unlink()
