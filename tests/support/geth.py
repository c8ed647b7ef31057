"""The marker of tests that run a real geth."""

import os
import shutil

import pytest

from sequencer.node.extensions.execution_clients.geth.connection import make_install_command

needs_geth = pytest.mark.skipif(
    shutil.which("geth") is None and not os.environ.get("CI"),
    reason=f"geth is not on PATH; run `{make_install_command()}`",
)
