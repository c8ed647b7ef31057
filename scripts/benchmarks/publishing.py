"""Time `sequencer bundle publish` on large files, against a plain program on the SDK's `open_sender`.

    python -m scripts.benchmarks.publishing

Both publish each line of a file in order, and so use one nonce key and one of four validators. The plain program keeps
no journal, and does not survive any failure. Each time is that of the whole process, until it has verified the last
commit. The two take turns on one network, and each figure is the median of the rounds, except for the highest memory.
"""

import argparse
import os
import statistics
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

import trio

from scripts.support.tables import Row, format_table, print_table
from sequencer.cli.output import print_diagnostic
from sequencer.protocol.errors import LocalError
from sequencer.sdk import Account, BundleBuilder, Client, Completion, Status, open_sender, pack_entries, sign_bundle

FILES = ((25_000, 4_000), (1_000_000, 10))
"""The number of lines of each file, and the bytes of a line."""
ROUNDS = 5
_ROLLUP = "feed"
_MAX_OPEN_BUNDLES = 128
_RSS_UNIT_BYTES = 1 if sys.platform == "darwin" else 1_024


class Run(NamedTuple):
    """What one process has taken."""

    seconds: float
    memory_mb: float


async def _publish_plainly(url: str, path: Path) -> None:
    def check(completion: Completion) -> None:
        if completion.status is not Status.COMMIT:
            raise LocalError(f"a bundle has failed: {completion}")

    async with Client(url) as client:
        await client.fetch_genesis()
        payer = Account((await client.get_dev_accounts())[0].seed)
        account = await client.get_account(payer)
        async with open_sender(client, check, max_transactions=_MAX_OPEN_BUNDLES) as sender:
            with path.open("rb") as file:
                groups = pack_entries(line.rstrip() for line in file)
                for sequence, group in enumerate(groups, account.sequences[0]):
                    builder = BundleBuilder(client.genesis).add_data(_ROLLUP, payer, group)
                    await sender.send(sign_bundle(builder.build(payer, sequence, account.height), [payer]))
            await sender.drain()


def _write_lines(path: Path, count: int, size: int) -> None:
    with path.open("w") as file:
        file.writelines(os.urandom(size // 2).hex() + "\n" for _ in range(count))


def _time_program(directory: Path, *arguments: str) -> Run:
    """Run a module with its journals in `directory`, or raise `LocalError` if it fails."""
    environment = os.environ | {"XDG_STATE_HOME": str(directory)}
    log_path = directory / "errors.txt"
    started = time.monotonic()
    with log_path.open("w") as log:
        command = [sys.executable, "-m", *arguments]
        with subprocess.Popen(command, env=environment, stdout=subprocess.DEVNULL, stderr=log) as process:
            _, status, usage = os.wait4(process.pid, 0)
    if status:
        raise LocalError(f"{arguments[0]} has failed: {log_path.read_text()[-1_000:]}")
    return Run(time.monotonic() - started, usage.ru_maxrss * _RSS_UNIT_BYTES / 1e6)


def _measure_file(count: int, size: int, rounds: int) -> Row:
    # The plain program is this module, and must not pay for these imports.
    from sequencer.testing import Devnet
    from sequencer.testing.devnet.temporary import temporary_directory

    commands = []
    plain = []
    with temporary_directory() as directory, Devnet(4, f"{_ROLLUP}:data", time="real", strict=False) as devnet:
        path = str(directory / "lines.txt")
        _write_lines(Path(path), count, size)
        url = devnet.get_url("val0")
        for _ in range(rounds):
            commands.append(
                _time_program(directory, "sequencer", "bundle", "publish", _ROLLUP, "--lines", path, "--rpc", url)
            )
            plain.append(_time_program(directory, "scripts.benchmarks.publishing", "--plain", url, path))
            print_diagnostic(f"  command {commands[-1].seconds:.1f} s, plain program {plain[-1].seconds:.1f} s")
    command_seconds = statistics.median(run.seconds for run in commands)
    plain_seconds = statistics.median(run.seconds for run in plain)
    return {
        "File": f"{count:,} lines of {size:,} bytes",
        "Seconds": command_seconds,
        "MB per second": count * size / 1e6 / command_seconds,
        "Memory in MB": max(run.memory_mb for run in commands),
        "Seconds of the plain program": plain_seconds,
        "Share of its rate": plain_seconds / command_seconds,
    }


def compare_publishers(rounds: int = ROUNDS, scale: float = 1) -> str:
    """Return the table, or raise `SequencerError` if a publication fails."""
    return format_table([_measure_file(max(1, round(count * scale)), size, rounds) for count, size in FILES])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=ROUNDS)
    parser.add_argument("--scale", type=float, default=1, help="factor for the number of lines")
    parser.add_argument("--plain", nargs=2, metavar=("URL", "FILE"), help="run only the plain program")
    options = parser.parse_args()
    if options.plain:
        trio.run(_publish_plainly, options.plain[0], Path(options.plain[1]))
        return 0
    return print_table(lambda: compare_publishers(options.rounds, options.scale))


if __name__ == "__main__":
    sys.exit(main())
