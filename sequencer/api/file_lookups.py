"""Ask whether files exist, without taking an error for a missing file.

`Path.exists`, `is_file`, `is_dir`, `glob` and `walk`, and their relatives in `os`, hide errors such as a failing disk
or a missing permission. These functions raise `OSError` instead. They follow links, so a broken link counts as missing.
"""

import errno
import stat
from collections.abc import Iterator
from fnmatch import fnmatchcase
from pathlib import Path

_NOTHING_THERE = (errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG)


def exists(path: Path) -> bool:
    """Return whether anything is at a path."""
    return _read_mode(path) is not None


def is_file(path: Path) -> bool:
    """Return whether a regular file is at a path."""
    return stat.S_ISREG(_read_mode(path) or 0)


def is_dir(path: Path) -> bool:
    """Return whether a directory is at a path."""
    return stat.S_ISDIR(_read_mode(path) or 0)


def is_absent(path: Path) -> bool:
    """Return whether it is known that nothing is at a path. This is false instead of raising an error.

    A broken link or a file in place of one of its directories leaves that open, as a volume may not be mounted there.
    """
    try:
        for depth, part in enumerate((path, *path.parents)):
            try:
                part.lstat()
            except FileNotFoundError:
                continue
            return depth > 0 and exists(part)
    except OSError:
        pass
    return False


def list_matches(directory: Path, pattern: str) -> list[Path]:
    """Return the sorted paths that match a pattern such as `*.log` or `*/genesis`. A missing directory has none."""
    name, _, rest = pattern.partition("/")
    try:
        paths = sorted(path for path in directory.iterdir() if fnmatchcase(path.name, name))
    except OSError as error:
        if error.errno not in _NOTHING_THERE:
            raise
        return []
    return [match for path in paths for match in list_matches(path, rest)] if rest else paths


def walk(root: Path) -> Iterator[tuple[Path, list[str], list[str]]]:
    """Like `Path.walk`, for a directory that must exist."""

    def fail(error: OSError) -> None:
        raise error

    return root.walk(on_error=fail)


def ensure_directory(path: Path, mode: int = 0o777, *, parents: bool = False) -> None:
    """Create a directory unless it exists. `mkdir` alone would report a failed look-up as "File exists"."""
    if not is_dir(path):
        path.mkdir(mode, parents=parents, exist_ok=True)


def _read_mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except ValueError:  # The path has a character that no name can have.
        return None
    except OSError as error:
        if error.errno not in _NOTHING_THERE:
            raise
        return None
