"""Measure how many bundles per CPU second a validator decides when all rollups are external.

    uv run python -m scripts.benchmarks.coordinator_throughput [--items-per-height N,N] [--items N] [--json]

The coordinator commits or aborts each bundle from the verdict certificates of the rollups' executors. The log is
generated in advance, with each bundle's certificates at the start of the next block. The measurement covers admission,
conflict tracking, decisions, fees, receipts and roots. It excludes running legs and verifying signatures.

The exit status is 1 if a bundle stays undecided, if an outcome differs from the reference interpreter's, or if the rate
at 1,000 bundles per block is below 4,000 or below half of the rate at 100 per block.
"""

from __future__ import annotations

import argparse
import json
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from hashlib import sha256
from random import Random
from statistics import median
from typing import Any

from scripts.benchmarks.harness import execute, make_child
from sequencer.execution.engine.engine import ExecutionEngine
from sequencer.protocol.chain.block import BlockHeader
from sequencer.protocol.chain.genesis import (
    Genesis,
    GenesisExecutor,
    GenesisValidator,
    Rollup,
    RollupKind,
)
from sequencer.protocol.codec import encode
from sequencer.protocol.crypto.signatures import SCHEME, Ed25519Signer
from sequencer.protocol.items.attestation import (
    AncestorOutcome,
    ExecutorCertificate,
    Verdict,
    VerdictAttestation,
    compute_assumption,
)
from sequencer.protocol.items.bundle import AccessMode, AtLeast, Bundle, Leg, Operation
from sequencer.protocol.items.item import CheckedItem, SignedBundle
from sequencer.protocol.items.outcome import ItemResult, Status
from sequencer.protocol.parameters import Parameters
from sequencer.protocol.primitives import Digest, RollupId
from sequencer.protocol.results.executed import ExecutedBlock
from sequencer.protocol.version import PROTOCOL_VERSION
from sequencer.testing.simulation.reference import ReferenceInterpreter

ROLLUPS = (1, 2, 3)
PAYERS = 64
NONCE_KEYS = 16
FEE_BALANCE = 10**12
DECIDE_WITHIN = 8
HOT_SHARE = 0.5
"""The fraction of legs that write their rollup's hot key."""
JOINT_SHARE = 0.25
"""The fraction of bundles that touch two rollups rather than one."""
FAILING_SHARE = 1 / 30
"""The fraction of legs with a false condition."""
COLD_KEYS = 5_000
MIN_RATE = 4_000
MIN_SCALING = 0.5
UNSET_KEY = "kv/never"
"""A key that is never written, so that a condition on it fails."""

Items = list[tuple[bytes, CheckedItem]]


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--items-per-height", default="10,100,1000", help="bundles per block (default: %(default)s)")
    parser.add_argument("--items", type=int, default=3_000, help="bundles per log (default: 3000)")
    parser.add_argument("--repeats", type=int, default=3, help="report the median of this many runs (default: 3)")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--json", action="store_true", help="print the results as JSON")
    arguments = parser.parse_args()
    sizes = [int(size) for size in arguments.items_per_height.split(",")]
    runs = [measure(size, max(2, arguments.items // size), arguments.repeats, arguments.seed) for size in sizes]
    rates = {run["items_per_height"]: run["items_per_cpu_second"] for run in runs}
    is_fast = rates.get(1_000, MIN_RATE) >= max(MIN_RATE, MIN_SCALING * rates.get(100, 0))
    is_correct = all(run["equals_reference"] and not run["undecided"] for run in runs)
    summary = {"ok": is_fast and is_correct, "items_per_cpu_second": rates, "runs": runs}
    print(json.dumps(summary) if arguments.json else "\n".join(f"{run}" for run in runs))
    return 0 if is_fast and is_correct else 1


def measure(items_per_height: int, heights: int, repeats: int, seed: int) -> dict[str, Any]:
    """Generate a log, time its execution, and compare the outcomes with the reference interpreter's."""
    log = BlockGenerator(Random(seed)).generate(items_per_height, heights)
    seconds, digests, undecided = [], set[str](), 0
    for _ in range(repeats):
        engine, outcomes = ExecutionEngine(GENESIS), Outcomes()
        fresh = [(header, [(item, copy_uncached(checked)) for item, checked in items]) for header, items in log]
        started = time.process_time()
        for header, items in fresh:
            outcomes.add_block(execute(engine, header, items))
        seconds.append(time.process_time() - started)
        digests.add(outcomes.digest)
        undecided = len(engine.pending)
    count = items_per_height * heights
    return {
        "items_per_height": items_per_height,
        "items_per_cpu_second": round(count / median(seconds)),
        "log_items_per_cpu_second": round(sum(len(items) for _, items in log) / median(seconds)),
        "heights": len(log),
        "committed": outcomes.committed,
        "aborted": outcomes.count - outcomes.committed,
        "undecided": undecided,
        "outcomes": sorted(digests)[0],
        "equals_reference": digests == {run_reference(log)},
    }


def copy_uncached(checked: CheckedItem) -> CheckedItem:
    """Return a copy in which only the id is cached, as it is after stateless validation."""
    if not isinstance(checked, SignedBundle):
        return checked
    bundle = replace(checked.bundle, legs=tuple(replace(leg) for leg in checked.bundle.legs))
    assert bundle.id == checked.bundle.id  # Reading the id caches it.
    return SignedBundle(bundle, ())


class Outcomes:
    """A digest over every result and decision, in order."""

    def __init__(self) -> None:
        self._hash = sha256()
        self.count = 0
        self.committed = 0

    def add(
        self, results: Sequence[ItemResult], decisions: Iterator[tuple[Digest, int, int, Status, str, int]]
    ) -> None:
        for result in results:
            self._hash.update(encode((result.item_id, result.status, result.reason, result.fee)))
        for decision in decisions:
            self._hash.update(encode(decision))
            self.count += 1
            self.committed += decision[3] is Status.COMMIT

    def add_block(self, block: ExecutedBlock) -> None:
        decisions = ((d.item_id, d.ordered_height, d.ordered_index, d.status, d.reason, d.fee) for d in block.decisions)
        self.add(block.results, decisions)

    @property
    def digest(self) -> str:
        return self._hash.hexdigest()[:16]


def run_reference(log: Sequence[tuple[BlockHeader, Items]]) -> str:
    """Return the digest of the reference interpreter's outcomes."""
    reference, outcomes = ReferenceInterpreter(GENESIS), Outcomes()
    for header, items in log:
        results = reference.apply(header, items)
        outcomes.add(results, ((*r[:3], Status(r.status), r.reason, r.fee) for r in reference.decisions))
    return outcomes.digest


@dataclass
class BlockGenerator:
    """Generates blocks of random bundles. Each starts with the certificates that decide the previous block."""

    random: Random

    def generate(self, items_per_height: int, heights: int) -> list[tuple[BlockHeader, Items]]:
        """Return the header and items of each block. One extra block holds the last certificates."""
        self._sequences = [0] * (PAYERS * NONCE_KEYS)
        engine, log = ExecutionEngine(GENESIS), []
        for height in range(1, heights + 2):
            items = list(self._certify(engine))
            if height <= heights:
                items += [self._draw_item() for _ in range(items_per_height)]
            header = make_child(engine.header)
            execute(engine, header, items)
            log.append((header, items))
        return log

    def _draw_item(self) -> tuple[bytes, CheckedItem]:
        count = 2 if self.random.random() < JOINT_SHARE else 1
        legs = tuple(self._draw_leg(rollup) for rollup in self.random.sample(ROLLUPS, count))
        slot = self.random.randrange(len(self._sequences))
        sequence = self._sequences[slot]
        self._sequences[slot] += 1
        payer, nonce_key = ACCOUNTS[slot // NONCE_KEYS], slot % NONCE_KEYS
        bundle = Bundle(GENESIS.network_id, payer, nonce_key, sequence, 0, 2**40, DECIDE_WITHIN, (), legs)
        return b"", SignedBundle(bundle, ())

    def _draw_leg(self, rollup: RollupId) -> Leg:
        key = "kv/hot" if self.random.random() < HOT_SHARE else f"kv/{self.random.randrange(COLD_KEYS)}"
        must_fail = self.random.random() < FAILING_SHARE
        conditions = (AtLeast(UNSET_KEY, 1),) if must_fail else ()
        access = ((key, AccessMode.WRITE), *(((UNSET_KEY, AccessMode.READ),) if must_fail else ()))
        return Leg(rollup, ACCOUNTS[0], conditions, (Operation("add", (key, 1)),), tuple(sorted(access)))

    def _certify(self, engine: ExecutionEngine) -> Iterator[tuple[bytes, CheckedItem]]:
        """Yield a certificate for each rollup of each pending bundle, in log order."""
        ancestors: dict[tuple[Digest, RollupId], AncestorOutcome] = {}
        for entry in engine.pending:
            assert entry.bundle is not None  # This log contains no cross-rollup messages.
            failing = [leg.rollup for leg in entry.bundle.legs if leg.conditions]
            for participant in entry.participants:
                assumption = compute_assumption(
                    [ancestors[a.id, participant.rollup] for a in participant.ancestors], ()
                )
                status = Status.ABORT if failing else Status.COMMIT
                ancestors[entry.id, participant.rollup] = (entry.id, status, assumption)
                yield make_verdict(entry.bundle, participant.rollup, participant.rollup in failing, assumption)


def make_verdict(bundle: Bundle, rollup: RollupId, must_fail: bool, assumption: Digest) -> tuple[bytes, CheckedItem]:
    """Return the certificate of one rollup's verdict."""
    verdict, reason = Verdict.YES, ""
    if must_fail:
        index = next(index for index, leg in enumerate(bundle.legs) if leg.rollup == rollup)
        verdict, reason = Verdict.NO, f"TOO_LOW@legs[{index}].conditions[0]"
    certificate = ExecutorCertificate(
        VerdictAttestation(rollup, bundle.id, verdict, reason, (), assumption), (0, 1), (bytes(64), bytes(64))
    )
    return certificate.item_bytes, certificate


def make_genesis() -> Genesis:
    """Return a genesis with four validators, and three external rollups with three executors each."""
    host = "peer"
    keys = [Ed25519Signer(bytes([number]) * 32).public_key for number in range(1, 14)]
    executors = [tuple(GenesisExecutor(f"r{r}-{i}", keys[4 + 3 * r + i]) for i in range(3)) for r in range(3)]
    return Genesis(
        PROTOCOL_VERSION,
        "rate",
        1_000_000,
        SCHEME,
        tuple(GenesisValidator(f"val{index}", key, 1, host, host, host) for index, key in enumerate(keys[:4])),
        tuple(Rollup(r, f"r{r}", "key_value", RollupKind.EXTERNAL, (), executors[r - 1]) for r in ROLLUPS),
        tuple(sorted((account, FEE_BALANCE) for account in ACCOUNTS)),
        Parameters(),
    )


ACCOUNTS = tuple(sha256(bytes([number])).digest() for number in range(PAYERS))
GENESIS = make_genesis()

if __name__ == "__main__":
    sys.exit(main())
