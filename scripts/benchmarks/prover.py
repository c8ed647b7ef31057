"""Measure the CPU time and the size of validity proofs. The first run compiles the prover."""

from __future__ import annotations

import resource
import time
from collections.abc import Callable
from functools import partial

from scripts.benchmarks.anvil_baseline import read_cpu_seconds
from scripts.benchmarks.tables import Row, format_table
from sequencer.node.cargo import build_prover
from sequencer.node.prover.program import ProverProgram
from sequencer.protocol.validity.ledger import BATCH_STEPS, ValidityLedger
from sequencer.protocol.validity.proofs import Transition, verify_transitions
from sequencer.protocol.validity.state import make_domain
from sequencer.protocol.validity.step import NOBODY, Payment, hash_balance_key


def main() -> None:
    ledger = ValidityLedger(make_domain(bytes(32), 1), {})
    rows = list[Row]()
    first = ledger.state.compute_digest(ledger.domain)
    fold = b""

    def measure(work: str, prove: Callable[[], bytes]) -> bytes:
        start = read_cpu_seconds(prover.process.pid)
        proof = prove()
        rows.append({"Work": work, "CPU seconds": read_cpu_seconds(prover.process.pid) - start, "Bytes": len(proof)})
        return proof

    with ProverProgram(build_prover(print)) as prover:
        for batch, text in enumerate(("The first {}, with the preparation of its circuit", "A further {}")):
            numbers = range(batch * BATCH_STEPS, (batch + 1) * BATCH_STEPS)
            inputs = ledger.run_batch([Payment(n, NOBODY, hash_balance_key(f"balance/a/{n}"), 1) for n in numbers])
            proof = measure(text.format(f"batch of {BATCH_STEPS} steps"), partial(prover.prove_batch, inputs))
            fold = measure(text.format("fold"), partial(prover.fold, proof, fold))
        measure("The first aggregate, with the preparation of its circuit", partial(prover.aggregate, [fold, fold]))
    start = time.process_time()
    verify_transitions(fold, [Transition(first, ledger.state.compute_digest(ledger.domain))])
    print(format_table([*rows, {"Work": "Verifying a fold", "CPU seconds": time.process_time() - start}]))
    print(f"\nThe prover's peak memory was {resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss / 2**20:.2f} GiB.")


if __name__ == "__main__":
    main()
