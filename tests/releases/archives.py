"""Pack a sample, and find anything in it that must not be published."""

import re
import tarfile
from collections.abc import Iterator
from pathlib import Path, PurePosixPath

from sequencer.api.contracts import CREATE2_DEPLOYER_CODE
from tests.releases.program import SCRATCH

HOST_NAME = "localhost"
"""The name that the machine has during a recording, because RocksDB writes it into each of its tables."""
OMITTED = (SCRATCH, "__pycache__", "geth", "node.log", "output.log", "jwt.hex", "state/LOG", "state/LOG.old.*")
"""The output of programs, which has local paths, and what an executor creates again for its client."""

_FORBIDDEN = {
    "a local path": re.compile(rb"(?<![\w./-])/(?:tmp|var|home|root|work|Users|usr|opt|private)/[\w.]"),
    "a host name": re.compile(rb"host\.identity(?!%s)" % HOST_NAME.encode()),
    "the code of the CREATE2 deployer": re.compile(
        re.escape(CREATE2_DEPLOYER_CODE[-24:]) + b"|" + CREATE2_DEPLOYER_CODE[-24:].hex().encode()
    ),
}


def pack(directory: Path, path: Path) -> None:
    """Write a directory's files to a new archive, without their owners and times."""
    # The homes of a network have nearly the same files, which only this preset's dictionary is large enough to see.
    with tarfile.open(path, "x:xz", preset=9) as archive:
        for entry in sorted(directory.iterdir()):
            archive.add(entry, entry.name, filter=_make_anonymous)


def _make_anonymous(member: tarfile.TarInfo) -> tarfile.TarInfo | None:
    if any(PurePosixPath(member.name).match(pattern) for pattern in OMITTED):
        return None
    return member.replace(mtime=0, uid=0, gid=0, uname="", gname="", deep=False)


def find_private_data(path: Path) -> Iterator[str]:
    """Describe each trace of the recording machine in an archive, and each copy of another project's code."""
    with tarfile.open(path) as archive:
        for member in archive:
            if member.uname or member.gname or member.uid or member.gid:
                yield f"{member.name} has an owner"
            if member.issym() or member.islnk():
                yield f"{member.name} is a link"
            elif (file := archive.extractfile(member)) is not None:
                data = file.read()
                yield from (f"{member.name} has {what}" for what, pattern in _FORBIDDEN.items() if pattern.search(data))
