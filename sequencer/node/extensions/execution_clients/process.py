"""Run another program that cannot outlive this process."""

import os
import signal
import subprocess
from collections.abc import Sequence
from contextlib import suppress

# The kernel closes the pipe on standard input however this process ends. The subshell then sends SIGTERM to the whole
# process group, which includes the real program if the one on PATH is a wrapper script.
_WATCHDOG = (
    'exec 3<&0; (trap "" TERM; read -r _ <&3; kill -s TERM 0; kill -s CONT 0) >/dev/null 2>&1 & '
    'exec "$@" </dev/null 2>&1'
)


class ChildProcess:
    """A program in a process group of its own, which stops however this process ends.

    Args:
        command: The program and its arguments. Its standard error is merged into its standard output.
        grace_seconds: The time that it gets between SIGTERM and SIGKILL to save its state.
    """

    def __init__(self, command: Sequence[str], grace_seconds: float) -> None:
        self._grace_seconds = grace_seconds
        self.process = subprocess.Popen(
            ["/bin/sh", "-c", _WATCHDOG, "sh", *command],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )

    def stop(self) -> bytes:
        """Stop the program, block until it has exited, and return its unread output. Further calls do nothing.

        A program that outlasts the grace period is killed, and no output is returned.
        """
        if self.process.stdout is None or self.process.stdout.closed:
            return b""
        with self.process:
            try:
                # This closes the watchdog's pipe, and returns once every process of the group has closed the output.
                return self.process.communicate(timeout=self._grace_seconds)[0]
            except subprocess.TimeoutExpired:
                with suppress(ProcessLookupError, PermissionError):
                    os.killpg(self.process.pid, signal.SIGKILL)
                return b""
