"""Measure the gas per CPU second and the longest slice of hostile EVM programs.

    uv run python -m scripts.benchmarks.hostile_bytecode [--gas N] [PROGRAM ...]

The execution engine runs one block per program, with the smallest step budget, so each step is one slice. The steps
include garbage collection, hashing the state and sealing the block. `full_block` consists of ether transfers. A
precompile call of more than 200,000 gas counts as one slice here, although a node runs it on another thread.
"""

import argparse
import gc
from collections.abc import Iterable

from scripts.support.hostile_programs import PROGRAMS
from scripts.support.slices import measure_slices
from scripts.support.tables import Row, format_table
from sequencer.node.process import GC_THRESHOLDS
from sequencer.protocol.parameters import Parameters
from sequencer.testing.bench.interpreter import describe_interpreter

NAMES = (*PROGRAMS, "full_block")
DEFAULT_GAS = Parameters().evm_max_item_gas
TRANSFER_GAS = 21_000


def measure_programs(names: Iterable[str] = NAMES, gas: int = DEFAULT_GAS) -> list[Row]:
    """Return a row for each program. The garbage collector has a node's thresholds meanwhile."""
    thresholds = gc.get_threshold()
    gc.set_threshold(*GC_THRESHOLDS)
    try:
        return [_measure_program(name, gas) for name in names]
    finally:
        gc.set_threshold(*thresholds)


def _measure_program(name: str, gas: int) -> Row:
    if name in PROGRAMS:
        block, slices = measure_slices(PROGRAMS[name].contracts, [gas])
    else:
        block, slices = measure_slices({}, [TRANSFER_GAS] * (gas // TRANSFER_GAS))
    return {
        "Program": name,
        "Gas": block.header.gas_used,
        "Million gas per CPU second": block.header.gas_used / sum(slices) / 1e6,
        "Slices": len(slices),
        "Longest slice in ms": 1_000 * max(slices),
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("programs", nargs="*", metavar="PROGRAM", default=NAMES)
    parser.add_argument("--gas", type=int, default=DEFAULT_GAS)
    options = parser.parse_args()
    if unknown := set(options.programs) - set(NAMES):
        parser.error(f"unknown program {min(unknown)}; choose from {', '.join(NAMES)}")
    print(describe_interpreter())
    print(format_table(measure_programs(options.programs, options.gas)))


if __name__ == "__main__":
    main()
