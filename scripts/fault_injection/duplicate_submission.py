"""Send the same transfers to all validators at once. Each must execute once, at the same position on every node."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor
from typing import Any

from sequencer.api.encoding import to_hex
from sequencer.devnet.chaos.cluster import Cluster
from sequencer.devnet.chaos.report import Report, run
from sequencer.devnet.chaos.wallet import ChaosWallet

TRANSFERS = 200
EXTRA_BLOCKS = 10
"""The number of blocks to wait for late copies."""


def scenario(report: Report) -> None:
    with Cluster() as cluster:
        wallet = ChaosWallet(cluster)
        transfers = [wallet.sign_transfer() for _ in range(TRANSFERS)]
        initial_balance = get_recipient_balance(cluster, wallet, "val0")
        with ThreadPoolExecutor(len(cluster.validators)) as pool:
            responses = pool.map(lambda name: wallet.send(name, transfers), cluster.validators)
        report.info(f"responses: {[dict(Counter(statuses)) for statuses in responses]}")
        wallet.wait_until_executed("val0", transfers)
        height = cluster.get_height("val0") + EXTRA_BLOCKS
        cluster.wait_for_height(cluster.validators, height)

        first, *others = (find_executions(cluster.get_blocks(name, 1, height + 1)) for name in cluster.validators)
        counts = {bundle_id: len(positions) for bundle_id, positions in first.items()}
        report.check(counts == {to_hex(signed.id): 1 for signed in transfers}, "each transfer executes exactly once")
        report.check(all(other == first for other in others), "all validators report the same positions")
        gains = [get_recipient_balance(cluster, wallet, name) - initial_balance for name in cluster.validators]
        report.check(set(gains) == {TRANSFERS}, f"the recipient gains {TRANSFERS} gold on every validator ({gains})")


def find_executions(blocks: Iterable[Mapping[str, Any]]) -> dict[str, list[tuple[int, int]]]:
    """Map each bundle id to the (height, index) positions at which it committed or aborted."""
    executions: dict[str, list[tuple[int, int]]] = {}
    for block in blocks:
        for result in block["results"]:
            if result["status"] in ("committed", "aborted"):
                executions.setdefault(result["id"], []).append((block["height"], result["index"]))
    return executions


def get_recipient_balance(cluster: Cluster, wallet: ChaosWallet, node: str) -> int:
    key = f"balance/gold/{wallet.accounts['dave'].address.hex()}"
    return int(cluster.call(node, "seq_getState", rollup="alpha", key=key)["value"])


if __name__ == "__main__":
    sys.exit(run(scenario))
