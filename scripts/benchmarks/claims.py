"""Measure the CPU time that the claims add to a closing block.

uv run python -m scripts.benchmarks.claims [--accounts N] [--changed N]

All accounts are on one rollup. Every second one has an exit address. The states are in memory.
"""

from __future__ import annotations

import argparse
import gc
from collections.abc import Mapping
from dataclasses import replace
from hashlib import sha256
from itertools import pairwise
from time import thread_time

from scripts.benchmarks.harness import BASE_GENESIS
from sequencer.execution.engine.baseline import Baseline, make_baseline
from sequencer.execution.engine.claims import assign_claims
from sequencer.execution.engine.genesis_state import make_genesis_states
from sequencer.node.process import GC_THRESHOLDS
from sequencer.protocol.chain.genesis import Genesis, Rollup, RollupKind
from sequencer.protocol.items.assets import make_balance_key
from sequencer.protocol.primitives import SYSTEM_NAMESPACE, RollupId
from sequencer.protocol.results.claims import EXIT_PREFIX
from sequencer.protocol.state.state_tree import StateTree, build_tree
from sequencer.replica.pipeline import MAX_WORK_PER_SLICE


def _end_epoch(label: str, genesis: Genesis, baseline: Baseline, states: Mapping[RollupId, StateTree]) -> Baseline:
    computation = assign_claims(genesis, baseline, states, (), ())
    step_ends = [thread_time()]
    work = 0
    try:
        while True:
            work += next(computation)
            if work >= MAX_WORK_PER_SLICE:
                step_ends.append(thread_time())
                work = 0
    except StopIteration as finished:
        _, index, insolvency = finished.value
    steps = [end - start for start, end in pairwise([*step_ends, thread_time()])]
    assert insolvency is None, insolvency
    print(f"{label:<16}{sum(steps):8.3f} s, longest step {1_000 * max(steps):.0f} ms, index {index.size / 1e6:.0f} MB")
    return make_baseline(genesis, states, index)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--accounts", type=int, default=100_000)
    parser.add_argument("--changed", type=int, default=10_000)
    options = parser.parse_args()
    gc.set_threshold(*GC_THRESHOLDS)
    accounts = [sha256(index.to_bytes(4)).digest() for index in range(options.accounts)]
    keys = [make_balance_key("eth", account) for account in accounts]
    genesis = replace(
        BASE_GENESIS, rollups=(Rollup(1, "alpha", "transfer", RollupKind.EMBEDDED, ((keys[0], 7 * len(keys)),)),)
    )
    exits = {EXIT_PREFIX + account.hex(): account[:20] for account in accounts[::2]}
    system = make_genesis_states(genesis)[SYSTEM_NAMESPACE].update(exits)
    states = {SYSTEM_NAMESPACE: system, 1: build_tree((key, 7) for key in keys)}

    baseline = _end_epoch("all new", genesis, (), states)
    baseline = _end_epoch("none changed", genesis, baseline, states)
    changes = dict(zip(keys, [6, 8] * (options.changed // 2), strict=False))
    _end_epoch(f"{len(changes)} changed", genesis, baseline, states | {1: states[1].update(changes)})


if __name__ == "__main__":
    main()
