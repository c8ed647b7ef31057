"""Corrupt, pause and kill the executors of an external rollup, while auditing atomicity and conservation.

Validators execute the embedded rollups alpha and beta. Three executors run the external rollup gamma, and two of them
must attest to each result. One faulty executor must not change any outcome. If all three fail, gamma's bundles must
time out and gamma is suspended (A13), while the other rollups continue.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from typing import Any

from sequencer.api.encoding import to_hex
from sequencer.devnet.chaos.cluster import Cluster, wait_until
from sequencer.devnet.chaos.decisions import DecisionLog
from sequencer.devnet.chaos.report import Report, run
from sequencer.devnet.chaos.state_audit import audit_state
from sequencer.devnet.chaos.wallet import ChaosWallet
from sequencer.types.item import SignedBundle

ROLLUPS = "alpha,beta:transfer,gamma:transfer:executors=3"
EMBEDDED, MIXED = ("alpha", "beta"), ("alpha", "gamma")
DECIDE_WITHIN, MAX_DECIDE_WITHIN = 20, 256
"""Bundle timeouts in blocks. An idle devnet produces two blocks per second."""
BUNDLES_IN_FLIGHT = 160
"""Fewer than the 192 pending bundles that alpha can share with one external rollup (A3)."""
PAUSED_BLOCKS = 12
MAX_P95_LATENCY_BLOCKS = 8
MIN_COMMITTED_SHARE = 0.95
MAX_RECOVERY_SECONDS = 20
TIMEOUT_SECONDS = 60


class Harness:
    """Sends audited bundles and follows their outcomes in val0's blocks."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.wallet = ChaosWallet(cluster)
        self.log = DecisionLog()

    def sign(self, rollups: Sequence[str], count: int, **options: Any) -> list[SignedBundle]:
        options.setdefault("decide_within", DECIDE_WITHIN if "gamma" in rollups else 0)
        return [self.wallet.sign_marker(rollups, **options) for _ in range(count)]

    def send(self, bundles: Sequence[SignedBundle]) -> list[str]:
        self.wallet.distribute(bundles)
        return [to_hex(signed.id) for signed in bundles]

    def execute(self, bundles: Sequence[SignedBundle]) -> list[str]:
        """Send bundles and return their ids once all are decided."""
        ids = self.send(bundles)
        self.wait_until_decided(ids)
        return ids

    def wait_until_decided(self, ids: Sequence[str]) -> None:
        self.follow_until(lambda: set(ids) <= self.log.decided.keys(), f"{len(ids)} bundles to be decided")

    def follow_until(self, condition: Callable[[], bool], description: str) -> None:
        """Add new blocks to the log until a condition holds."""

        def poll() -> bool:
            self.log.catch_up(self.cluster, "val0")
            return condition()

        wait_until(poll, TIMEOUT_SECONDS, description)

    def is_suspended(self) -> bool:
        return any(rollup["is_suspended"] for rollup in self.cluster.call("val0", "seq_status")["rollups"])


def scenario(report: Report) -> None:
    with Cluster("--rollups", ROLLUPS) as cluster:
        harness = Harness(cluster)
        with audit_state(cluster, harness.wallet.markers, report):
            for step in (corrupt_one, pause_all, pause_one, kill_all, restart_all):
                step(harness, report)
            run_workload(harness, report, "after recovery")
            hold_balance(harness, report)


def run_workload(harness: Harness, report: Report, situation: str) -> list[str]:
    """Execute bundles with known outcomes, and return their abort reasons in the order of sending."""
    ids = harness.execute(
        harness.sign(MIXED, 20, bridge_amount=3)
        + harness.sign(MIXED, 20, fail_on="gamma")
        + harness.sign(MIXED, 20, fail_on="alpha")
        + harness.sign(MIXED, 5, message_amount=2)
    )
    expected = ["COMMIT"] * 20 + ["NO:gamma"] * 20 + ["NO:alpha"] * 20 + ["COMMIT"] * 5
    decisions = [harness.log.decided[bundle_id] for bundle_id in ids]
    actual = [decision.summary for decision in decisions]
    report.check(actual == expected, f"outcomes are correct {situation}: {harness.log.count(ids)}")
    return [decision.reason for decision in decisions]


def corrupt_one(harness: Harness, report: Report) -> None:
    cluster = harness.cluster
    victim = cluster.executors[1]

    def restart_with(behaviour: str) -> None:
        cluster.kill(victim)
        cluster.change_setting(victim, "executor.behaviour", behaviour)
        cluster.restart(victim)
        cluster.wait_until_synced(victim, cluster.validators)

    baseline = run_workload(harness, report, "without faults")
    restart_with("false-attestations")
    reasons = run_workload(harness, report, "with one Byzantine executor")
    report.check(reasons == baseline, "the abort reasons are also unchanged")
    published = cluster.get_metrics(victim).get('sequencer_events_total{event="gossip_verdicts_published"}', 0)
    report.check(published > 0, f"control: {victim} published false votes ({published:.0f})")
    restart_with("")


def pause_all(harness: Harness, report: Report) -> None:
    log = harness.log
    with harness.cluster.paused(harness.cluster.executors):
        ids = harness.send(harness.sign(MIXED, 5, decide_within=MAX_DECIDE_WITHIN))
        harness.follow_until(lambda: set(ids) <= log.ordered.keys(), "the bundles to be ordered")
        height, resolved = log.height, log.resolved_heights["gamma"]
        counts = log.count(harness.execute(harness.sign(EMBEDDED, 20)))
        report.check(counts == {"COMMIT": 20}, f"embedded rollups continue with all executors paused: {counts}")
        harness.follow_until(lambda: log.height >= height + PAUSED_BLOCKS, "new blocks")
        report.check(log.count(ids) == {"pending": 5}, f"gamma's bundles stay pending: {log.count(ids)}")
        report.check(log.resolved_heights["gamma"] == resolved, f"gamma's resolved height stays at {resolved}")
    harness.wait_until_decided(ids)
    report.check(log.count(ids) == {"COMMIT": 5}, f"the bundles commit once the executors resume: {log.count(ids)}")
    harness.follow_until(lambda: log.resolved_heights["gamma"] > resolved, "gamma's resolved height to advance")


def pause_one(harness: Harness, report: Report) -> None:
    cluster = harness.cluster
    victim = cluster.executors[0]
    with cluster.paused([victim]):
        ids = harness.execute(harness.sign(MIXED, 100, bridge_amount=1))
    counts, p95 = harness.log.count(ids), harness.log.get_latencies(ids)[94]
    report.check(counts == {"COMMIT": 100}, f"bundles commit with one executor paused: {counts}")
    report.check(p95 <= MAX_P95_LATENCY_BLOCKS, f"their p95 latency is at most {MAX_P95_LATENCY_BLOCKS} blocks ({p95})")
    cluster.wait_until_synced(victim, cluster.validators)


def kill_all(harness: Harness, report: Report) -> None:
    log = harness.log
    bundles = [signed for rollups in (MIXED, EMBEDDED) * BUNDLES_IN_FLIGHT for signed in harness.sign(rollups, 1)]
    ids = harness.send(bundles)
    for name in harness.cluster.executors:
        harness.cluster.kill(name)
    harness.wait_until_decided(ids)
    mixed, embedded = ids[::2], ids[1::2]

    counts, slowest = log.count(mixed), max(log.get_latencies(mixed))
    timed_out = "TIMEOUT:gamma" in counts and counts.keys() <= {"COMMIT", "TIMEOUT:gamma", "SUSPENDED:gamma"}
    report.check(timed_out, f"gamma's bundles time out after all executors are killed: {counts}")
    report.check(slowest <= DECIDE_WITHIN, f"all are decided within {DECIDE_WITHIN} blocks ({slowest})")
    counts = log.count(embedded)
    report.check(counts.get("COMMIT", 0) >= MIN_COMMITTED_SHARE * len(embedded), f"embedded rollups continue: {counts}")
    counts = log.count(harness.execute(harness.sign(MIXED, 3)))
    report.check(counts == {"SUSPENDED:gamma": 3}, f"new bundles on gamma abort: {counts}")
    report.check(harness.is_suspended(), "seq_status reports the suspension")


def restart_all(harness: Harness, report: Report) -> None:
    def bundle_commits() -> bool:
        return "COMMIT" in harness.log.count(harness.execute(harness.sign(MIXED, 1)))

    for name in harness.cluster.executors:
        harness.cluster.restart(name)
    seconds = wait_until(bundle_commits, TIMEOUT_SECONDS, "a bundle on gamma to commit")
    message = f"a bundle commits within {MAX_RECOVERY_SECONDS} s of the executors' restart ({seconds:.1f} s)"
    report.check(seconds <= MAX_RECOVERY_SECONDS, message)
    report.check(bool(harness.log.heartbeats) and not harness.is_suspended(), "a heartbeat ends the suspension")


def hold_balance(harness: Harness, report: Report) -> None:
    """Hold a balance on alpha with a bundle that gamma never answers, and send transfers past it (A25)."""
    log, wallet = harness.log, harness.wallet
    (holder,) = harness.sign(MIXED, 1, bridge_amount=1, decide_within=MAX_DECIDE_WITHIN)
    owner = next(name for name, account in wallet.accounts.items() if account.address == holder.bundle.payer)
    with harness.cluster.paused(harness.cluster.executors):
        (holder_id,) = harness.send([holder])
        harness.follow_until(lambda: holder_id in log.ordered, "the bundle to be ordered")
        (unrelated,) = log.get_latencies(harness.execute([wallet.sign_transfer("alice")]))
        (blocked,) = log.get_latencies(harness.execute([wallet.sign_transfer(owner)]))
    limit = wallet.genesis.blocking_heights
    report.check(unrelated == 0, f"a transfer on other keys does not wait for a pending bundle ({unrelated} blocks)")
    report.check(0 < blocked <= limit, f"a transfer on a held key waits for at most {limit} blocks ({blocked})")


if __name__ == "__main__":
    sys.exit(run(scenario))
