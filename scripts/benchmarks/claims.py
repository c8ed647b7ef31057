"""Measure the CPU time that the claims add to a closing block, and the cost of storing and proving them.

uv run python -m scripts.benchmarks.claims [--accounts N]

All accounts are on one rollup. Every second account has an exit address in the system state.
"""

from __future__ import annotations

import argparse
import gc
from collections.abc import Callable
from dataclasses import replace
from hashlib import sha256
from itertools import pairwise
from time import thread_time
from typing import TypeVar

from scripts.benchmarks.coordinator_throughput import GENESIS
from sequencer.execution.engine.claims import assign_claims
from sequencer.execution.engine.genesis_state import make_genesis_states
from sequencer.node.process import GC_THRESHOLDS
from sequencer.protocol.chain.genesis import Rollup, RollupKind
from sequencer.protocol.codec import decode, encode
from sequencer.protocol.primitives import SYSTEM_NAMESPACE
from sequencer.protocol.results.claims import EXIT_PREFIX, EpochClaims
from sequencer.protocol.state.solvency_proof import iterate_payable
from sequencer.replica.pipeline import MAX_WORK_PER_SLICE

_T = TypeVar("_T")


def _report(label: str, run: Callable[[], _T]) -> _T:
    start, result = thread_time(), run()
    print(f"{label:<32}{1_000 * (thread_time() - start):8.1f} ms")
    return result


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--accounts", type=int, default=100_000)
    accounts = sorted(sha256(index.to_bytes(4)).digest() for index in range(parser.parse_args().accounts))
    gc.set_threshold(*GC_THRESHOLDS)
    rollup = Rollup(1, "alpha", "transfer", RollupKind.EMBEDDED, tuple((f"balance/eth/{a.hex()}", 7) for a in accounts))
    genesis = replace(GENESIS, rollups=(rollup,), fee_balances=tuple((account, 1) for account in accounts))
    states = dict(make_genesis_states(genesis))
    exits = {EXIT_PREFIX + account.hex(): account[:20] for account in accounts[::2]}
    states[SYSTEM_NAMESPACE] = states[SYSTEM_NAMESPACE].update(exits)

    computation, step_ends, work = assign_claims(genesis, states, ()), [thread_time()], 0
    try:
        while True:
            work += next(computation)
            if work >= MAX_WORK_PER_SLICE:
                step_ends, work = [*step_ends, thread_time()], 0
    except StopIteration as finished:
        claims = EpochClaims(0, 1, finished.value.assets, b"")
    steps = [end - start for start, end in pairwise([*step_ends, thread_time()])]
    print(f"{'assign and hash':<32}{1_000 * sum(steps):8.1f} ms in {len(steps)} steps")
    print(f"{'longest step':<32}{1_000 * max(steps):8.1f} ms")
    data = _report("encode for the store", lambda: encode(claims))
    _report(f"decode {len(data) / 1e6:.1f} MB", lambda: decode(data, EpochClaims, "claims"))
    _report("find and prove one payee", lambda: list(iterate_payable(claims, accounts[0][:20])))


if __name__ == "__main__":
    main()
