"""Record one open journal of each paying command, for `test_saved_journals.py`.

Run this file with a checkout of the release first on PYTHONPATH, and save its output as `journals-VERSION.json`. It
needs anvil. The sample `bridge` has the journal of `init`.
"""

import json
import os
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from pathlib import Path

import pytest

from sequencer.cli.main import main
from sequencer.sdk.bridge import transactions
from sequencer.sdk.sending.submission import Submission
from sequencer.testing import Devnet
from sequencer.testing.rpc import call
from tests.support.devnet import run_json
from tests.support.sending.ways import GAS, ROLLUPS, WAYS, Cell, _fill_in
from tests.support.tools import TOOL_PATH

OPTIONS = ["--param", f"evm_max_item_gas={GAS}"]
COMMANDS = {way.name: way for way in WAYS if way.command}


def make_cell(devnet: Devnet, directory: Path, line: str) -> Cell:
    """Return accounts that depend only on a command line."""
    return Cell(devnet, None, directory / line.replace(" ", "_"), None)


def run_line(cell: Cell, line: str, *options: str) -> int:
    """Run a command as if the devnet's homes were in `/net`, because their paths are part of two journals' names."""
    words = [*_fill_in(line, cell), "--rpc", cell.devnet.get_url("val0"), *options]
    resolve = Path.resolve

    def move_home(path: Path, strict: bool = False) -> Path:
        is_home = str(path) in words and path.is_dir()
        return Path("/net", path.name) if is_home else resolve(path, strict)

    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(cell.directory))
        patch.setattr(Path, "resolve", move_home)
        return main(words)


@contextmanager
def _interrupt_sending() -> Iterator[None]:
    async def interrupt(sender: object, *_: object) -> None:
        if isinstance(sender, Submission):
            sender.is_exposed = True
        raise KeyboardInterrupt

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Submission, "submit", interrupt)
        patch.setattr(transactions, "broadcast", interrupt)
        yield


def _record(cell: Cell, line: str, *options: str) -> dict[str, str]:
    if line in COMMANDS:
        cell.fund(COMMANDS[line])
    _fill_in(line, cell)  # A signed file must be written before sending is interrupted.
    with _interrupt_sending():
        assert run_line(cell, line, *options) == 3, line
    (path,) = cell.directory.glob("sequencer/*/payments/*.json")
    return {"path": str(path.relative_to(cell.directory)), "text": path.read_text()}


def record(directory: Path) -> dict[str, dict[str, str]]:
    journals = {}
    with Devnet(1, ROLLUPS, options=OPTIONS, time="virtual", seed=1, strict=False) as devnet:
        for line in [*(line for line, way in COMMANDS.items() if not way.is_real), "account faucet ADDRESS"]:
            journals[line] = _record(make_cell(devnet, directory, line), line)
    with Devnet(1, ROLLUPS, options=["--l1", "anvil"], strict=False) as devnet:
        for line in (line for line, way in COMMANDS.items() if way.is_real):
            journals[line] = _record(make_cell(devnet, directory, line), line)
        devnet.pause("val0")
        run_json(devnet, "bridge", "deposit", "inner", "1gwei", "--wait", "0")
        call(devnet.ready["l1"]["rpc"], "evm_increaseTime", 30 * 86_400)
        call(devnet.ready["l1"]["rpc"], "evm_mine")
        devnet.kill("val0")
        for line in ("bridge freeze", "bridge exit"):
            options = ("--genesis", devnet.ready["genesis"])
            cell = make_cell(devnet, directory, line)
            journals[line] = _record(cell, line, *options)
            assert run_line(cell, line, *options) == 0, line
    return journals


if __name__ == "__main__":
    os.environ["PATH"] = TOOL_PATH
    with tempfile.TemporaryDirectory() as scratch, redirect_stdout(sys.stderr):
        os.environ["XDG_STATE_HOME"] = os.environ["XDG_RUNTIME_DIR"] = scratch
        recorded = record(Path(scratch))
    print(json.dumps(recorded, indent=1))
