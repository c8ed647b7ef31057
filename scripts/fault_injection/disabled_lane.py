"""Send transactions to a validator that never adds them to its lane (its own chain of batches).

Gossip must carry them to the other validators. A control run without gossip shows that they have no other route.
"""

from __future__ import annotations

import sys
import time

from sequencer.devnet.chaos.cluster import Cluster
from sequencer.devnet.chaos.report import Report, run
from sequencer.devnet.chaos.wallet import ChaosWallet
from sequencer.types.item import SignedBundle

VICTIM = "val3"
OTHERS = ("val0", "val1", "val2")
TRANSFERS = 20
CONTROL_SECONDS = 12


def scenario(report: Report) -> None:
    with Cluster("--disable-lane", VICTIM) as cluster:
        wallet = ChaosWallet(cluster)
        seconds = wallet.wait_until_executed(VICTIM, send_to_victim(wallet, report))
        report.info(f"the transfers were executed in {seconds:.1f} s")
        gossip = {name: cluster.call(name, "seq_status")["gossip"] for name in cluster.validators}
        report.check(gossip[VICTIM]["published"] >= TRANSFERS, f"{VICTIM} publishes them by gossip")
        report.check(gossip[VICTIM]["included"] == 0, f"{VICTIM} includes none in its lane")
        report.check(all(gossip[name]["received"] for name in OTHERS), "every other validator receives gossip")
        included = sum(gossip[name]["included"] for name in OTHERS)
        report.check(included >= TRANSFERS, f"the other validators include them ({included} copies)")

    with Cluster("--disable-lane", VICTIM, "--no-gossip") as cluster:
        wallet = ChaosWallet(cluster)
        held = send_to_victim(wallet, report)
        direct = [wallet.sign_transfer() for _ in range(TRANSFERS)]
        wallet.send("val0", direct)
        time.sleep(CONTROL_SECONDS)
        pending = list(wallet.iter_pending(VICTIM, held + direct))
        report.check(pending == held, "control: without gossip they stay pending, while those sent to val0 execute")


def send_to_victim(wallet: ChaosWallet, report: Report) -> list[SignedBundle]:
    transfers = [wallet.sign_transfer() for _ in range(TRANSFERS)]
    statuses = set(wallet.send(VICTIM, transfers))
    report.check(statuses == {"held"}, f"{VICTIM} reports all {TRANSFERS} transfers as held")
    return transfers


if __name__ == "__main__":
    sys.exit(run(scenario))
