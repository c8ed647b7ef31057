"""Count a validator's disk syncs with `strace`, and then make them fail.

The validator must sync its vote log at least once per block. After an I/O error it must exit, while the other
validators continue (D2).
"""

from __future__ import annotations

import os
import re
import subprocess
import sys

from sequencer.devnet.chaos.cluster import Cluster
from sequencer.devnet.chaos.report import Report, require, run
from sequencer.devnet.chaos.wallet import BackgroundLoad, ChaosWallet

VICTIM = "val3"
OTHERS = ("val0", "val1", "val2")
MEASURED_BLOCKS = 20
TIMEOUT_SECONDS = 60
FIRST_FAILING_SYNC = 15
"""strace counts the calls of each thread separately."""
VOTE_LOG_SYNC = re.compile(r"fdatasync\(\d+<[^>]*/votes/[0-9]+\.log>\)\s+= 0")
STRACE = ("strace", "-D", "-f", "--seccomp-bpf", "-qq", "-y", "-e", "signal=none", "-e", "trace=fdatasync")
"""With -D, the node remains the direct child process, so the scenario receives its exit status."""


def scenario(report: Report) -> None:
    with Cluster() as cluster, BackgroundLoad(cluster, ChaosWallet(cluster)):
        blocks, syncs = count_syncs(cluster, "fsync")
        report.check(syncs >= blocks, f"durability=fsync syncs for every block ({syncs} syncs, {blocks} blocks)")
        blocks, syncs = count_syncs(cluster, "os")
        report.check(syncs == 0, f"control: durability=os never syncs ({syncs} syncs, {blocks} blocks)")
        inject_io_error(cluster, report)


def restart_traced(cluster: Cluster, durability: str, *strace_options: str) -> subprocess.Popen[bytes]:
    cluster.kill(VICTIM)
    cluster.change_setting(VICTIM, "storage.durability", durability)
    return cluster.restart(VICTIM, [*STRACE, *strace_options])


def count_syncs(cluster: Cluster, durability: str) -> tuple[int, int]:
    """Return the number of new blocks and of vote log syncs over one measurement."""
    trace = cluster.directory / f"{durability}.strace"
    restart_traced(cluster, durability, "-o", str(trace))
    cluster.wait_until_synced(VICTIM, OTHERS, TIMEOUT_SECONDS)
    # The height readings enclose the trace readings, so a race can only undercount the syncs per block.
    start = cluster.get_height(VICTIM)
    before = len(VOTE_LOG_SYNC.findall(trace.read_text()))
    cluster.wait_for_height([VICTIM], start + MEASURED_BLOCKS)
    after = len(VOTE_LOG_SYNC.findall(trace.read_text()))
    return cluster.get_height(VICTIM) - start, after - before


def inject_io_error(cluster: Cluster, report: Report) -> None:
    fault = f"inject=fdatasync:error=EIO:when={FIRST_FAILING_SYNC}+"
    status = restart_traced(cluster, "fsync", "-e", fault, "-o", os.devnull).wait(TIMEOUT_SECONDS)
    line = cluster.get_output_path(VICTIM).read_text().strip().splitlines()[-1]
    is_reported = "sync" in line and "Input/output error" in line
    report.check(status == 1 and is_reported, f"{VICTIM} reports the error and exits (status {status}, {line!r})")
    seconds = cluster.wait_for_height(OTHERS, max(map(cluster.get_height, OTHERS)) + 5)
    report.info(f"the other validators finalized 5 more blocks in {seconds:.1f} s")


if __name__ == "__main__":
    require(["strace"])
    sys.exit(run(scenario))
