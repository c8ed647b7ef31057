"""The interface that the scripts in scripts/fault_injection still use. New code uses `sequencer.devnet.Devnet`."""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator, Sequence

from sequencer.devnet.api import Devnet, wait_until

__all__ = ["Cluster", "wait_until"]


class Cluster(Devnet):
    """A devnet that restarts nodes outside its supervisor, so that they can run under a wrapper such as `strace`."""

    def __init__(self, *arguments: str) -> None:
        super().__init__(options=arguments)

    def restart(self, node: str, prefix: Sequence[str] = ()) -> subprocess.Popen[bytes]:  # type: ignore[override]
        return self._start_unsupervised(node, prefix)

    @contextlib.contextmanager
    def paused(self, names: Sequence[str]) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            for pid in map(self.get_pid, names):
                os.kill(pid, signal.SIGSTOP)
                stack.callback(os.kill, pid, signal.SIGCONT)
            yield
