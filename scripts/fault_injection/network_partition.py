"""Drop all packets between validators. The chain must stall while RPC stays available, and then recover.

The scenario needs root, `nft`, `unshare` and `ip`. It restarts itself in a new network namespace, so that its firewall
rules cannot affect the host.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time

from sequencer.devnet.chaos.cluster import Cluster
from sequencer.devnet.chaos.report import Report, require, run

NAMESPACE_VARIABLE = "SEQUENCER_CHAOS_NAMESPACE"
PARTITION_SECONDS = 8
MAX_RECOVERY_SECONDS = 10
TABLE = "inet sequencer_chaos"


def scenario(report: Report) -> None:
    with Cluster() as cluster:
        cluster.wait_for_height(cluster.validators, 5)
        block_p2p_ports(cluster)
        time.sleep(2)  # Let the validators process the messages that have already arrived.
        before = [cluster.get_height(name) for name in cluster.validators]
        time.sleep(PARTITION_SECONDS)
        after = [cluster.get_height(name) for name in cluster.validators]
        report.check(before == after, f"the chain stalls during the partition (heights {before}, then {after})")

        nft(f"delete table {TABLE}")
        seconds = cluster.wait_for_height(cluster.validators, max(after) + 1)
        message = f"the chain resumes within {MAX_RECOVERY_SECONDS} s of healing ({seconds:.1f} s)"
        report.check(seconds <= MAX_RECOVERY_SECONDS, message)


def block_p2p_ports(cluster: Cluster) -> None:
    addresses = [address for node in cluster.ready["validators"] for address in node["p2p"].values()]
    ports = ", ".join(address.rsplit("/", 1)[1] for address in addresses)
    nft(f"add table {TABLE}")
    nft(f"add chain {TABLE} partition {{ type filter hook input priority 0; }}")
    nft(f"add rule {TABLE} partition tcp dport {{ {ports} }} drop")
    nft(f"add rule {TABLE} partition tcp sport {{ {ports} }} drop")


def nft(command: str) -> None:
    subprocess.run(["nft", *command.split()], check=True, timeout=10)


if __name__ == "__main__":
    require(["nft", "unshare", "ip"], root=True)
    if NAMESPACE_VARIABLE not in os.environ:
        command = ["unshare", "--net", sys.executable, *sys.orig_argv[1:]]
        os.execvpe("unshare", command, {**os.environ, NAMESPACE_VARIABLE: "1"})
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    sys.exit(run(scenario))
