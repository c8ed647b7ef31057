"""The `new` command, which creates a forge and viem project from the files in `template`."""

import shlex
import shutil
from pathlib import Path
from typing import Annotated

from typer import Argument

from sequencer.api.file_lookups import exists, is_dir, walk
from sequencer.api.usage import CommandError, JsonFlag
from sequencer.cli.output import print_json, print_line, print_lines, print_result

TEMPLATE = Path(__file__).parents[1] / "template"
SOURCES = Path(__file__).parents[2] / "api/contracts/src"
CONTRACTS = ("BridgedToken.sol", "ICalls.sol", "IMailbox.sol", "Token.sol")
RENAMED = {"gitignore": ".gitignore", "README.txt": "README.md"}
"""The names that some template files get in a new project.

Under their real names, these files would apply to this repository and its documentation.
"""


def new(
    directory: Annotated[Path, Argument(metavar="DIR", help="A new or empty directory.")], as_json: JsonFlag = False
) -> None:
    """Create a cross-chain project for forge and viem.

    It has a bridged token, a library for testing cross-chain calls and bundles in Solidity, tests, and a script that
    deploys to a devnet's two EVM chains and sends both.
    """
    if exists(directory) and (not is_dir(directory) or any(directory.iterdir())):
        raise CommandError(f"DIR: {directory} is not an empty directory; choose a new one")
    paths = [parent / name for parent, _, names in walk(TEMPLATE) for name in names]
    files = {str(path.relative_to(TEMPLATE)): path for path in paths}
    files = {RENAMED.get(name, name): path for name, path in files.items()}
    files |= {f"src/{name}": SOURCES / name for name in CONTRACTS}
    for name, source in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(source, directory / name)  # An installation's files may be read-only, so their mode is dropped.
    if as_json:
        print_json({"directory": str(directory), "files": sorted(files)})
        return
    print_line(f"Created {directory}. It needs Foundry and Node.js.", "bold")
    print_lines(["", "Start the chains in another terminal, and leave them running"], "bold cyan")
    print_line(f"  cd {shlex.quote(str(directory))}")  # The dashboard reads the ABIs in the devnet's directory.
    print_line("  sequencer devnet --evm --validators 1")
    print_lines(["", "Then run"], "bold cyan")
    steps = {
        f"cd {shlex.quote(str(directory))}": "Enter the project",
        "forge test": "Run cross-chain calls and bundles on forks of both chains",
        "npm install": "Install viem",
        "npm test": "Check on the devnet that a revert undoes both chains",
        "npm run deploy": "Deploy to both chains, send a cross-chain call, and send a bundle that aborts",
        "sequencer bundle trace ID": "Show why it aborted; the script prints this command with the id",
    }
    print_result(steps, indent="  ")
    print_line()
    print_line("If the devnet prints an RPC URL other than http://127.0.0.1:8600, export it as SEQUENCER_RPC first.")
