"""Apply the supervisor's fault settings inside a node process.

The settings arrive on standard input, one line at a time. The first line is read before the node opens its store or a
port, so a restarted node never runs without its faults. Each later line is acknowledged.
"""

import ctypes
import errno
import fcntl
import os
import random
import signal
import sys
import time
from collections.abc import Callable
from dataclasses import replace

import msgspec

from p2p.network import Network, NetworkConfig
from sequencer.node.hooks import make_libp2p_network
from sequencer.node.store.disk import Durability
from sequencer.testing.devnet.fault_types import NodeFaults
from sequencer.testing.devnet.faults.answers import AnswerFilter
from sequencer.testing.devnet.faults.links import Interface

STDIN = 0
STDERR = 2
PR_SET_PDEATHSIG = 1


def continue_when_orphaned() -> None:
    """Have the kernel continue this process when the supervisor dies. A paused one cannot see its stdin close."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, ctypes.c_ulong(signal.SIGCONT))


class FaultInjector:
    """Provides a devnet node's network, RPC filter, disk and clock. Creating it waits for the first settings."""

    def __init__(
        self, durability: Durability, acknowledge: Callable[[], None], on_outcome: Callable[[str], None]
    ) -> None:
        self._durability = durability
        self._acknowledge = acknowledge
        continue_when_orphaned()
        with open(STDIN, "rb", buffering=0, closefd=False) as stdin:
            self._interface = Interface(msgspec.json.decode(stdin.readline() or b"{}", type=NodeFaults))
        self.wrap_rpc = AnswerFilter(lambda: self._interface.faults.rpc_loss, on_outcome, random.Random()).wrap
        self._partial_line = b""
        # Like a wrong system clock, the skew must reach every reader in the process, including libp2p.
        self._read_system_time_ns = time.time_ns
        time.time_ns = self._read_time_ns
        time.time = lambda: self._read_time_ns() / 1e9

    def on_input(self, data: bytes) -> None:
        *lines, self._partial_line = (self._partial_line + data).split(b"\n")
        for line in lines:
            self._interface.update(msgspec.json.decode(line, type=NodeFaults))
            self._acknowledge()

    def make_network(self, config: NetworkConfig) -> Network:
        return make_libp2p_network(replace(config, wrap_socket=self._interface.wrap_socket))

    def sync_file(self, descriptor: int) -> None:
        if self._interface.faults.has_disk_errors:
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        if self._interface.faults.has_stalled_writes:
            fcntl.flock(STDERR, fcntl.LOCK_SH)  # The supervisor keeps the node's log locked until the stall ends.
            fcntl.flock(STDERR, fcntl.LOCK_UN)
        self._durability.sync(descriptor)

    def _read_time_ns(self) -> int:
        return self._read_system_time_ns() + round(self._interface.faults.clock_skew_seconds * 1e9)
