"""Send bundles that break the admission rules (A3), and check the reason and the cost of each failure.

The cost is the fee charged and the number of sequence numbers used. After each case, a valid bundle from the same
payer must commit at its normal cost. Rollup gamma is external, so its bundles stay pending until its executors respond.
"""

from __future__ import annotations

import math
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from functools import partial
from typing import Any

from sequencer.api.encoding import to_hex
from sequencer.devnet.chaos.cluster import Cluster, wait_until
from sequencer.devnet.chaos.decisions import DecisionLog
from sequencer.devnet.chaos.report import Report, run
from sequencer.devnet.chaos.wallet import VALID_UNTIL, ChaosWallet
from sequencer.sdk.builder import BundleBuilder, operation, sign_bundle
from sequencer.types.bundle import AccessMode, Leg, Operation
from sequencer.types.item import SignedBundle

ROLLUPS = "alpha,beta:transfer,gamma:transfer:executors=3"
EMBEDDED, MIXED = ("alpha", "beta"), ("alpha", "gamma")
DECIDE_WITHIN = 256
"""A timeout in blocks that is long enough for no bundle to reach it."""
TIMEOUT_SECONDS = 60
MAX_RACE_ATTEMPTS = 10


class Payer:
    """Builds and sends alice's bundles, and tracks their cost."""

    def __init__(self, cluster: Cluster, report: Report) -> None:
        self.cluster = cluster
        self.report = report
        self.wallet = ChaosWallet(cluster)
        self.account = self.wallet.accounts["alice"]
        self._bundle_count = 0
        self._reported_fees: dict[bytes, int] = {}
        self._fee_balance, self.sequence = self._read_account()

    def sign(
        self,
        rollups: Sequence[str],
        decide_within: int | None = None,
        operations: Sequence[Operation] = (),
        *,
        sequence_offset: int = 0,
        dependency: bytes | None = None,
    ) -> SignedBundle:
        """Sign a bundle with one operation per rollup. The default operation writes a new key."""
        self._bundle_count += 1
        key = f"kv/invalid/{self._bundle_count}"
        access = ((f"balance/gold/{self.account.address.hex()}", AccessMode.WRITE), (key, AccessMode.WRITE))
        builder = BundleBuilder(self.wallet.genesis)
        for rollup, action in zip(rollups, operations or [operation("set", key, 1)] * len(rollups), strict=True):
            builder.add_leg(rollup, self.account, [action], (), access)
        if dependency is not None:
            builder.add_dependency(dependency)
        sequence = self.sequence + sequence_offset
        bundle = builder.build(self.account, sequence, 0, valid_until=VALID_UNTIL, decide_within=decide_within)
        return sign_bundle(bundle, [self.account])

    def send(self, signed: SignedBundle, node: str = "val0") -> str | None:
        """Send a bundle and return the reason if the node rejects it."""
        response = self.cluster.call(node, "seq_sendTransactions", transactions=[{"item": to_hex(signed.item_bytes)}])
        (result,) = response["results"]
        return str(result["reason"]) if result["status"] == "rejected" else None

    def wait_for_receipt(self, signed: SignedBundle, node: str = "val0") -> dict[str, Any]:
        def get_receipt() -> dict[str, Any]:
            return dict(self.cluster.call(node, "seq_getBundleReceipt", id=to_hex(signed.id)))

        wait_until(lambda: get_receipt()["status"] not in ("unknown", "pending"), TIMEOUT_SECONDS, "a receipt")
        receipt = get_receipt()
        self._reported_fees[signed.id] = int(receipt["fee"] or 0)
        return receipt

    def execute(self, signed: SignedBundle) -> dict[str, Any]:
        self.send(signed)
        return self.wait_for_receipt(signed)

    def measure_cost(self) -> tuple[int, int]:
        """Return the fees paid and the sequence numbers used since the last call."""
        fee_balance, sequence = self._fee_balance, self.sequence
        self._fee_balance, self.sequence = self._read_account()
        return fee_balance - self._fee_balance, self.sequence - sequence

    def check(self, case: str, actual: object, expected: object, charged: int = 0) -> None:
        """Check a result, and that alice paid the reported fees of `charged` bundles since the last check."""
        expected_fee = sum(self._reported_fees.values()) if charged else 0
        self._reported_fees.clear()
        fee, used = self.measure_cost()
        passed = (actual, fee, used) == (expected, expected_fee, charged)
        self.report.check(passed, f"{case}: {actual} (fee {fee}, sequence +{used})")

    def check_valid_bundle(self) -> None:
        self.check("  next valid bundle", self.execute(self.sign(["alpha"]))["status"], "committed", charged=1)

    def _read_account(self) -> tuple[int, int]:
        account = self.cluster.call("val0", "seq_getAccount", address=to_hex(self.account.address))
        return int(account["fee_balance"]), account["sequences"][0]


def scenario(report: Report) -> None:
    with Cluster("--rollups", ROLLUPS) as cluster:
        payer = Payer(cluster, report)
        for case, reason, signed in make_invalid_bundles(payer):
            payer.check(case, payer.send(signed), reason)
            payer.check_valid_bundle()
        reuse_sequence_number(payer)
        depend_on_later_bundle(payer)
        exceed_pending_limit(payer)


def make_invalid_bundles(payer: Payer) -> Iterator[tuple[str, str, SignedBundle]]:
    """Yield (case, rejection reason, bundle). Each is signed on demand, so that its sequence number is current."""

    def tamper(change: Callable[[tuple[Leg, ...]], tuple[Leg, ...]]) -> SignedBundle:
        signed = payer.sign(EMBEDDED)
        return replace(signed, bundle=replace(signed.bundle, legs=change(signed.bundle.legs)))

    mint, burn = operation("mint", "gold", payer.account.address, 5), operation("burn", "gold", 4)
    yield "leg removed", "BAD_SIGNATURE", tamper(lambda legs: legs[:1])
    yield "legs reordered", "BAD_SIGNATURE", tamper(lambda legs: legs[::-1])
    yield "leg duplicated", "BAD_SIGNATURE", tamper(lambda legs: (*legs, legs[0]))
    yield "timeout missing", "BAD_DECIDE_WITHIN", payer.sign(MIXED, 0)
    yield "timeout too short", "BAD_DECIDE_WITHIN", payer.sign(MIXED, 2)
    yield "timeout without an external rollup", "BAD_DECIDE_WITHIN", payer.sign(["alpha"], DECIDE_WITHIN)
    yield "mint without burn", "UNBALANCED", payer.sign(["alpha"], 0, [mint])
    yield "mint exceeds burn", "UNBALANCED", payer.sign(EMBEDDED, 0, [burn, mint])


def reuse_sequence_number(payer: Payer) -> None:
    """Send two bundles with the same sequence number to different validators. Only one may execute."""
    nodes = ("val0", "val1")
    for _ in range(MAX_RACE_ATTEMPTS):
        bundles = [payer.sign([rollup]) for rollup in EMBEDDED]
        with ThreadPoolExecutor(len(nodes)) as pool:
            if not any(list(pool.map(payer.send, bundles, nodes))):
                break
        # One validator saw the other's bundle first. Retry with the next sequence number.
        wait_until(lambda: any(payer.measure_cost()), TIMEOUT_SECONDS, "the accepted bundle to execute")
    else:
        raise RuntimeError(f"no pair of conflicting bundles was accepted in {MAX_RACE_ATTEMPTS} attempts")
    winner, loser = sorted(map(payer.wait_for_receipt, bundles, nodes), key=lambda receipt: receipt["status"])
    payer.check("conflicting bundles", [winner["status"], loser["status"]], ["committed", "replaced"], charged=1)
    payer.report.check(loser.get("replaced_by") == winner["id"], "  the replaced bundle's receipt names the other")
    payer.check("  both sent again", [payer.send(signed) for signed in bundles], ["SEQUENCE_USED"] * 2)
    payer.check_valid_bundle()


def depend_on_later_bundle(payer: Payer) -> None:
    later = payer.sign(["alpha"], sequence_offset=1)
    dependent = payer.sign(["beta"], dependency=later.id)
    payer.send(dependent)
    status = payer.execute(later)["status"]
    reason = payer.wait_for_receipt(dependent)["reason"]
    payer.check("dependency on a later bundle", reason, f"DEP:{later.id.hex()}", charged=2)
    payer.report.check(status == "committed", "  the later bundle commits")
    payer.check_valid_bundle()


def exceed_pending_limit(payer: Payer) -> None:
    """Pause gamma's executors, fill its share of alpha's slots for pending bundles, and send one more."""
    cluster, wallet, log = payer.cluster, payer.wallet, DecisionLog()
    limit = math.ceil(wallet.genesis.parameters.max_joint_bundles_per_rollup * 3 / 4)
    bundles = [wallet.sign_marker(MIXED, DECIDE_WITHIN) for _ in range(limit)]
    ids = {to_hex(signed.id) for signed in bundles}

    def are_all_in(index: Mapping[str, object]) -> bool:
        log.catch_up(cluster, "val0")
        return ids <= index.keys()

    with cluster.paused(cluster.executors):
        wallet.distribute(bundles)
        wait_until(partial(are_all_in, log.ordered), TIMEOUT_SECONDS, f"{limit} bundles to be ordered")
        receipt = payer.execute(payer.sign(MIXED, DECIDE_WITHIN))
        result = f"{receipt['status']} {receipt['reason']}"
        payer.check(f"more than {limit} pending bundles", result, "inadmissible PENDING_FULL")
        payer.check_valid_bundle()
    wait_until(partial(are_all_in, log.decided), TIMEOUT_SECONDS, f"{limit} bundles to be decided")
    payer.report.check(log.count(ids) == {"COMMIT": limit}, "the pending bundles commit once the executors resume")
    receipt = payer.execute(payer.sign(MIXED, DECIDE_WITHIN))
    payer.report.check(receipt["status"] == "committed", "control: the same kind of bundle commits below the limit")


if __name__ == "__main__":
    sys.exit(run(scenario))
