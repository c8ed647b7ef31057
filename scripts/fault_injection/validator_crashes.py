"""Kill validators with SIGKILL: one at a time under load, then all four, and then two.

No accepted transaction may be lost, and no restarted validator may sign a message that conflicts with an earlier one
(R1, I9).
"""

from __future__ import annotations

import argparse
import sys
import time
from functools import partial

from sequencer.devnet.chaos.cluster import Cluster, wait_until
from sequencer.devnet.chaos.report import Report, run
from sequencer.devnet.chaos.vote_audit import VoteAudit
from sequencer.devnet.chaos.wallet import BackgroundLoad, ChaosWallet

MAX_RECOVERY_SECONDS = 15
NEW_BLOCKS = 3
"""Recovery requires new blocks, because validators also agree when the chain is stalled."""
STALL_SECONDS = 5


def scenario(report: Report, rounds: int) -> None:
    with Cluster() as cluster:
        wallet = ChaosWallet(cluster)
        audit = VoteAudit(wallet.genesis)
        for name in cluster.validators:
            cluster.change_setting(name, "validator.record_wire", True)
            crash_and_recover(cluster, name)

        with BackgroundLoad(cluster, wallet):
            for index in range(rounds):
                read_vote_logs(cluster, audit)
                victim = cluster.validators[index % len(cluster.validators)]
                report.info(f"{victim} crashed and recovered in {crash_and_recover(cluster, victim):.1f} s")
        check_accepted(wallet, report)
        for crash in (crash_all, crash_two):
            read_vote_logs(cluster, audit)
            crash(cluster, wallet, report)
        check_votes(cluster, audit, report)


def crash_and_recover(cluster: Cluster, victim: str) -> float:
    """Kill and restart a validator, and return the seconds until it participates again."""
    others = [name for name in cluster.validators if name != victim]
    cluster.kill(victim)
    cluster.restart(victim)
    height = max(map(cluster.get_height, others)) + NEW_BLOCKS

    def has_recovered() -> bool:
        if not cluster.is_synced(victim, others):
            return False
        status = cluster.call(victim, "seq_status")
        return bool(status["role"] == "validator" and status["peers"] == len(others) and status["height"] >= height)

    try:
        return wait_until(has_recovered, MAX_RECOVERY_SECONDS, f"{victim} to recover")
    except TimeoutError as error:
        raise TimeoutError(f"{error} ({cluster.describe(victim)})") from None


def crash_all(cluster: Cluster, wallet: ChaosWallet, report: Report) -> None:
    with BackgroundLoad(cluster, wallet):
        time.sleep(2)
        height = min(map(cluster.get_height, cluster.validators))
        before = {cluster.get_commitment(name, height) for name in cluster.validators}
        for name in cluster.validators:
            cluster.kill(name)
    for name in cluster.validators:
        cluster.restart(name)
    wait_until(lambda: all(map(cluster.is_responding, cluster.validators)), 60, "the validators to start")
    cluster.wait_for_height(cluster.validators, height + NEW_BLOCKS + 1, MAX_RECOVERY_SECONDS)
    after = {cluster.get_commitment(name, height) for name in cluster.validators}
    report.check(len(before | after) == 1, f"block {height} is unchanged after all validators crash together")
    check_accepted(wallet, report)


def crash_two(cluster: Cluster, wallet: ChaosWallet, report: Report) -> None:
    victims = cluster.validators[2:]
    for name in victims:
        cluster.kill(name)
    time.sleep(2)  # Let the survivors process the votes that have already arrived.
    height = cluster.get_height("val0")
    # The load accounts may have gaps in their sequence numbers after `crash_all`, so alice pays.
    transfers = [wallet.sign_transfer("alice") for _ in range(10)]
    wallet.send("val0", transfers)
    time.sleep(STALL_SECONDS)
    is_stalled = cluster.get_height("val0") == height and list(wallet.iter_pending("val0", transfers)) == transfers
    report.check(is_stalled, "the chain stalls without a quorum")
    for name in victims:
        cluster.restart(name)
    seconds = wallet.wait_until_executed("val0", transfers)
    report.info(f"the pending transfers were executed {seconds:.1f} s after the restart")


def check_accepted(wallet: ChaosWallet, report: Report) -> None:
    wallet.wait_until_executed("val0", wallet.accepted)
    report.check(bool(wallet.accepted), f"all {len(wallet.accepted)} accepted transfers are executed")


def read_vote_logs(cluster: Cluster, audit: VoteAudit) -> None:
    for name in cluster.validators:
        audit.read_vote_log(name, cluster.get_home(name))


def check_votes(cluster: Cluster, audit: VoteAudit, report: Report) -> None:
    for name in cluster.validators:
        audit.read_wire_log(cluster.get_home(name))
    read_vote_logs(cluster, audit)  # Read these last, so that they include every message received so far.
    report.check(
        bool(audit.received), f"audited {len(audit.logged)} logged and {len(audit.received)} received messages"
    )
    for expectation, violations in (
        ("no validator equivocates", audit.find_equivocations()),
        ("every received signature is valid", audit.find_invalid_signatures()),
        ("every received message is in its signer's vote log", sorted(audit.received.keys() - audit.logged)),
    ):
        report.check(not violations, expectation)
        for violation in violations[:5]:
            report.info(str(violation))


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=20, help="number of single-validator crashes (default: 20)")
    sys.exit(run(partial(scenario, rounds=parser.parse_args().rounds)))
