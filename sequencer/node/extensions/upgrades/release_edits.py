"""The edits that let the copy of an earlier release run beside this program. None of them changes a rule."""

import re
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from sequencer.node.extensions.execution_clients.geth.connection import GETH_VERSION, MAX_TRANSACTION_GAS

END_EPOCHS_VARIABLE = "SEQUENCER_END_EPOCHS"
"""Names a file. While that exists, the validators of an earlier release end each epoch with its next block."""


class Edit(NamedTuple):
    """The arguments of `re.sub` for one file. A release that does not need the edit has no match."""

    path: str
    pattern: str
    replacement: str


_END = r"\Z"
_GETH = "sequencer/node/extensions/execution_clients/geth"
_END_EPOCHS = f"""

import os

_compute_flags = compute_flags


def compute_flags(parent, time_ms, closing_time_ms):
    is_ending = os.path.exists(os.environ.get("{END_EPOCHS_VARIABLE}", ""))
    return _compute_flags(parent, time_ms, 0 if is_ending else closing_time_ms)
"""
_STRICT_LOOKUPS = """

import errno, pathlib, stat


def _read_mode(path, follow_symlinks):
    try:
        return path.stat(follow_symlinks=follow_symlinks).st_mode
    except ValueError:
        return 0
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENOTDIR, errno.ENAMETOOLONG, errno.ELOOP):
            raise
        return 0


pathlib.Path.exists = lambda path, *, follow_symlinks=True: _read_mode(path, follow_symlinks) != 0
pathlib.Path.is_file = lambda path, *, follow_symlinks=True: stat.S_ISREG(_read_mode(path, follow_symlinks))
pathlib.Path.is_dir = lambda path, *, follow_symlinks=True: stat.S_ISDIR(_read_mode(path, follow_symlinks))
"""

GETH_EDITS = (
    Edit(f"{_GETH}/connection.py", r"(?m)^GETH_VERSION = .*", f'GETH_VERSION = "{GETH_VERSION}"'),
    # Releases up to 0.9.0 detect a gas cap with a call that has a whole block's gas, which geth now refuses.
    Edit(
        f"{_GETH}/adapter.py",
        r"(?<=hex\()self\.geth\.gas_limit|self\.geth\.gas_limit(?= - _PROBE_GAS)",
        rf"min(\g<0>, {MAX_TRANSACTION_GAS})",
    ),
)
"""These make a release work with this program's geth, because the user has installed only one."""
EDITS = (
    # Python imports this before it adds the working directory to its path, which may be the current checkout.
    Edit("sitecustomize.py", _END, "import p2p, sequencer\n"),
    # An epoch lasts an hour. Setting the clocks ahead instead would leave block time ahead for two more hours.
    Edit("sequencer/protocol/chain/block.py", _END, _END_EPOCHS),
    # These releases were written for Python 3.13, in which a file that cannot be looked up does not count as missing.
    Edit("sitecustomize.py", _END, _STRICT_LOOKUPS),
    Edit(
        "sequencer/node/store/files.py",
        r'directory\.glob\((.*"\.seg")\)',
        r"(directory.iterdir() if directory.exists() else ()) if path.match(\1)",
    ),
    # No other user of the machine may learn a mnemonic. A resumed anvil has the balances of its accounts already.
    Edit("sequencer/testing/devnet/ready.py", r"(?m)^( +)partial\.write_text", r"\1partial.touch(0o600)\n\g<0>"),
    Edit("sequencer/testing/devnet/l1/bridge.py", r'"--mnemonic", accounts\.mnemonic, ', ""),
    *GETH_EDITS,
)


def apply_edits(tree: Path, edits: Iterable[Edit]) -> None:
    """Change the files of the release in `tree`. A missing file starts empty."""
    for edit in edits:
        path = tree / edit.path
        path.touch()
        source = path.read_text(encoding="utf-8")
        path.write_text(re.sub(edit.pattern, edit.replacement, source), encoding="utf-8")
