"""Join a network that has pruned its early blocks, first from intact snapshots and then from corrupt ones (R2).

A new full node and a validator that was offline must both catch up from a snapshot. A joining node must identify and
ban a peer that serves a corrupt snapshot, and must install nothing while every snapshot is corrupt.
"""

from __future__ import annotations

import argparse
import sys
import time
from functools import partial
from typing import Any

from sequencer.crypto.signatures import verify_ed25519
from sequencer.devnet.chaos.bit_rot import BitRot
from sequencer.devnet.chaos.cluster import Cluster, wait_until
from sequencer.devnet.chaos.report import Report, run
from sequencer.devnet.chaos.wallet import VALID_UNTIL, BackgroundLoad, ChaosWallet
from sequencer.devnet.ports import find_free_addresses
from sequencer.light import VerifiedState, verify_file
from sequencer.node.home import compute_peer_ids, read_home
from sequencer.sdk.builder import BundleBuilder, operation, sign_bundle

OFFLINE, CORRUPT = "val3", "val1"
ONLINE = ("val0", "val1", "val2")
BUNDLES, VALUES_PER_BUNDLE, VALUE_BYTES = 20, 59, 1_000
"""Enough state that a joining node requests a snapshot chunk from every peer."""
MAX_GROWTH_SECONDS = 900
MAX_JOIN_SECONDS = 90
CORRUPTION_SECONDS = 30
MAX_RETRY_SECONDS = 150
"""A node that has no other peers retries the faulty ones after a minute."""


def scenario(report: Report, retain: int) -> None:
    with Cluster("--retain", str(retain), "--full-nodes", "1") as cluster:
        wallet = ChaosWallet(cluster)
        fill_state(wallet)
        with BackgroundLoad(cluster, wallet, workers=2, transfers_per_call=1):
            cluster.kill(OFFLINE)
            target = max(map(cluster.get_height, ONLINE)) + retain
            report.info(f"killed {OFFLINE}; waiting for the other validators to prune block {target}")
            wait_until(
                lambda: all(cluster.call(name, "seq_status")["oldest_height"] > target for name in ONLINE),
                MAX_GROWTH_SECONDS,
                f"block {target} to be pruned",
            )
        join_from_intact_snapshots(cluster, wallet, report)
        restart_offline_validator(cluster, report)
        join_with_one_corrupt_peer(cluster, report)
        join_with_all_peers_corrupt(cluster, report)


def fill_state(wallet: ChaosWallet) -> None:
    payer = wallet.accounts["carol"]
    for sequence in range(BUNDLES):
        writes = [
            operation("set", f"kv/{sequence}/{index}", bytes([sequence, index]) * (VALUE_BYTES // 2))
            for index in range(VALUES_PER_BUNDLE)
        ]
        builder = BundleBuilder(wallet.genesis).add_leg("gamma", payer, writes)
        signed = sign_bundle(builder.build(payer, sequence, 0, valid_until=VALID_UNTIL), [payer])
        wallet.send("val0", [signed])
        wallet.wait_until_executed("val0", [signed])


def start_full_node(cluster: Cluster, name: str) -> str:
    cluster.add_full_node(name, find_free_addresses(1)[0].port)
    wait_until(partial(cluster.is_responding, name), MAX_JOIN_SECONDS, f"{name} to start")
    return name


def join_from_intact_snapshots(cluster: Cluster, wallet: ChaosWallet, report: Report) -> None:
    name = start_full_node(cluster, "full1")
    seconds = cluster.wait_until_synced(name, ONLINE, MAX_JOIN_SECONDS)
    status = cluster.call(name, "seq_status")
    snapshot = status["oldest_height"] - 1
    report.check(snapshot > 0, f"{name} joins from a snapshot (height {snapshot}, {seconds:.1f} s)")
    report.check(not status["faulty_snapshot_peers"], f"{name} reports no faulty peer")
    cluster.wait_for_height([name], status["height"] + 1)
    lowest = get_lowest_requests(cluster, name)
    report.check(bool(lowest) and min(lowest) > snapshot, f"{name} requests only later blocks (from {lowest})")
    lowest = get_lowest_requests(cluster, "full0")
    message = f"control: full0, which ran from the start, requested earlier blocks (from {lowest})"
    report.check(bool(lowest) and min(lowest) < snapshot, message)

    query: dict[str, Any] = {"rollup": "gamma", "key": "kv/1/2"}
    actual, expected = (cluster.call(node, "seq_getState", **query)["value"] for node in (name, "val0"))
    report.check(actual is not None and actual == expected, f"{name} has a value written in a pruned block")
    proof = bytes.fromhex(cluster.call(name, "seq_getProof", kind="state", **query)["proof"][2:])
    verified = verify_file(proof, wallet.genesis, verify_ed25519)
    report.check(isinstance(verified, VerifiedState), "its proof of that value verifies against the genesis")


def get_lowest_requests(cluster: Cluster, full_node: str) -> list[int]:
    """Return the lowest block height that a full node requested from each validator, according to their metrics."""
    peer_id = compute_peer_ids(read_home(cluster.get_home(full_node)).keys)["open"]
    key = f'sequencer_follower_lowest_requested_height{{peer="{peer_id}"}}'
    return [int(metrics[key]) for metrics in map(cluster.get_metrics, ONLINE) if key in metrics]


def restart_offline_validator(cluster: Cluster, report: Report) -> None:
    cluster.restart(OFFLINE)
    seconds = cluster.wait_until_synced(OFFLINE, ONLINE, MAX_JOIN_SECONDS)
    status = cluster.call(OFFLINE, "seq_status")
    report.check(status["role"] == "validator", f"{OFFLINE} rejoins as a validator ({seconds:.1f} s)")
    index = cluster.validators.index(OFFLINE)

    def has_signed() -> bool:
        blocks = cluster.get_blocks("val0", status["height"] + 1, cluster.get_height("val0") + 1)
        return any(index in block["certificate"]["signers"] for block in blocks if block.get("certificate"))

    wait_until(has_signed, MAX_JOIN_SECONDS, f"{OFFLINE} to sign a certificate")
    report.info(f"{OFFLINE} signed a new certificate")


def join_with_one_corrupt_peer(cluster: Cluster, report: Report) -> None:
    with BitRot([cluster.get_home(CORRUPT)]):
        name = start_full_node(cluster, "full2")
        seconds = cluster.wait_until_synced(name, cluster.validators, MAX_JOIN_SECONDS)
        faulty = list(cluster.call(name, "seq_status")["faulty_snapshot_peers"])
    report.info(f"{name} joined in {seconds:.1f} s although the snapshots of {CORRUPT} were corrupt")
    report.check(faulty == [CORRUPT], f"{name} reports only {CORRUPT} as faulty ({faulty})")
    banned = list(cluster.read_bans(name))
    report.check(banned == [CORRUPT], f"{name} bans only {CORRUPT} ({banned})")


def join_with_all_peers_corrupt(cluster: Cluster, report: Report) -> None:
    height, statuses = cluster.get_height("val0"), []
    with BitRot([cluster.get_home(validator) for validator in cluster.validators]):
        name = start_full_node(cluster, "full3")
        deadline = time.monotonic() + CORRUPTION_SECONDS
        while time.monotonic() < deadline:
            statuses.append(cluster.call(name, "seq_status"))
            time.sleep(0.25)
    is_empty = all((status["height"], status["commitment"]) == (0, None) for status in statuses)
    report.check(is_empty, f"{name} installs nothing while all snapshots are corrupt")
    faulty = sorted({peer for status in statuses for peer in status["faulty_snapshot_peers"]})
    report.check(faulty == cluster.validators, f"{name} reports every validator as faulty ({faulty})")
    report.check(any(status["sync_state"] for status in statuses), f"{name} explains the delay in `sync_state`")
    report.check(cluster.get_height("val0") > height, "the chain continues meanwhile")
    seconds = cluster.wait_until_synced(name, cluster.validators, MAX_RETRY_SECONDS)
    report.info(f"{name} joined {seconds:.1f} s after the snapshots were restored")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--retain", type=int, default=200, help="number of blocks that nodes retain (default: 200)")
    sys.exit(run(partial(scenario, retain=parser.parse_args().retain)))
