"""Record the samples of a release with that release itself: `python -m tests.releases.record_samples COMMIT`.

It takes about five minutes, and needs Linux, geth, anvil and Rust. Pass `--same-formats` for a release that writes
every file as the one before it did. That release then gets only its description.

A later release may need other commands, so change the recorder as the commands change. The tests must go on reading
the facts of the earlier samples. Let a new kind of file occur in a sample, and add it to `test_sample_files.py`.
"""

import os
import shutil
import socket
import sys
import tempfile
from argparse import ArgumentParser, RawDescriptionHelpFormatter
from pathlib import Path

import msgspec

from sequencer.node.extensions.cargo import build_prover
from tests.releases.archives import HOST_NAME, find_private_data, pack
from tests.releases.program import Program
from tests.releases.recorder.bridge import record_bridge
from tests.releases.recorder.byzantine import record_byzantine
from tests.releases.recorder.clients import record_clients
from tests.releases.recorder.devnet import record_devnet
from tests.releases.recorder.fork import record_fork
from tests.releases.recorder.homes import record_homes
from tests.releases.recorder.replay import record_replay
from tests.releases.recorder.source import extract_release
from tests.releases.samples import (
    ARCHIVE_SUFFIX,
    DESCRIPTION_FILE,
    DIGESTS,
    FACTS_FILE,
    compute_digests,
    find_samples_with_formats,
)
from tests.support.tools import TOOL_PATH

RECORDERS = {
    "devnet": record_devnet,
    "clients": record_clients,
    "byzantine": record_byzantine,
    "fork": record_fork,
    "homes": record_homes,
    "bridge": record_bridge,
    "replay": record_replay,
}


def record_release(commit: str, scratch: Path, *, has_same_formats: bool) -> None:
    """Add a release's directory and digests. Nothing is added unless all its samples are complete."""
    tree = scratch / "tree"
    release = extract_release(commit, tree)
    if release.directory.exists():
        sys.exit(f"{release.version} is recorded already, and its samples never change; pass another release's commit")
    if has_same_formats and find_samples_with_formats(release) is None:
        sys.exit(f"--same-formats: no samples have the formats of {release.version}; omit the option")
    output = scratch / "output"
    output.mkdir()
    if not has_same_formats:
        for name in RECORDERS:
            _record_sample(name, Program(tree, scratch / name), output / f"{name}{ARCHIVE_SUFFIX}")
    (output / DESCRIPTION_FILE).write_bytes(msgspec.json.format(msgspec.json.encode(release)) + b"\n")
    shutil.move(output, release.directory)
    with DIGESTS.open("a") as digests:
        digests.writelines(f"{line}\n" for line in compute_digests(release))


def _record_sample(name: str, program: Program, archive: Path) -> None:
    program.write_json(FACTS_FILE, RECORDERS[name](program))
    pack(program.directory, archive)
    if findings := list(find_private_data(archive)):
        sys.exit(f"the sample {name} cannot be published: {'; '.join(findings)}")
    print(f"{archive.name}: {archive.stat().st_size:,} bytes", flush=True)


def _hide_host_name() -> None:
    """Start this program again in a namespace of its own, unless the machine already has the neutral name."""
    if socket.gethostname() != HOST_NAME:
        rename = ["sh", "-c", f'hostname {HOST_NAME} && exec "$@"', "sh"]
        os.execvp("unshare", ["unshare", "--map-root-user", "--uts", *rename, sys.executable, *sys.orig_argv[1:]])


def main() -> None:
    parser = ArgumentParser(description=__doc__, formatter_class=RawDescriptionHelpFormatter)
    parser.add_argument("commit", help="the commit of the release")
    parser.add_argument("--same-formats", action="store_true", help="record no samples")
    arguments = parser.parse_args()
    if not arguments.same_formats:
        build_prover()  # A recorded command that had to compile it would exceed its time limit.
        _hide_host_name()
    os.environ["PATH"] = TOOL_PATH
    with tempfile.TemporaryDirectory() as scratch:
        record_release(arguments.commit, Path(scratch), has_same_formats=arguments.same_formats)


if __name__ == "__main__":
    main()
