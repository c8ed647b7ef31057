"""Name the releases of earlier protocol versions, and read them from the project's git history.

The build runs this file to put those releases into a package, so it may import only the standard library.
"""

import subprocess
from pathlib import Path

LAST_COMMITS = {
    22: "9a0cb2e291b53f5a56d7bf7ba7c0c2f22678f84c",
    23: "df8aae1b2358020ffec934a939233807aa620855",
}
"""The last commit of each earlier protocol version, which opens every home of that version. No entry is removed."""

_DIRECTORIES = ("sequencer", "p2p", "native")
_EMPTY_TREE = "4b825dc642cb6eb9a060e54bf8d69288fbee4904"


def locate_packaged_archive(commit: str) -> Path:
    """Return the file in which a package holds a release. A checkout has no such file."""
    return Path(__file__).with_name("releases") / f"{commit}.zip"


def archive_commit(git_directory: Path, commit: str) -> bytes | None:
    """Return the program of a commit as a zip file, or None if git, the repository or the commit is missing."""
    git = ["git", "--git-dir", str(git_directory)]
    try:
        # pip clones without the files of old commits. A diff fetches them at once, and `archive` one at a time.
        subprocess.run(
            [*git, "diff", "--stat", _EMPTY_TREE, commit, "--", *_DIRECTORIES], capture_output=True, check=True
        )
        return subprocess.run(
            [*git, "archive", "--format=zip", commit, *_DIRECTORIES], capture_output=True, check=True
        ).stdout
    except FileNotFoundError, subprocess.CalledProcessError:
        return None
