"""Tests of starting a devnet's node in a new interpreter."""

import os
import sys
from pathlib import Path
from typing import Any

import pytest
import trio

from sequencer.testing.devnet.fault_types import NodeFaults
from sequencer.testing.devnet.process import spawn_node, wait_until_listening

NODE = (sys.executable, "-c", """import sys; print('{"rpc": "http://node"}', flush=True); sys.stdin.read()""")


async def test_node_starts_although_posix_spawn_cannot_create_a_session(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Builds of Python for an old C library, such as those of conda-forge, lack this option."""
    posix_spawn = os.posix_spawn

    def spawn_without_setsid(*arguments: Any, setsid: bool = False, **options: Any) -> int:
        if setsid:
            raise NotImplementedError
        return posix_spawn(*arguments, **options)

    monkeypatch.setattr(os, "posix_spawn", spawn_without_setsid)
    child = spawn_node("val0", tmp_path, NODE, NodeFaults())
    try:
        await wait_until_listening(child)
    finally:
        with trio.CancelScope(shield=True):
            await child.stop()
    assert child.rpc == "http://node"
